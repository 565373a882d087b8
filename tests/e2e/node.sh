# Starts a node for a test script that runs in the repository: . tests/e2e/node.sh BINARY
# Sets `url`, the admin `token`, the node's process id `node`, and the temporary directory `dir`
# with its `log`. The node and the directory are removed when the script exits. Put the
# words of the array `known_environment` before each command that talks to the node.
# shellcheck shell=bash

# The kernel chooses free ports. If another process takes one first, the node reports that.
ports() {
  python3 -c 'import socket
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
print(*(s.getsockname()[1] for s in sockets))'
}
read -r client raft <<<"$(ports)"
# shellcheck disable=SC2034 # for the script that reads this file
url=http://127.0.0.1:$client
dir=$(mktemp -d)
known_environment=(packaging/scripts/with-known-environment.sh "HOME=$dir")
"${known_environment[@]}" "$1" serve --init --listen "127.0.0.1:$client" --raft-listen "127.0.0.1:$raft" \
  --data-dir "$dir/n1" >"$dir/log" 2>&1 &
node=$!
trap 'kill "$node" 2>/dev/null || true; wait "$node" 2>/dev/null || true; rm -rf "$dir"' EXIT

deadline=$((SECONDS + 60))
until "${known_environment[@]}" "$1" status --servers "$url" >/dev/null 2>&1; do
  [ "$SECONDS" -lt "$deadline" ] || { echo 'the node did not start:' >&2; tail -5 "$dir/log" >&2; exit 1; }
  sleep 0.1
done
# shellcheck disable=SC2034 # for the script that reads this file
token=$(cat "$dir/n1/admin.token")
