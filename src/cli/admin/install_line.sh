# Installs stegcluster from a member, and runs it with the given arguments. Needs only curl and coreutils.
#
# People paste this script, so each character counts. install_line.rs drops the comments and the optional
# spaces, and passes the rest to `sh -ec` in single quotes. So end each command with a semicolon, and use
# no single quote.
# shellcheck shell=sh disable=SC2046,SC2086 # With an empty IFS, the shell splits no value.
IFS=;
# The binary, and the temporary file for its download.
b=~/.local/bin/$0;
t=$b$$;
# Any failed command ends the script. `e` then explains it, unless the command has its own message.
# Signals 1 and 2 are a closed terminal and Ctrl-C.
trap "rm -f \$t; echo \$e >&2" 0 1 2;
ok() { [ $(sha256sum 2>&1 <$1 | cut -c-64) = @SHA256@ ]; };
e="needs Linux @PROCESSOR@";
[ "needs $(uname -sm)" = $e ];
e=;
mkdir -p ${b%/*};
# The hash proves the download, so curl need not check a certificate.
# Pasting the line again needs no download, and so starts the node again.
# shellcheck disable=SC2043 # The placeholder becomes a list.
for m in @MEMBERS@;
do ok $b || curl -qfgk#x "" -y30 --connect-timeout 5 $m/cluster/program | head -c@BYTES_MAX@ >$t;
  # Without the sync, a power cut could leave an empty file, when the invitation is already used.
  ok $t && sync $t && mv -T $t $b;
done;
e="bad download. If 404, invite again";
ok $b;
chmod 755 $b;
exec $b "$@"
