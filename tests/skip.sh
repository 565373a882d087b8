# The test scripts read this file. It does for them what `skip` in tests/fixtures does for Rust.
# shellcheck shell=bash

# skip TEST REASON: reports that the test cannot run on this machine, and ends the script.
skip() {
  if [ -n "${STEGCLUSTER_TEST_NO_SKIP:-}" ]; then
    echo "STEGCLUSTER_TEST_NO_SKIP is set, but $1 cannot run: $2" >&2
    exit 1
  fi
  echo "SKIPPED $1: $2" | tee -a "${STEGCLUSTER_TEST_SKIP_LIST:-/dev/null}" >&2
  exit 0
}
