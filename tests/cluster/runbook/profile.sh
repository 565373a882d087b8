# Each shell of tests/cluster/runbook.rs reads this file first.
# shellcheck shell=bash

NODE=$(basename "$HOME")
TESTS=$(dirname "${BASH_SOURCE[0]}")/..
UNIT=$TESTS/../../packaging/systemd/stegcluster@.service

# --- What the pages use, without systemd and without a package ---

sudo() { "$@"; }

# Runs the unit's ExecStart in ~/stegcluster, and stops it with SIGTERM. The supervisor restarts a
# node that crashed.
systemctl() {
  [ "$2" = "stegcluster@$NODE" ] || { echo "$2 is not on $NODE" >&2; return 5; }
  case $1 in
    start)
      [ ! -e ~/pid ] || return 0
      rm -f ~/code
      (
        set +e
        cd ~/stegcluster || exit
        # shellcheck disable=SC2091 # sed prints the command
        $(sed -n "s|/etc/|$HOME/|; s|%i|$NODE|; s|^ExecStart=/usr/bin/||p" "$UNIT") &
        echo $! > ~/pid
        wait $!
        echo $? > ~/code
        rm ~/pid
      ) >> ~/log 2>&1 &
      await test -s ~/pid -o -s ~/code
      ;;
    stop)
      [ ! -e ~/pid ] || kill "$(cat ~/pid)"
      await test ! -e ~/pid
      ;;
    restart) systemctl stop "$2" && systemctl start "$2" ;;
    *) return 5 ;;
  esac
}

journalctl() { tail -n "$4" ~/log; }

# Restarts the node, as the package does. The version stays the same.
dpkg() { restart; }

# Ends a loop that would never end.
sleep() {
  [ $SECONDS -lt 180 ] || { echo "timed out" >&2; exit 9; }
  command sleep 0.1
}

# --- What the scenarios use ---

await() { until "$@"; do sleep; done; }
fails() { ! "$@"; }
start() { systemctl start "stegcluster@$NODE"; }
stop() { systemctl stop "stegcluster@$NODE"; }
restart() { systemctl restart "stegcluster@$NODE"; }
healthy() { stegcluster status > ~/output 2>&1; }
children() { xargs < <(cat /proc/"$1"/task/*/children); }

# Kills the supervisor and its node.
crash() {
  # shellcheck disable=SC2046 # a list of process ids
  kill -KILL "$(cat ~/pid)" $(children "$(cat ~/pid)")
  await test ! -e ~/pid
}

# exits CODE: waits until the node has exited with this code.
exits() {
  await test ! -e ~/pid
  [ "$(cat ~/code)" = "$1" ] || { echo "exit code $(cat ~/code), not $1" >&2; return 1; }
}

# says PATTERN COMMAND...: checks the command's output, whatever its exit code and line breaks.
says() {
  "${@:2}" > ~/output 2>&1 || true
  tr -s ' \n' ' ' < ~/output | grep -E -- "$1" > /dev/null || { cat ~/output >&2; return 1; }
}

logged() { grep -qE -- "$1" ~/log; }

# api PATH CURL_OPTION...: sends a request to this machine's node.
api() {
  local scheme=http
  ! grep -q '^tls:' cluster.yaml || scheme=https
  curl -sS --fail-with-body -m 10 --cacert ca.pem -H "Authorization: Bearer $(cat token)" \
    "${@:2}" "$scheme://127.0.0.1:8081$1"
}

metric() { api /metrics | sed -n "s/^stegcluster_$1 //p"; }

# commit [ID]: writes a record.
commit() { api /api/commit -X POST ${1:+-H "Idempotency-Key: $1"}; }

# has ID...: checks that the ledger has these records.
has() { for id; do api "/api/records/$id"; done; }

# Marks a small image for a recipient, as RECIPIENT.jpg.
mark() {
  jpegtran -crop 640x480+0+0 ~/photo.jpg > small.jpg
  mkdir -p copies
  stegcluster mark small.jpg --for "$1" --out copies
  mv copies/*."$1".jpg "$1.jpg"
}

# Drops the packets that this machine sends to or from a Raft port.
firewall() {
  ip rule "$1" dport 5001 blackhole
  ip rule "$1" sport 5001 blackhole
}

# prepare NUMBER: lists a new node in cluster.yaml, and creates the directory on its machine.
prepare() {
  local dir=~/../n$1/stegcluster
  mkdir "$dir"
  sed "/^nodes:/a\\  n$1: 10.231.0.$1:8081" cluster.yaml > "$dir/cluster.yaml"
  cp node.pem node.key ca.pem secret token tokens "$dir"
}

# Turns TLS and the configured secret off.
plain() {
  cp cluster.yaml with-tls.yaml
  sed -i '/^tls:/d; /^secret_file:/d' cluster.yaml
  unset STEGCLUSTER_CA
}

# Overwrites the store's list of files.
corrupt() { for file in data/"$NODE"/*/MANIFEST-*; do head -c 4096 /dev/urandom > "$file"; done; }
