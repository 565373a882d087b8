#!/bin/sh
# Runs a command with only the variables that every program needs, and the given ones. So neither a
# proxy nor the settings of a real cluster reach the demo or a test. `known_command` in
# tests/fixtures does the same for the tests in Rust.
#
#   packaging/scripts/with-known-environment.sh [NAME=VALUE]... COMMAND...
#
# Never run a build or an installer this way: they need the caller's proxy.
set -eu

for name in PATH TMPDIR LD_LIBRARY_PATH DYLD_LIBRARY_PATH DYLD_FALLBACK_LIBRARY_PATH; do
  if value=$(printenv $name); then set -- "$name=$value" "$@"; fi
done
exec env -i "$@"
