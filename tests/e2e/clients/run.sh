#!/usr/bin/env bash
# Generates a Python and a TypeScript client from the description of a real node (openapi.json), and
# uses both. A warning of the Python generator fails the test: it means a missing route or schema.
#
# usage: tests/e2e/clients/run.sh BINARY TOOLS_DIR
# Needs python3 with venv, Node 18 or newer with npm, and PyPI and npm's registry the first time.
# Without them the test is skipped.
#
# package.json pins the last @hey-api/openapi-ts that runs on Node 18, which Debian 12 has.
set -euo pipefail
cd "$(dirname "$0")/../../.."
binary=$1
mkdir -p "$2"
tools=$(cd "$2" && pwd)
here=$PWD/tests/e2e/clients
photo=$PWD/assets/dandelions.jpg
venv=$tools/python-client
packages=$tools/typescript-client

. tests/skip.sh
reason=$(tests/python.sh "$venv" "$here/requirements.txt") || skip e2e/clients "$reason"
command -v npm >/dev/null || skip e2e/clients 'there is no npm'
[ "$(node -p 'parseInt(process.versions.node)')" -ge 18 ] || skip e2e/clients 'Node 18 or newer is needed'
if ! cmp -s "$here/package-lock.json" "$packages/installed.json"; then
  mkdir -p "$packages"
  cp "$here/package.json" "$here/package-lock.json" "$packages"
  (cd "$packages" && timeout 180 npm ci --no-audit --no-fund --ignore-scripts --loglevel=error) \
    || skip e2e/clients 'npm ci did not get its packages'
  cp "$here/package-lock.json" "$packages/installed.json"
fi
PATH=$venv/bin:$packages/node_modules/.bin:$PATH

. tests/e2e/node.sh "$binary"
cd "$dir"

openapi-python-client generate --url "$url/openapi.json" --meta none \
  --output-path stegcluster_client --fail-on-warning
PYTHONPATH=$dir python "$here/client.py" "$url" "$photo" "$token"

cp "$here/client.ts" "$here/package.json" .
ln -s "$packages/node_modules" .
openapi-ts --input "$url/openapi.json" --output generated
tsc --strict --noEmit --skipLibCheck --target es2022 --module preserve client.ts
tsx client.ts "$url" "$photo"
