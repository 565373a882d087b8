#!/bin/sh
# Runs a command with a Rust that can compile for another target.
#
#   packaging/scripts/with-target.sh TARGET COMMAND...
#
# If the standard library of TARGET is missing, the script installs it with rustup.
set -eu

target=$1
shift

if [ ! -d "$(rustc --print target-libdir --target "$target")" ] && ! rustup target add "$target"; then
  echo "Rust's target $target is missing, and rustup did not add it; see https://rustup.rs" >&2
  exit 1
fi
exec "$@"
