#!/usr/bin/env bash
# Tests the API of a real node with schemathesis. It sends everything that the description
# (openapi.json) allows, and much that it does not. Each response must match the description: no 5xx
# except a described 503, and no other status, header, content type or body.
#
# usage: tests/e2e/api/run.sh BINARY TOOLS_DIR [ARGUMENTS OF SCHEMATHESIS]
# Needs python3 with venv, and PyPI the first time. Without them the test is skipped.
set -euo pipefail
cd "$(dirname "$0")/../../.."
binary=$1 tools=$2
shift 2
venv=$tools/schemathesis
wanted=tests/e2e/api/requirements.txt

. tests/skip.sh
reason=$(tests/python.sh "$venv" "$wanted") || skip e2e/api "$reason"

. tests/e2e/node.sh "$binary"

# Excluded, with the reasons:
# - POST /admin/faults injects faults; tests/cluster tests it.
# - GET /cluster/events never ends; src/server/http/tests.rs reads it.
# - positive_data_acceptance: a valid request can still fail because of its content (a broken
#   image, an unknown record), which a schema cannot express.
# - negative_data_rejection: all form fields are texts, so a number instead of a text is no visible
#   error. And unknown query parameters are ignored on purpose, because some proxies add them.
status=0
timeout "${API_TEST_SECONDS:-1200}" "${known_environment[@]}" "$venv/bin/st" \
  --config-file tests/e2e/api/schemathesis.toml run "$url/openapi.json?internal=true" \
  --header "Authorization: Bearer $token" --request-timeout 60 --no-color --seed 1 \
  --max-examples "${API_TEST_EXAMPLES:-60}" --continue-on-failure --no-shrink \
  --exclude-path /cluster/events --exclude-operation-id fail \
  --checks all --exclude-checks positive_data_acceptance,negative_data_rejection \
  --warnings off "$@" || status=$?
[ "$status" = 124 ] && echo "the API test took too long" >&2
if grep -q panicked "$dir/log"; then
  grep -A3 panicked "$dir/log" >&2
  status=1
fi
kill -0 "$node" 2>/dev/null || { echo "the node exited:" >&2; tail -5 "$dir/log" >&2; status=1; }
exit "$status"
