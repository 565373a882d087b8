#!/usr/bin/env bash
# Tests old.deb and new.deb under systemd. Only deb.sh runs this, in its container.
set -euo pipefail

[ "$PWD" = /test ] || { echo "use tests/packaging/deb.sh: this script purges stegcluster" >&2; exit 2; }
. ./checks.sh
trap '[ $? = 0 ] || journalctl --no-pager --lines 40 --unit "stegcluster@*" >&2' EXIT

photo=photo.heic
manual=operate.md
config=/etc/stegcluster/cluster.yaml
nodes=(n1 n2 n3)
units=("${nodes[@]/#/stegcluster@}")

package() { dpkg "$@" >dpkg.log 2>&1 </dev/null || fail "dpkg $*: $(cat dpkg.log)"; }
# The manual calls this, and this test already runs as root.
sudo() { "$@"; }
property() { systemctl show --value --property "$2" "stegcluster@$1"; }
has_property() { [ "$(property "$1" "$2")" = "$3" ]; }
node_pid() { pgrep --parent "$(property "$1" MainPID)"; }
has_other_pid() { node_pid "$1" | grep -vx "$2"; }
is_healthy() { stegcluster status --json | jq -e '.health == "healthy"'; }
runs_installed_binary() { cmp -s "/proc/$(node_pid "$1")/exe" /usr/bin/stegcluster; }
has_stopped() { ! kill -0 "$1"; }

# Checks that the kernel enforces the unit's restrictions on a node, and that its decoders can still
# enter their sandbox.
check_hardening() {
  local node
  node=$(node_pid "$1")
  expect "the user of $1" "$(ps -o user:20= "$node")" stegcluster
  expect "its NoNewPrivs" "$(status_field "$node" NoNewPrivs)" 1
  expect "its CapBnd" "$(status_field "$node" CapBnd)" 0000000000000000
  expect "its /etc" "$(findmnt --task "$node" --noheadings --output VFS-OPTIONS /etc | cut -d , -f 1)" ro
  expect "its Seccomp" "$(status_field "$node" Seccomp)" 2
  check_start_log "$(journalctl --no-pager --unit "stegcluster@$1")"
  check_sandbox "127.0.0.1:808${1#n}" "$node"
}

# Other settings also add seccomp filters, so /proc cannot show that SystemCallFilter is in force.
# This runs chown(2), which only that filter denies, with all settings of the unit.
check_system_call_filter() {
  local drop_in=/run/systemd/system/stegcluster@probe.service.d
  mkdir $drop_in
  cat >$drop_in/probe.conf <<END
[Service]
Type=oneshot
Restart=no
ExecStart=
ExecStart=sh -c 'touch /tmp/own && ! chown stegcluster /tmp/own'
END
  systemctl daemon-reload
  systemctl start stegcluster@probe || fail "the unit does not deny chown"
  echo "the unit denies chown of the user's own file"
  rm -r $drop_in
  systemctl daemon-reload
}

check_purged() {
  for path in $config /usr/bin/stegcluster; do
    [ ! -e $path ] || fail "purge left $path"
  done
  expect "unit files and links" "$(find /etc/systemd /usr/lib/systemd -name 'stegcluster*' | wc -l)" 0
  expect "processes" "$(pgrep --count --uid stegcluster)" 0
  ! dpkg --status stegcluster >/dev/null 2>&1 || fail "dpkg still lists the package"
  grep 'kept /var/lib/stegcluster' dpkg.log || fail "purge did not say where the ledger stays"
}

step "1/9 Install the new package, and start a node with its configuration"
expect "process 1" "$(cat /proc/1/comm)" systemd
expect "its Seccomp" "$(status_field 1 Seccomp)" 0
package --install new.deb
for file in bash-completion/completions/stegcluster zsh/vendor-completions/_stegcluster \
  fish/vendor_completions.d/stegcluster.fish man/man1/stegcluster-serve.1.gz doc/stegcluster/copyright; do
  [ -s /usr/share/$file ] || fail "/usr/share/$file is missing"
done
expect "warnings about the unit" "$(systemd-analyze --man=no verify stegcluster@n1.service 2>&1)" ""
runuser -u stegcluster -- stegcluster init --config $config --id n1
systemctl enable --now stegcluster@n1
await "n1 serves" stegcluster healthcheck
expect "the owner of the data" "$(stat -c %U /var/lib/stegcluster/n1)" stegcluster

step "2/9 Check the unit's hardening, and decode in the sandbox"
check_hardening n1
check_system_call_filter
mark_copy press
trace_copy press

step "3/9 Kill the node, and then its supervisor"
node=$(node_pid n1)
kill -KILL "$node"
await "the supervisor restarts the node" has_other_pid n1 "$node"
await "n1 serves" stegcluster healthcheck
expect "restarts by systemd" "$(property n1 NRestarts)" 0
trace_copy press
node=$(node_pid n1)
kill -KILL "$(property n1 MainPID)"
await "systemd restarts the supervisor" has_property n1 NRestarts 1
await "the previous node has ended" has_stopped "$node"
await "n1 serves" stegcluster healthcheck
trace_copy press
expect "restarts by systemd" "$(property n1 NRestarts)" 1

step "4/9 Stop, start with a wrong configuration, and purge: the ledger stays"
systemctl stop stegcluster@n1
expect "the result of stop" "$(property n1 Result)" success
echo 'no_such_setting: 1' >>$config
systemctl start stegcluster@n1
await "systemd gives up" has_property n1 ActiveState failed
expect "the exit code" "$(property n1 ExecMainStatus)" 2
package --purge stegcluster
check_purged
[ ! -e /etc/stegcluster ] || fail "purge left an empty /etc/stegcluster"
package --install new.deb
systemctl enable --now stegcluster@n1
await "n1 serves" stegcluster healthcheck
trace_copy press
package --purge stegcluster
rm -r /var/lib/stegcluster

step "5/9 Upgrade a single node with an unedited configuration, and lose the data"
package --install old.deb
systemctl enable --now stegcluster@n1
await "n1 serves" stegcluster healthcheck
mark_copy single
package --install new.deb
await "n1 serves" stegcluster healthcheck
runs_installed_binary n1 || fail "n1 still runs the old binary"
trace_copy single
systemctl stop stegcluster@n1
rm -r /var/lib/stegcluster/n1
systemctl start stegcluster@n1
await "systemd gives up" has_property n1 ActiveState failed
expect "the exit code without a ledger" "$(property n1 ExecMainStatus)" 2
package --purge stegcluster
rm -rf /var/lib/stegcluster

step "6/9 Install version $(dpkg-deb --field old.deb Version), and start three nodes"
cp old.deb stegcluster_test.deb
od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >secret
run_documented "Debian package"
sed -i '/^init: true$/d' $config
documented "Debian package" yaml | sed -E 's/10\.0\.0\.([123]):8081/127.0.0.1:808\1/' >>$config
cp $config edited.yaml
systemctl enable --now "${units[@]}"
await "the cluster is healthy" is_healthy
mark_copy legal
echo 'meet at noon' >plan.txt
echo 'five random words' >key.txt
stegcluster embed plan.txt --passphrase-file key.txt --out stego.png

step "7/9 Upgrade to version $(dpkg-deb --field new.deb Version)"
cp /usr/bin/stegcluster old-binary
cp new.deb stegcluster_test.deb
run_documented "Upgrade the package"
! cmp -s old-binary /usr/bin/stegcluster || fail "both packages have the same binary"
cmp $config edited.yaml || fail "the upgrade changed the configuration"
await "the cluster is healthy" is_healthy
for node in "${nodes[@]}"; do
  runs_installed_binary "$node" || fail "$node still runs the old binary"
done
check_hardening n2
trace_copy legal
setpriv --reuid 4711 --regid 4711 --groups "$(stat -c %g /var/lib/stegcluster)" stegcluster records list \
  | grep legal || fail "a member of the group cannot read the records"
! setpriv --reuid 4711 --regid 4711 --clear-groups stegcluster records list || fail "any user reads the records"
stegcluster extract stego.png --passphrase-file key.txt --out extracted.txt
cmp plan.txt extracted.txt || fail "the extracted file differs from plan.txt"
stegcluster failover-drill --yes --faults crash,term,freeze --iterations 3 || fail "the drill failed"

step "8/9 Remove the package and install it again: data and configuration stay"
# Between two restarts, a unit is not active. Its long delay keeps this one in that state.
mkdir /run/systemd/system/stegcluster@n3.service.d
printf '[Service]\nRestartSec=1h\n' >/run/systemd/system/stegcluster@n3.service.d/delay.conf
systemctl daemon-reload
kill -KILL "$(property n3 MainPID)"
await "n3 waits for its restart" has_property n3 SubState auto-restart
package --remove stegcluster
expect "the state of n3" "$(property n3 SubState)" dead
[ ! -e /usr/bin/stegcluster ] || fail "remove left the binary"
expect "processes" "$(pgrep --count --uid stegcluster)" 0
package --install new.deb
cmp $config edited.yaml || fail "the configuration has changed"
# This starts what a boot would start.
systemctl start multi-user.target
await "the cluster is healthy" is_healthy
trace_copy legal

step "9/9 Purge the package while its nodes run: the secret stays too"
package --purge stegcluster
check_purged
grep 'kept /etc/stegcluster' dpkg.log || fail "purge did not say where the secret stays"
cmp secret /etc/stegcluster/secret || fail "purge did not keep the secret"
for node in "${nodes[@]}"; do
  [ -s "/var/lib/stegcluster/$node/identity.json" ] || fail "purge did not keep the data of $node"
done

step "The package test passed"
