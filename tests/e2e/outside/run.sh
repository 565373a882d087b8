#!/usr/bin/env bash
# Runs run.py with the same arguments, or skips it if this machine lacks what it needs.
set -eu
here=$(dirname "$0")
. "$here/../../skip.sh"

for tool in python3 curl wrk; do
  command -v $tool >/dev/null || skip e2e/outside "$tool is not installed"
done
[ -e /proc/thread-self/children ] || skip e2e/outside 'this kernel has no /proc/thread-self/children'
exec "$here/../../../packaging/scripts/with-known-environment.sh" "$here/run.py" "$@"
