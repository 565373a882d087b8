#!/usr/bin/env bash
# Shows the whole job on three local nodes, and checks each result. `make demo` runs this.
#
#   packaging/scripts/demo.sh BINARY DIRECTORY
#
# The directory receives the images and the logs, and replaces those of an earlier demo.
set -euo pipefail

[ $# = 2 ] || { echo "usage: packaging/scripts/demo.sh BINARY DIRECTORY" >&2; exit 2; }

# Start again in a known environment. Only the terminal's settings stay, which choose the colours.
if [ -z "${DEMO_HAS_KNOWN_ENVIRONMENT:-}" ]; then
  exec "$(dirname "$0")/with-known-environment.sh" DEMO_HAS_KNOWN_ENVIRONMENT=1 \
    "TERM=${TERM:-dumb}" ${NO_COLOR:+NO_COLOR=1} bash "$0" "$@"
fi

binary=$(cd "$(dirname "$1")" && pwd)/${1##*/}
photo=$(cd "$(dirname "$0")/../../assets" && pwd)/dandelions.jpg
mkdir -p "$2"
cd "$2"
rm -f photo.jpg photo.{press,legal}.jpg plan.txt key.txt {holiday,received}.jpg cluster.png extracted.txt leak.{jpg,html} drill.html n[123].log

# The nodes get a home directory of their own, so that later commands do not remember them.
data=$(mktemp -d)
export HOME=$data
nodes=()
missing_tools=()

clean_up() {
  [ ${#nodes[@]} = 0 ] || kill "${nodes[@]}" 2>/dev/null || true
  wait
  rm -rf "$data"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

fail() { echo "demo: $*; the logs are in $PWD" >&2; exit 1; }
step() { printf '\n== %s\n' "$*"; }
stegcluster() { "$binary" "$@"; }

# Prints a command as one would type it, and runs it.
run() {
  local word line=\$
  for word in "$@"; do
    if [[ $word =~ [\ *] ]]; then line+=" '$word'"; else line+=" $word"; fi
  done
  echo "$line"
  "$@" || fail "this command failed"
}

# has_tools WHAT TOOL...: succeeds if all tools are installed. Otherwise it says that the demo skips
# WHAT.
has_tools() {
  local tool
  for tool in "${@:2}"; do
    command -v "$tool" >/dev/null && continue
    echo "Skipped: $1, because $tool is not installed."
    missing_tools+=("$tool")
    return 1
  done
}

# Repeats a command until it succeeds, for about 30 seconds.
await() {
  for _ in $(seq 300); do
    "$@" >/dev/null 2>&1 && return
    sleep 0.1
  done
  return 1
}

is_free() { ! (: <"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# Finds three client ports, each with a Raft port ten above it.
for base in $(seq 18080 20 19080); do
  for port in $((base + 1)) $((base + 2)) $((base + 3)); do
    is_free $port && is_free $((port + 10)) || continue 2
  done
  break
done
n1=127.0.0.1:$((base + 1)) n2=127.0.0.1:$((base + 2)) n3=127.0.0.1:$((base + 3))
peers=n1=$n1/$((base + 11)),n2=$n2/$((base + 12)),n3=$n3/$((base + 13))

step "1/6 Start three nodes"
for id in n1 n2 n3; do
  "$binary" serve --id $id --peers "$peers" --data-dir "$data/$id" --supervise 2>$id.log &
  nodes+=($!)
done
for id in n1 n2 n3; do
  # Only a node that has bound its ports logs this. So the drill cannot hit other nodes.
  await grep -q 'node started' $id.log || fail "$id did not start"
done
run stegcluster status --wait 1m --servers "$n1"

step "2/6 Hide a file without a node, embed through the cluster, and mark a copy for each of two recipients"
cp "$photo" photo.jpg
echo 'meet at noon' >plan.txt
echo 'five random words are better' >key.txt
run stegcluster embed plan.txt --cover photo.jpg --robust --passphrase-file key.txt --out holiday.jpg
if has_tools "the embed through the cluster" curl; then
  run curl -sSf --noproxy '*' -H 'Accept: image/png' -H 'Idempotency-Key: demo' -F file=@plan.txt -o cluster.png "$n1/api/v1/embed"
  run stegcluster records get demo --servers "$n2"
  stegcluster extract cluster.png --out - 2>/dev/null | cmp -s - plan.txt || fail "cluster.png does not hold plan.txt"
fi
run stegcluster mark photo.jpg --for press --for legal --servers "$n1"

step "3/6 Kill the leader"
run stegcluster kill-leader --wait --servers "$n1,$n2,$n3"
stegcluster status --wait 1m --servers "$n1" >/dev/null || fail "the cluster did not recover"

step "4/6 Shrink and recompress the photo as a messenger would, and extract the file"
if has_tools "shrinking and recompressing" djpeg cjpeg; then
  run sh -c 'djpeg -scale 5/8 holiday.jpg | cjpeg -quality 70 >received.jpg'
else
  run cp holiday.jpg received.jpg
fi
run stegcluster extract received.jpg --passphrase-file key.txt --out extracted.txt
run cat extracted.txt
cmp -s plan.txt extracted.txt || fail "the extracted file differs from plan.txt"

step "5/6 Crop the copy for press, and trace it through n3"
if has_tools cropping jpegtran; then
  run jpegtran -crop 1100x700+400+200 -outfile leak.jpg photo.press.jpg
else
  run cp photo.press.jpg leak.jpg
fi
run stegcluster trace leak.jpg --report leak.html --servers "$n3" | tee "$data/trace"
grep -q 'the copy made for press' "$data/trace" || fail "trace did not name press"
! grep -q 'legal' "$data/trace" || fail "trace named legal"
! grep -q -- '--original' "$data/trace" || fail "n3 lacks the reference of the photo"

step "6/6 Kill the leader five times under load"
echo "The build of 'make demo' is not optimised, and the drill's usual four clients would saturate two"
echo "cores with it. So one client embeds here. 'make install' builds the faster binary."
run stegcluster failover-drill --iterations 5 --clients 1 --report drill.html --yes --servers "$n1,$n2,$n3"

step "The demo passed. Open its reports in a browser; the images are beside them"
echo "the trace: $PWD/leak.html"
echo "the drill: $PWD/drill.html"
if [ ${#missing_tools[@]} != 0 ]; then
  echo "The demo skipped some steps, because these tools are missing: ${missing_tools[*]}."
  echo "To see those steps, install the tools with 'packaging/scripts/setup.sh demo', and run the demo again."
fi

step "Now try the commands yourself. They need no second build"
echo "The demo has stopped its nodes. Run this line in two terminals, so that both find the demo's binary:"
echo
printf '  export PATH=%q:"$PATH"\n' "${binary%/*}"
echo
echo "Start three temporary nodes in the first terminal:"
echo
echo "  stegcluster serve --local 3"
echo
echo "Then run these commands in the second terminal:"
echo
echo "  stegcluster status"
echo "  stegcluster kill-leader --wait"
echo "  stegcluster bench --clients 20 --reqs 200"
echo "  stegcluster failover-drill --iterations 5"
echo
echo "The drill asks before it kills a leader. Answer with y."
