#!/usr/bin/env bash
# Builds the container image from a static binary, and tests it alone and with compose.yaml.
# `make release` runs this as root.
#
#   tests/packaging/container.sh BINARY
set -euo pipefail

[ $# = 1 ] || { echo "usage: tests/packaging/container.sh BINARY" >&2; exit 2; }
root=$(cd "$(dirname "$0")/../.." && pwd)
. "$root/tests/packaging/podman.sh"
. "$root/tests/packaging/checks.sh"

photo=$root/tests/cluster/testdata/photo.heic
manual=$root/docs/operate.md
nodes=(n1 n2 n3)

# The build context is a copy, so that the binary can have the path that the Dockerfile expects.
binary=$work/context/target/x86_64-unknown-linux-gnu/release/stegcluster
install -D "$1" "$binary"
mkdir "$work/context/packaging"
cp -R "$root/packaging/docker" "$work/context/packaging"
compose_file=$work/context/packaging/docker/compose.yaml
# Version 1 of Compose, which Debian 12 has, takes the project's name only as a flag.
sed -i '/^name:/d' "$compose_file"
cd "$work"

stegcluster() { "$binary" "$@"; }
address() { echo "127.0.0.1:808${1#n}"; }
container() { podman ps --all --quiet --filter "label=com.docker.compose.service=$1"; }
inside() { podman exec "$(container "$1")" /stegcluster "${@:2}"; }
inspect() { podman inspect --format "{{$2}}" "$1"; }
cluster_status() {
  # `status` fails for a degraded cluster, but still describes it.
  { inside n1 status --json || true; } | jq -er "$1"
}
all_nodes_serve() { for node in "${nodes[@]}"; do inside "$node" healthcheck || return; done; }
is_healthy() { all_nodes_serve && cluster_status '.can_lose == 1'; }
started_at() { inspect "$(container "$1")" .State.StartedAt; }
has_restarted() {
  local now
  now=$(started_at "$1") && [ "$now" != "$2" ]
}

# The node is the only child of the container's process 1.
node_pid() { pgrep --parent "$(inspect "$1" .State.Pid)"; }

compose() {
  DOCKER_HOST=unix:///run/podman.sock DOCKER_BUILDKIT=0 \
    docker-compose --project-name stegcluster --file "$compose_file" "$@" >compose.log 2>&1 \
    || fail "docker-compose $*: $(cat compose.log)"
}

# Prints the token of a container's node, as the manual does.
token() { podman exec "$1" /stegcluster status | sed -n 's/.*#token=//p'; }
token_of() { token "$(container "$1")"; }

print_logs() {
  for id in $(podman ps --all --quiet); do podman logs --names --tail 20 "$id"; done
}
trap '[ $? = 0 ] || print_logs >&2 || true; clean_up' EXIT

# Without systemd, podman has no timer for health checks. So this test starts each check itself.
podman system service --time 0 unix:///run/podman.sock 2>service.log &
await "podman listens" test -S /run/podman.sock

step "1/7 Build the image, and run it alone"
(
  cd context
  # The binary is built already.
  make() { :; }
  docker() {
    case $1 in
      # podman's default format, OCI, has no HEALTHCHECK.
      build) podman build --quiet --format docker "${@:2}" ;;
      run) if [ "$2" = --rm ]; then podman "$@"; else podman run --detach "${@:2}"; fi ;;
      *) podman "$@" ;;
    esac
  }
  run_documented Container
) >run.log 2>&1 </dev/null || fail "the manual's commands: $(cat run.log)"
await "the image's health check passes" podman healthcheck run steg
node=$(node_pid steg)
expect "the node's user" "$(status_field "$node" Uid)" 65532
expect "the code of a request without the token" \
  "$(curl -sS --noproxy '*' "http://$(address n1)/api/v1/records" | jq -r .code)" unauthorized
STEGCLUSTER_TOKEN=$(token steg) mark_copy alone --servers "$(address n1)"
STEGCLUSTER_TOKEN=$(token steg) trace_copy alone --servers "$(address n1)"
podman exec steg /stegcluster backup create --out - >backup.jsonl || fail "backup failed"
grep -q '"alone"' backup.jsonl || fail "the backup lacks the copy's record"
podman exec --interactive steg /stegcluster backup restore - <backup.jsonl || fail "restore failed"
kill -STOP "$node"
code=0
podman healthcheck run steg || code=$?
expect "the health check's exit code for a frozen node" "$code" 1
kill -CONT "$node"
podman stop --time 30 steg >/dev/null
expect "the exit code after podman stop" "$(inspect steg .State.ExitCode)" 0
podman rm steg >/dev/null

step "2/7 Start three nodes with compose.yaml"
compose build n1
compose up --detach
for node in "${nodes[@]}"; do
  await "the health check of $node passes" podman healthcheck run "$(container "$node")"
  expect "$node" "$(inspect "$(container "$node")" .State.Health.Status)" healthy
done
await "the cluster is healthy" is_healthy
inside n1 status
expect "the warnings" "$(inside n1 status --json | jq -c .warnings)" '[]'

step "3/7 Decode in the sandbox"
for node in "${nodes[@]}"; do
  check_start_log "$(podman logs "$(container "$node")" 2>&1)"
  check_sandbox "$(address "$node")" "$(node_pid "$(container "$node")")"
done
STEGCLUSTER_TOKEN=$(token_of n1) mark_copy press --servers "$(address n1)"
STEGCLUSTER_TOKEN=$(token_of n3) trace_copy press --servers "$(address n3)"

step "4/7 Kill the leader, which restarts itself; then kill it from outside, which restarts its container"
await "the cluster is healthy" is_healthy
leader=$(cluster_status .leader_id)
started=$(started_at "$leader")
inside n1 kill-leader --wait --timeout "${AWAIT_S}s" || fail "kill-leader failed"
await "the cluster is healthy" is_healthy
expect "the start of the container of $leader" "$(started_at "$leader")" "$started"
kill -KILL "$(node_pid "$(container "$leader")")"
await "the container of $leader restarts" has_restarted "$leader" "$started"

step "5/7 Run the drill"
await "the cluster is healthy" is_healthy
inside n1 failover-drill --yes --faults crash,term,freeze,isolate --iterations 4 \
  || fail "the drill failed"

step "6/7 Remove the containers and create them again: the data stays"
await "the cluster is healthy" is_healthy
cluster=$(cluster_status .cluster_uuid)
compose down
containers=$(podman ps --all --quiet | wc -l)
expect "containers after down" "$containers" 0
compose up --detach
await "the cluster is healthy" is_healthy
expect "the cluster's id" "$(cluster_status .cluster_uuid)" "$cluster"
for node in "${nodes[@]}"; do
  STEGCLUSTER_TOKEN=$(token_of "$node") trace_copy press --servers "$(address "$node")"
done

step "7/7 Stop two nodes: the third passes its health check in solo mode"
compose stop n2 n3
await "n1 is in solo mode" cluster_status '.nodes[] | select(.id == "n1") | .mode == "solo"'
podman healthcheck run "$(container n1)" || fail "the health check of n1 failed"
echo 'meet at noon' >solo.txt
api=http://$(address n1)/api/v1
expect "the record of an embed" "$(curl -fsS --noproxy '*' -F file=@solo.txt "$api/embed" | jq -c .record)" null
expect "the code of a mark" "$(curl -sS --noproxy '*' -H "Authorization: Bearer $(token_of n1)" \
  -F "file=@$photo" -F for=solo "$api/mark" | jq -r .code)" no_quorum

step "The container test passed"
