#!/usr/bin/env bash
# Creates a Python environment in the directory $1 with the packages in the file $2, unless it
# exists already. If this is impossible, it prints the reason and fails.
set -euo pipefail
cmp -s "$2" "$1/installed.txt" && exit
fail() { echo "$1"; exit 1; }
command -v python3 >/dev/null || fail 'there is no python3'
{ rm -rf "$1" && mkdir -p "$(dirname "$1")" && python3 -m venv "$1" >&2; } || fail 'python3 has no venv'
"$1/bin/pip" install --quiet --disable-pip-version-check --retries 1 --timeout 20 \
  --requirement "$2" >&2 || fail "pip cannot install $2"
cp "$2" "$1/installed.txt"
