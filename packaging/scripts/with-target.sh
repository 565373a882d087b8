#!/bin/sh
# Runs a command with a Rust that can compile for another target.
#
#   packaging/scripts/with-target.sh TARGET COMMAND...
#
# If the standard library of TARGET is missing, the script installs it with rustup. If that fails,
# it installs a second Rust from conda-forge, into ~/.cache/stegcluster/tools.
set -eu

CONDA_RUST=1.96.0
target=$1
shift

has_standard_library() { [ -d "$(rustc --print target-libdir --target "$target")" ]; }

prefix=${XDG_CACHE_HOME:-$HOME/.cache}/stegcluster/tools/rust-$CONDA_RUST-$target

if has_standard_library; then exec "$@"; fi
if [ ! -d "$prefix/lib/rustlib/$target" ]; then
  if command -v rustup >/dev/null && rustup target add "$target"; then exec "$@"; fi
  if ! command -v micromamba >/dev/null; then
    echo "Rust's target $target is missing, and rustup did not add it; install rustup or micromamba" >&2
    exit 1
  fi
  micromamba create -qy -p "$prefix" -c conda-forge "rust=$CONDA_RUST" "rust-std-$target=$CONDA_RUST"
fi
PATH=$prefix/bin:$PATH
exec "$@"
