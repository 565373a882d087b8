#!/bin/sh
# Runs a command with a Rust that is new enough for this project.
#
#   packaging/scripts/with-rust.sh COMMAND...
#   packaging/scripts/with-rust.sh --check      only succeeds or fails
#
# It tries the Rust on the PATH, then the default of rustup, and then the toolchain that setup.sh
# has installed beside that default.
set -eu

wanted=$(sed -n 's/^rust-version *= *"\(.*\)"/\1/p' "$(dirname "$0")/../../Cargo.toml")
cargo_bin=${CARGO_HOME:-${HOME:-/root}/.cargo}/bin

is_new_enough() {
  command -v cargo >/dev/null || return 1
  found=$(RUSTUP_AUTO_INSTALL=0 rustc --version 2>/dev/null | cut -d ' ' -f 2)
  [ -n "$found" ] || return 1
  older=$(printf '%s\n%s\n' "$wanted" "${found%%-*}" | sort -t . -k 1,1n -k 2,2n -k 3,3n | head -n 1)
  [ "$older" = "$wanted" ]
}

# rustup and `cargo install` put their programs here, even if the user's PATH lacks this directory.
PATH=$PATH:$cargo_bin
is_new_enough || PATH=$cargo_bin:$PATH
is_new_enough || export RUSTUP_TOOLCHAIN="$wanted"

if [ "$1" = --check ]; then
  is_new_enough
else
  exec "$@"
fi
