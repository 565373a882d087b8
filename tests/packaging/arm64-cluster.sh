#!/usr/bin/env bash
# Runs an emulated arm64 node in a cluster with two x86-64 nodes. arm64.sh starts this script in an
# empty directory, and in new user, mount and PID namespaces.
#
#   tests/packaging/arm64-cluster.sh X86_64_BINARY ARM64_BINARY
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
. "$root/tests/packaging/checks.sh"
native=$1
arm64=$2
export HOME=$PWD

stegcluster() { "$native" "$@"; }
address() { echo "127.0.0.1:808${1#n}"; }
has_three_voters() { stegcluster status --json | jq -e '.healthy and .can_lose == 1'; }
trap '[ $? = 0 ] || tail --lines 20 n?.log >&2' EXIT

# Lets arm64 programs start like native ones, also the children of a node. The CPU is that of a
# Raspberry Pi 4. The rule matches the machine type in the ELF header.
printf '#!/bin/sh\nexec %s -cpu cortex-a72 "$@"\n' "$(command -v qemu-aarch64-static)" >emulator
chmod +x emulator
mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
printf '%s' ':arm64:M:18:\xb7\x00::'"$PWD/emulator:" >/proc/sys/fs/binfmt_misc/register

step "2/5 Form a cluster of two x86-64 nodes and one arm64 node"
"$arm64" --version
# An emulated node is too slow for the default timeouts.
cat >cluster.yaml <<END
timings:
  preset: wan
END
peers=n1=$(address n1)/5001,n2=$(address n2)/5002,n3=$(address n3)/5003
serve() { "$1" serve --config cluster.yaml --id "$2" --peers "$peers" --data-dir "$2" --supervise 2>"$2.log" & }
serve "$native" n1
serve "$native" n2
serve "$arm64" n3
await "the cluster is healthy" has_three_voters

step "3/5 Run the drill, beginning with the arm64 node as the leader"
await "n3 leads" stegcluster transfer-leader --to n3
await "the cluster is healthy" has_three_voters
stegcluster failover-drill --yes --iterations 3 || fail "the drill failed"
await "the cluster is healthy" has_three_voters

step "4/5 Repeat embeds and marks on the arm64 node, and compare the bytes"
echo 'meet at noon' >secret
echo 'five random words are better' >passphrase
cp "$root/assets/astronaut.png" photo.png
cp "$root/assets/dandelions.jpg" photo.jpg

# Sends one request to n1 and then to n3: repeat NAME ROUTE FIELD...
repeat() {
  local name=$1
  local route=$2
  local fields=()
  for field in "${@:3}"; do fields+=(--form "$field"); done
  for node in n1 n3; do
    curl --fail --silent --show-error --noproxy '*' --header 'Accept: image/*' --header "Idempotency-Key: $name" \
      "${fields[@]}" --output "$name.$node" "http://$(address $node)/api/v1/$route" || fail "$name failed on $node"
  done
  cmp "$name.n1" "$name.n3" || fail "the two nodes made different images for $name"
  echo "$name: the same $(wc -c <"$name.n3") bytes"
}
repeat embed-png embed file=@secret cover=@photo.png 'passphrase=<passphrase'
repeat embed-jpeg embed file=@secret cover=@photo.jpg 'passphrase=<passphrase'
repeat mark-png mark file=@photo.png for=press
repeat mark-jpeg mark file=@photo.jpg for=legal
