#!/usr/bin/env bash
# Runs a suite of tests. The Makefile calls this with Cargo on the PATH, and sets DEV and
# HUGE_PAGES.
#
#   tests/run.sh everyday        make test
#   tests/run.sh slow            make test-slow
#   tests/run.sh simulation      make sim
#   tests/run.sh static BINARY   the step `guide` of make release
#   tests/run.sh upgrade OLD NEW the step `upgrade` of make release, with two static binaries
set -euo pipefail
cd "$(dirname "$0")/.."

read -ra dev <<<"${DEV:?run this script through make}"
read -ra with_huge_pages <<<"env ${HUGE_PAGES:-}"
target_dir=${CARGO_TARGET_DIR:-target}
dev_binary=$target_dir/debug/stegcluster
tools_dir=${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/stegcluster/tools

# cargo-nextest adds timeouts, and runs tests side by side (.config/nextest.toml). Without it, or
# with an empty HAS_NEXTEST, the same tests run in `cargo test`.
if [ -n "${HAS_NEXTEST-$(command -v cargo-nextest)}" ]; then
  # The extra thread is for tests that mostly wait.
  threads=$(($(env -u OMP_NUM_THREADS nproc 2>/dev/null || getconf _NPROCESSORS_ONLN) + 1))
  runner=(cargo nextest run --profile make --test-threads "$threads" "${dev[@]}")
else
  runner=(cargo test --no-fail-fast "${dev[@]}")
fi

# The tests in tests/cluster that are everyday tests. The others are slow tests, except the ignored
# ones, which need the static binary.
main_cluster_tests=(failover:: single_node:: solo::lone_node stego:: watermarks::cropped_copy)
# These simulate several machines. Without namespaces, the first runs on loopback.
guide_tests=(deployment_guide::nodes_with_a_list deployment_guide::commands guide::readme_works_on_one_machine)
# This test needs packages from PyPI.
python_test=reader::independent_reader

# The simulation spends its time in these crates, so it compiles them again, with optimisation.
simulation_flags=(--features stegcluster-cluster/simulation --test sim)
for crate in stegcluster-{types,api,config,platform,cluster} hyper openraft tokio-util tracing; do
  simulation_flags+=(--config "profile.dev.package.$crate.opt-level=2")
done

everyday() {
  local unit_targets=(--lib --examples --test it)
  echo "test 1/4: compile the tests"
  "${with_huge_pages[@]}" cargo test "${dev[@]}" --no-run "${unit_targets[@]}" --test cluster
  echo "test 2/4: unit tests, commands and doc examples"
  "${with_huge_pages[@]}" "${runner[@]}" "${unit_targets[@]}" -- --skip $python_test
  # Only two libraries have doc examples. The root package selects the same features as the demo.
  cargo test --locked --no-default-features \
    --package stegcluster --package stegcluster-stego --package stegcluster-watermark --doc
  echo "test 3/4: clusters of real nodes"
  "${runner[@]}" --test cluster -- "${main_cluster_tests[@]}"
  echo "test 4/4: the README's examples, and the deployment guide's four tests, with the drill"
  ./tests/with-namespaces.sh "${runner[@]}" --test cluster -- "${guide_tests[@]}"
}

slow() {
  echo "test-slow 1/4: docs/read_stego.py"
  ./tests/python.sh "$target_dir/tmp/reader" tests/it/reader.txt \
    || echo 'set-up: going on; the test that needs these packages will be skipped'
  "${runner[@]}" --test it -- $python_test
  echo "meanwhile: the reader's build, and the simulation with ${STEGCLUSTER_SIM_RUNS:-2000} seeds"
  # This pipe runs both at once, fails if either fails, and lets Ctrl-C end both, which a background
  # job would ignore. It also keeps their outputs apart.
  in_idle_time 2>&1 | before_input with_real_nodes
  echo "test-slow 4/4: the reader in WebKit"
  if make --no-print-directory reader; then
    ./tests/e2e/browser/run.sh "$dev_binary" "$target_dir/stegcluster-reader.html" quick
  else
    (. tests/skip.sh && skip e2e/browser/reader 'The reader cannot be built; the lines above say why.')
  fi
}

# Runs a command, and then prints the standard input, even if the command has failed.
before_input() (
  trap cat EXIT
  ("$@") </dev/null
)

with_real_nodes() {
  local name skips=()
  echo "test-slow 2/4: the other tests with real nodes"
  for name in "${main_cluster_tests[@]}" "${guide_tests[@]}"; do skips+=(--skip "$name"); done
  "${runner[@]}" --test cluster -- "${skips[@]}"
  echo "test-slow 3/4: the OpenAPI description, and the dashboard in Chromium"
  ./tests/e2e/api/run.sh "$dev_binary" "$tools_dir"
  ./tests/e2e/browser/run.sh "$dev_binary"
}

# The compiler and the simulation ignore the real clock, so they can take whatever CPU time the real
# nodes leave idle.
in_idle_time() {
  # The last step repeats a build that fails, and reports it.
  nice -n 19 make reader &>/dev/null || true
  nice -n 19 "${runner[@]}" "${simulation_flags[@]}"
}

simulation() { cargo test "${dev[@]}" "${simulation_flags[@]}" -- --nocapture; }

static() {
  cargo test "${dev[@]}" --no-run --test cluster
  STEGCLUSTER_TEST_NO_SKIP=1 STEGCLUSTER_TEST_BINARY=$1 \
    ./tests/with-namespaces.sh "${runner[@]}" --test cluster -- --include-ignored guide::readme \
    guide::invited guide::four_tests commands::every_example \
    deployment_guide::bare laptops::three_laptops "${guide_tests[@]}"
}

upgrade() {
  STEGCLUSTER_TEST_NO_SKIP=1 STEGCLUSTER_TEST_OLD_BINARY=$1 STEGCLUSTER_TEST_BINARY=$2 \
    ./tests/with-namespaces.sh cargo test "${dev[@]}" --test cluster -- --ignored --nocapture operate::upgrade
}

"${@:?name a suite}"
