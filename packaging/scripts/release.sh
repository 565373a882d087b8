#!/usr/bin/env bash
# Builds and checks everything for a release. `make release` runs this, as root on Debian for x86-64.
# It goes on after a failed step, and ends with a table of the results. The steps:
#
#   static      builds the static binary with the reader
#   guide       runs the README, the help's examples and the guide's four tests with that binary
#   upgrade     upgrades a running cluster from the previous release under load, and goes back
#   outside     loads a cluster with up to 200 clients that never retry, and kills its leader
#   reader      compares the reader with `extract`, in Chromium, Firefox and WebKit
#   pictures    makes the pictures in docs/ again
#   arm64       builds for arm64, and runs a drill and tests/releases under qemu-user
#   package     builds the files for download, for x86-64 and arm64
#   deb         installs, crashes, upgrades and purges the Debian package under systemd
#   container   tests the image and compose.yaml in podman
#   kubernetes  tests the StatefulSet on a real control plane
#   hostile     runs the demo and the everyday tests as on a stranger's machine
#   sim         runs the simulation with 2,000 seeds
#   cases       runs each executable file in the subdirectories of CASES, as a step of its own
#
# STEPS='deb sim'      runs only these steps, after `static` if they test the binary
# CASES=DIR            has further tests. Each gets STEGCLUSTER and PHOTOS=DIR, and passes with 0
# STEGCLUSTER=BINARY   is tested instead of a new build
# OLD=BINARY           is a static build of the previous release, which is built otherwise
set -uo pipefail
cd "$(dirname "$0")/../.." || exit
trap 'exit 130' INT

# The previous release, from which `upgrade` and `deb` start.
OLD_COMMIT=149bab67
ALL_STEPS="static guide upgrade outside reader pictures arm64 package deb container kubernetes hostile sim"

setup=packaging/scripts/setup.sh
target_dir=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools_dir=${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/stegcluster/tools
static_path=$(uname -m)-unknown-linux-gnu/release/stegcluster
binary=$(realpath -m "${STEGCLUSTER:-$target_dir/$static_path}")
old_binary=$(realpath -m "${OLD:-$target_dir/$OLD_COMMIT/stegcluster}")

fail() { echo "release: $*" >&2; exit 2; }

# --- the steps -----------------------------------------------------------

# `make static` alone only warns if the reader cannot be built.
step_static() { make reader static; }

step_guide() {
  $setup demo jq namespaces
  tests/run.sh static "$binary"
}

step_upgrade() {
  $setup demo jq namespaces
  need_previous_release
  tests/run.sh upgrade "$old_binary" "$binary"
}

step_outside() {
  $setup demo python wrk
  STEGCLUSTER_TEST_NO_SKIP=1 tests/e2e/outside/run.sh "$binary"
}

step_reader() {
  $setup browser firefox
  make reader
  STEGCLUSTER_TEST_NO_SKIP=1 tests/e2e/browser/run.sh "$binary" "$target_dir/stegcluster-reader.html"
}

step_pictures() { make pictures STEGCLUSTER="$binary"; }

step_arm64() {
  $setup demo namespaces emulator
  make static ARCH=aarch64
  tests/packaging/arm64.sh "$target_dir/aarch64-unknown-linux-gnu/release/stegcluster"
}

step_package() { make package ARCHS='x86_64 aarch64'; }

step_deb() {
  local debian=$tools_dir/debian-12 debs=$target_dir/test-deb
  $setup containers python cargo-deb
  [ -d "$debian" ] || bootstrap_debian "$debian"
  need_previous_release
  tests/packaging/build-debs.sh $OLD_COMMIT "$old_binary" "$binary" "$debs"
  tests/packaging/deb.sh "$debian" "$debs/old.deb" "$debs/new.deb"
}

bootstrap_debian() {
  rm -rf "$1.partial"
  mkdir -p "$1.partial"
  # The mount namespace ends debootstrap's mounts, even after an interrupt.
  unshare --mount debootstrap --variant=minbase --include=systemd-sysv,dbus,procps,curl,jq \
    bookworm "$1.partial" >/dev/null
  mv "$1.partial" "$1"
}

need_previous_release() {
  [ -n "${OLD:-}" ] || [ -x "$old_binary" ] || build_previous_release "$target_dir/$OLD_COMMIT"
}

build_previous_release() {
  mkdir -p "$1/source"
  git archive $OLD_COMMIT | tar -x -C "$1/source"
  make -C "$1/source" static CARGO_TARGET_DIR="$1/target"
  cp "$1/target/$static_path" "$1/stegcluster"
}

step_container() {
  $setup containers
  tests/packaging/container.sh "$binary"
}

step_kubernetes() {
  $setup kubernetes
  tests/packaging/kubernetes-lab.sh "$binary" ./tests/packaging/kubernetes.sh
}

step_hostile() {
  $setup demo jq namespaces python
  cargo fetch --locked
  # Most strangers have no cargo-nextest.
  tests/hostile-machine.sh make demo test HAS_NEXTEST=
}

step_sim() { STEGCLUSTER_SIM_RUNS=2000 tests/run.sh simulation; }

# The step of a case is named by its path below CASES.
step_case() {
  STEGCLUSTER=$binary PHOTOS=$(realpath "$PHOTOS") "$(realpath "$CASES/$1")" </dev/null
}

# --- choosing and running them -------------------------------------------

is_case() { [ -f "${CASES:-}/$1" ] && [ -x "$CASES/$1" ] && [[ $1 == */* && $1 != */rig.* ]]; }

list_cases() {
  local path
  for path in "$CASES"/*/*; do
    ! is_case "${path#"$CASES"/}" || echo "${path#"$CASES"/}"
  done
}

tests_the_binary() { [[ " static arm64 package hostile sim " != *" $1 "* ]]; }

steps=()
for step in ${STEPS:-$ALL_STEPS ${CASES:+cases}}; do
  if [ "$step" = cases ]; then
    [ -d "${CASES:-}" ] || fail "CASES must name a directory"
    mapfile -t cases < <(list_cases)
    [ ${#cases[@]} -gt 0 ] || fail "no subdirectory of $CASES has an executable file"
    steps+=("${cases[@]}")
  elif [[ " $ALL_STEPS " == *" $step "* ]] || is_case "$step"; then
    steps+=("$step")
  else
    fail "there is no step '$step'; choose from: $ALL_STEPS cases"
  fi
done
[[ ${steps[*]} != */* ]] || [ -d "${PHOTOS:-}" ] || fail "the cases need PHOTOS=DIR, with JPEG files"

declare -A results
rows=()
failed=()

# Adds a row to the table: record STEP RESULT SECONDS.
record() {
  results[$1]=$2
  rows+=("$(printf '%-18s %4d:%02d  %s' "$2" $(($3 / 60)) $(($3 % 60)) "$1")")
  [ "$2" = passed ] || failed+=("$1")
}

run_step() {
  local started=$SECONDS code
  [ -z "${results[$1]:-}" ] || return 0
  printf '\nrelease: step %s, at %s\n' "$1" "$(date +%T)"
  # In a condition, this subshell would ignore `set -e`.
  (
    set -e
    if is_case "$1"; then step_case "$1"; else "step_$1"; fi
  )
  code=$?
  if [ $code = 0 ]; then
    record "$1" passed $((SECONDS - started))
  else
    record "$1" "FAILED with $code" $((SECONDS - started))
  fi
}

for step in "${steps[@]}"; do
  # A binary from an earlier build must never pass for this source.
  if tests_the_binary "$step" && [ -z "${STEGCLUSTER:-}" ]; then
    run_step static
    if [ "${results[static]}" != passed ]; then
      record "$step" "NOT RUN: no binary" 0
      continue
    fi
  fi
  run_step "$step"
done

printf '\n%-18s %7s  %s\n' result min:s step
printf '%s\n' "${rows[@]}"
[ -z "${STEGCLUSTER:-}" ] || echo "The steps have tested $binary, and not a new build."
if [ ${#failed[@]} -gt 0 ]; then
  echo "To repeat the steps that did not pass, add STEPS='${failed[*]}' to the same command."
  exit 1
fi
