#!/bin/bash
# Runs each line of the file $1, an example from a --help, in a new directory with the files that it
# names. $2 is a photo. Needs a network namespace of its own, because it uses the default ports.
set -u
mapfile -t examples < "$1"
PEERS=n1=127.0.0.1:8081,n2=127.0.0.1:8082,n3=127.0.0.1:8083
TEMPLATE=$PWD/template

# Moves the examples' machines to ports of this one, and makes the long runs short.
localised() {
  sed -E 's/10\.0\.0\.([1-4])(:8081|,|$)/127.0.0.1:808\1\2/g; s/(:808[1-4]):8081/\1/g; s/n1\.example\.com/127.0.0.1/
    s| /var/lib/stegcluster/| data/|
    s/--(iterations|reqs|rounds) [0-9]+/--\1 1/; s/--faults all/--faults transfer/
    s/--rate 500 --duration 60s/--rate 20 --duration 300ms/
    s/^stegcluster (failover-drill|records forget)/& --yes/; s/^stegcluster bench --mode/stegcluster bench --clients 2 --reqs 2 --mode/' <<< "$1"
}

# Repeats a command until it succeeds, for up to a minute.
await() {
  local deadline=$((SECONDS + 60))
  until "$@" > await.log 2>&1; do
    if ((SECONDS > deadline)); then cat await.log; return 1; fi
    sleep 0.05
  done
}

listens() { [ -n "$(ss -Htln "$1")" ]; }
start() { stegcluster serve "$@" >> nodes.log 2>&1 & }
start_members() { for id in "$@"; do start --id "$id" --peers "$PEERS" --data-dir "data/$id" --supervise; done; }
start_cluster() { start_members n1 n2 n3; await stegcluster status; }
# shellcheck disable=SC2046 # a list of process ids
stop_all() { kill $(jobs -p) 2> /dev/null; wait; }
begin_ledger() { start --init; await stegcluster status; stop_all; }

start_n4() {
  mkdir -m 700 data/n4
  cp -p data/n1/cluster.secret data/n4
  start --id n4 --data-dir data/n4 --peers "$PEERS,n4=127.0.0.1:8084"
}

start_with_tls() {
  mkdir tls
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=stegcluster \
    -addext subjectAltName=IP:127.0.0.1 -keyout tls/node.key -out tls/node.pem
  cp tls/node.pem ca.pem
  start --init --tls-dir tls
  await stegcluster status --ca ca.pem
}

# Runs an example on a terminal, and types $2 after each of the prompts that follow it.
on_terminal() {
  timeout 60 script -qefc "$1" screen < <(for prompt in "${@:3}"; do await grep -F "$prompt" screen; printf "$2"; done)
}

# The examples that start, change or destroy a cluster. The others share one.
has_own_nodes() {
  case $1 in
    *--print-config) false ;;
    *' serve'* | *' stop'* | *' members '* | *' recover '* | *' start-over'* | *--ca\ * | *--local\ *) true ;;
    *' init'* | *' use'*) true ;;
    *) false ;;
  esac
}

# Creates what an example needs, and runs it.
run() {
  local example=$1
  case $example in
    *--print-config) ;;
    *' serve --local'*)
      eval "exec $example" &
      await stegcluster status
      kill $!
      wait $!
      return ;;
    *' serve'*)
      if [[ $example = *' serve' || $example = *--restart ]]; then begin_ledger; fi
      eval "exec $example" &
      await listens '( sport >= :8081 and sport <= :8083 )'
      kill $!
      wait $!
      return ;;
    *' embed '*passphrase*) rm holiday.png ;;
    *' -p '* | *' embed '*) on_terminal "$example" 'otter pylon gravel mitten saffron\n' 'Passphrase' 'Repeat the passphrase'; return ;;
    *--watch*) on_terminal "$example" '\003' 'can lose' || [ $? = 130 ]; return ;;
    *' recover --data-dir'* | *' start-over --data-dir'*) start_cluster; stop_all ;;
    *' recover '*) start_cluster; stop_all; export STEGCLUSTER_DATA_DIR=data/n1 ;;
    *' stop') start --init; await stegcluster status ;;
    *' stop '*) start_cluster ;;
    *' start-over' | *' use') begin_ledger ;;
    *' use '*) start_cluster; stop_all ;;
    *--ca\ *) start_with_tls ;;
    *'members invite') start_cluster; example+=' n4' ;;
    *'members remove'* | *'members invite'*) start_cluster ;;
    *'members add'*) start_cluster; start_n4 ;;
    *'records get'*) example="${example% *} $(stegcluster records list --limit 1 --json | jq -r .record.id)" ;;
    *'backup create'*) rm ledger.jsonl ;;
    *--head*) example=${example/5f0c.../$(grep -oE '[0-9a-f]{64}' backup.log | head -1)} ;;
    *' extract '*--passphrase-file*)
      stegcluster embed letter.pdf --passphrase-file key.txt --force --out holiday.png
      rm letter.pdf ;;
    *' extract '*) rm -r letter.pdf letters ;;
    # The pause depends on the machine.
    *pause_ms*) example=${example/< 250/> 0} ;;
  esac
  bash -o pipefail -ec "$example"
}

# Runs an example in a copy of the template, and reports a failure.
check() {
  local dir
  dir=$(mktemp -d -p "$HOME")
  cp -a "$TEMPLATE/." "$dir"
  local home=$HOME
  # A home directory has one ledger.
  if has_own_nodes "$1" || [[ $1 = *--print-config ]]; then home=$dir; fi
  (HOME=$home; cd "$dir"; trap 'set +e; stop_all' EXIT; set -e; run "$(localised "$1")") > "$dir.log" 2>&1
  local code=$?
  if [ $code != 0 ]; then
    echo "FAILED with $code: $1"
    tail -n 8 "$dir.log"
    failures=$((failures + 1))
  fi
}

make_files() {
  mkdir -p "$TEMPLATE"/{slides,shoot,photos,letters,downloads,kept,old}
  cd "$TEMPLATE"
  for file in photo.jpg phone.heic shoot/a.jpg slides/a.png photos/a.jpg; do cp "$1" $file; done
  for file in letter.pdf note.txt letters/a.pdf letters/b.pdf key.txt; do echo "five random words are better" > $file; done
  printf 'anna\nbob\n' > newsrooms.txt
  printf 'nodes:\n  n1: 127.0.0.1:8081\n  n2: 127.0.0.1:8082\n  n3: 127.0.0.1:8083\n' > cluster.yaml
  echo 0123456789abcdef0123456789abcdef > token
}

# Makes the files that need the shared cluster.
make_results() {
  cd "$TEMPLATE"
  stegcluster mark photo.jpg --for anna --format png --out - > leaked.png
  cp leaked.png downloads
  stegcluster embed letter.pdf --no-passphrase --out holiday.png
  tar c letters | stegcluster embed - --no-passphrase --out letters.png
  for name in a b; do stegcluster embed letters/$name.pdf --no-passphrase --out images/$name.png; done
  stegcluster backup create --out ledger.jsonl > backup.log
  for copy in kept/secret old/cluster.secret; do cp "$HOME/data/n1/cluster.secret" $copy; done
}

failures=0
trap stop_all EXIT
(set -e; make_files "$2")
[ $? = 0 ] || exit 1
for example in "${examples[@]}"; do
  if has_own_nodes "$example"; then check "$example"; fi
done
start_cluster || exit
(set -e; make_results)
[ $? = 0 ] || exit 1
for example in "${examples[@]}"; do
  if ! has_own_nodes "$example"; then await stegcluster status; check "$example"; fi
done
echo "${#examples[@]} examples, $failures failed"
[ $failures = 0 ]
