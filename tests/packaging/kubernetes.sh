#!/usr/bin/env bash
# Tests packaging/kubernetes/stegcluster.yaml. `make release` runs this in kubernetes-lab.sh, which
# sets STEGCLUSTER to the binary, and LAB to its own directory.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
. "$root/tests/packaging/checks.sh"
photo=$root/tests/cluster/testdata/photo.heic
manual=$root/docs/operate.md
mkdir "$LAB/test"
cd "$LAB/test"
export STEGCLUSTER_SERVERS=stegcluster-0.stegcluster,stegcluster-1.stegcluster,stegcluster-2.stegcluster
export STEGCLUSTER_TOKEN_FILE=$PWD/token
trap '[ $? = 0 ] || { kubectl get pods; kubectl logs --prefix --tail 15 -l app=stegcluster; }' EXIT

stegcluster() { "$STEGCLUSTER" "$@"; }
inside() { kubectl exec "$1" -- /stegcluster "${@:2}"; }
is_healthy() { stegcluster status --json | jq -e '.health == "healthy" and .can_lose == 1 and .warnings == []'; }
pod_uid() { kubectl get pod "$1" -o jsonpath='{.metadata.uid}'; }
is_replaced() { [ "$(pod_uid "$1")" != "$2" ] && kubectl wait --for condition=Ready "pod/$1" --timeout 1s; }
evict() {
  jq -n --arg pod "$1" '{apiVersion: "policy/v1", kind: "Eviction", metadata: {name: $pod}}' \
    | kubectl create --raw "/api/v1/namespaces/default/pods/$1/eviction" -f -
}

step "the cluster forms"
ln -s "$root/packaging" .
run_documented Kubernetes
await "the cluster is healthy" is_healthy
expect "the default memory" "$(inside stegcluster-0 serve --print-config | awk '$1 == "memory_mib:" { print $2 }')" 768
mark_copy anna

step "a rolling restart and an eviction fail no request"
"$STEGCLUSTER" bench --mode commit --rate 50 --duration 1h --json >load.json &
load=$!
kubectl rollout restart statefulset/stegcluster
kubectl rollout status statefulset/stegcluster --timeout "$((3 * AWAIT_S))s"
await "the cluster is healthy" is_healthy
leader=$(stegcluster status --json | jq -r .leader_id)
uid=$(pod_uid "$leader")
await "the budget allows an eviction" evict "$leader"
await "$leader is replaced" is_replaced "$leader" "$uid"
await "the cluster is healthy" is_healthy
kill -TERM $load
wait $load || true
jq -r '"\(.ok) requests succeeded, through \(.elections) elections; the longest gap was \(.max_gap_ms | round) ms"' load.json
expect "the load ran to the end" "$(jq '.interrupted and .ok > 0 and .elections >= 2' load.json)" true
expect "failed requests" "$(jq .failed load.json)" 0

step "a node with a lost volume gets the ledger from the others"
kubectl scale statefulset/stegcluster --replicas 2
kubectl wait --for delete pod/stegcluster-2 --timeout "${AWAIT_S}s"
rm -r "$LAB/volume2/node"
kubectl scale statefulset/stegcluster --replicas 3
await "the cluster is healthy" is_healthy
trace_copy anna --stale --servers stegcluster-2.stegcluster

step "a backup leaves a container with a read-only root"
inside stegcluster-1 backup create --out - >backup.jsonl
expect "records in the backup" \
  "$(stegcluster backup verify backup.jsonl --cluster-secret-file secret --json | jq 'select(.keys_decrypted).records')" 1

echo "the StatefulSet passed"
