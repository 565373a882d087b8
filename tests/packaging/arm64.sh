#!/usr/bin/env bash
# Runs the binary for arm64 under qemu-user: tests/packaging/arm64.sh BINARY
#
# It must pass a drill, and open and trace the files in tests/releases, because the laptops of one
# cluster may differ. Needs qemu-user-static, jpegtran, iproute2, and Linux 6.7 or newer.
set -euo pipefail

# The binary starts copies of itself, so the kernel must know the emulator. Only these namespaces
# learn of it.
if [ -z "${HAS_OWN_NAMESPACES:-}" ]; then
  export HAS_OWN_NAMESPACES=1
  exec unshare --map-root-user --mount --net --pid --fork --mount-proc --kill-child "$0" "$@"
fi
mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
cat /usr/lib/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register
ip link set lo up

binary=$(realpath "${1:?name the binary}")
root=$(realpath "$(dirname "$0")/../..")
# shellcheck source=checks.sh
. "$root/tests/packaging/checks.sh"
[[ $("$binary" --version) == *aarch64* ]] || fail "$binary is not for arm64"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Gives the following commands an empty home directory, which is also their working directory.
enter_home() {
  mkdir "$work/$1"
  cd "$work/$1"
}

stegcluster() { "$root/packaging/scripts/with-known-environment.sh" "HOME=$PWD" "$binary" "$@"; }

# Checks that a crop of a release's copy names its recipient: trace_crop RELEASE NAME [FLAG]...
trace_crop() {
  local verdict
  jpegtran -crop 448x448+32+32 "$1/copies/$2.jpg" >leak.jpg
  verdict=$(stegcluster trace leak.jpg "${@:3}") || fail "trace failed for $2: $verdict"
  grep "has the watermark of the copy made for $2\$" <<<"$verdict" || fail "trace did not name $2: $verdict"
}

check_stego_images() {
  local image flags
  for image in "$1"/stego/*; do
    flags=()
    [[ $image != */keyed-* ]] || flags=(--passphrase-file "$1/passphrase.txt")
    stegcluster extract "$image" "${flags[@]}" --out - | cmp - "$1/secret.txt" || fail "$image gives no secret"
  done
}

check_backup() {
  stegcluster backup restore "$1/backup.jsonl" --init --cluster-secret-file "$1/cluster.secret"
  trace_crop "$1" anna
}

check_data_directories() {
  local peers=n1=127.0.0.1:8081,n2=127.0.0.1:8082,n3=127.0.0.1:8083
  local node
  tar --no-same-owner -xzf "$1/data.tar.gz"
  for node in n1 n2 n3; do
    stegcluster serve --id $node --peers $peers --data-dir $node \
      --listen "127.0.0.1:808${node#n}" --raft-listen "127.0.0.1:500${node#n}" >$node.log 2>&1 &
  done
  await "the nodes are healthy" stegcluster status --servers 127.0.0.1:8081
  trace_crop "$1" bob --servers 127.0.0.1:8081
  for node in n1 n2 n3; do stegcluster stop --data-dir $node; done
  wait
}

step "a drill"
enter_home drill
stegcluster failover-drill --local 3 --iterations 5

for release in "$root"/tests/releases/*/; do
  version=$(basename "$release")
  step "the files of $version"
  enter_home "$version"
  check_stego_images "$release"
  check_backup "$release"
  # A directory from before 0.4.0 only becomes a backup.
  [[ $version != 0.[1-3].* ]] || continue
  enter_home "$version-nodes"
  check_data_directories "$release"
done
