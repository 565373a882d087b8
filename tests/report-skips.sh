#!/usr/bin/env bash
# Runs a command that runs tests, and ends with a list of the tests that were skipped.
#
#   tests/report-skips.sh COMMAND...
#
# Neither `cargo test` nor nextest lets a running test skip itself, so both would call it passed.
# Such a test adds itself to a list instead (`skip` in tests/fixtures), by which this script
# corrects its line and the totals. It knows only the output that tests/run.sh asks for, and not
# that of `--quiet`.
set -uo pipefail

list=$(mktemp) || exit
trap 'rm -f "$list"' EXIT

cargo_pass='^test ([^ ]+) \.\.\. ok$'
cargo_totals='^(test result: .* )([0-9]+) passed(.*)'
nextest_pass='^ +(PASS|LEAK|SLOW) \[ *[0-9].* ([^ ]+)$'
nextest_totals='^( +Summary .* )([0-9]+) passed(.*)'

is_skipped() { [ -s "$list" ] && grep -qF "SKIPPED $1: " "$list"; }

correct() {
  local line skipped=0
  # After Ctrl-C, the command still prints its summary.
  trap '' INT
  while IFS= read -r line || [ -n "$line" ]; do
    if [[ $line =~ $cargo_pass ]] && is_skipped "${BASH_REMATCH[1]}"; then
      line=${line%ok}SKIPPED
      skipped=$((skipped + 1))
    elif [[ $line =~ $nextest_pass ]] && is_skipped "${BASH_REMATCH[2]}"; then
      line=${line/"   ${BASH_REMATCH[1]}"/SKIPPED}
      skipped=$((skipped + 1))
    elif [ $skipped -gt 0 ] && [[ $line =~ $cargo_totals || $line =~ $nextest_totals ]]; then
      line="${BASH_REMATCH[1]}$((BASH_REMATCH[2] - skipped)) passed, $skipped could not run${BASH_REMATCH[3]}"
      skipped=0
    fi
    printf '%s\n' "$line"
  done
}

STEGCLUSTER_TEST_SKIP_LIST=$list CARGO_TERM_COLOR=never "$@" 2>&1 | correct
code=$?
if [ -s "$list" ]; then
  printf '\nThese tests could not run on this machine:\n'
  sort -u "$list"
elif [ $code = 0 ]; then
  printf '\nNo test was skipped for lack of a tool, a privilege or a kernel feature.\n'
fi
exit $code
