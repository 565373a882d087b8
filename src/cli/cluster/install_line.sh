# Installs stegcluster from a member, and runs it with the given arguments. Needs only curl and coreutils.
#
# install_line.rs drops the comments, joins the lines with spaces, and puts the result in single quotes.
# So end each command with a semicolon, and use no single quote.
# shellcheck shell=sh
dir=~/.local/bin;
bin=$dir/stegcluster;
tmp=$bin.$$;
fail() { rm -f "$tmp"; echo "stegcluster: $1" >&2; exit 1; };
intact() { [ -f "$1" ] && [ "$(sha256sum <"$1" | cut -c-64)" = @SHA256@ ]; };
trap "fail interrupted" HUP INT TERM;
[ "$(uname -sm)" = "Linux @PROCESSOR@" ] ||
  fail "this line is for Linux @PROCESSOR@, not for $(uname -sm); install stegcluster here, and invite without --install";
command -v curl >/dev/null || fail "install curl first";
mkdir -p "$dir" || exit;
# Pasting the line again needs no download, and so starts the node again.
# shellcheck disable=SC2043 # The placeholder becomes a list.
for member in @MEMBERS@; do
  intact "$bin" && break;
  echo "downloading from $member" >&2;
  curl -q -fgsSx "" -y 30 --connect-timeout 5 "http://$member/cluster/program" | head -c @BYTES_MAX@ >"$tmp" ||
    fail "cannot write to $dir";
  if intact "$tmp"; then
    # Without the sync, a power cut could leave an empty file, when the invitation is already used.
    chmod 755 "$tmp" && sync "$tmp" && mv "$tmp" "$bin";
  elif [ -s "$tmp" ]; then
    echo "wrong SHA-256: that file is incomplete or changed" >&2;
  fi;
done;
intact "$bin" || fail "no member sent the right program; after a 404, ask for a new invitation; otherwise check the network, and stegcluster status on a member";
echo "installed $bin; if your shell does not find it, run: export PATH=~/.local/bin:\$PATH" >&2;
exec "$bin" "$@"
