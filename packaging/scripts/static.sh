#!/usr/bin/env bash
# Builds the static binary for Linux, and checks it. `make static` runs this in the repository.
#
#   packaging/scripts/static.sh x86_64|aarch64
set -euo pipefail

arch=${1:-}
target=$arch-unknown-linux-gnu
target_dir=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cargo_dir=${CARGO_HOME:-$HOME/.cargo}
binary=$target_dir/$target/release/stegcluster

fail() { echo "$*" >&2; exit 1; }

# These flags replace those in .cargo/config.toml.
flags=(
  -Ctarget-feature=+crt-static
  # By default, the crate getrandom finds its system call with dlsym, which fails in a static
  # binary. It would then need /dev/random, which a chroot may lack.
  '--cfg=getrandom_backend="linux_getrandom"'
  # LLVM inlines fewer functions than with its default of 225. This saves a ninth of the code, and
  # is no slower. But 40 would slow down SHA-256.
  -Cllvm-args=-inline-threshold=75
  # The messages of panics get no path of this machine. C and C++ code needs no such flag, because
  # it is compiled with relative paths.
  "--remap-path-prefix=$PWD=/stegcluster"
  "--remap-path-prefix=$target_dir=/target"
  "--remap-path-prefix=$cargo_dir=/cargo"
)

# Adds a flag if a small program that is linked with it runs on this machine.
add_if_supported() {
  local probe=$target_dir/link-probe
  mkdir -p "$target_dir"
  if (rustc "${flags[@]}" "$1" -o "$probe" - <<<'fn main() {}' && "$probe") 2>/dev/null; then flags+=("$1"); fi
}

case $arch in
  x86_64)
    flags+=(-Ctarget-cpu=x86-64-v2)
    # Functions with the same machine code are stored once. This is safe, because no code here
    # compares the addresses of functions. Needs the linker LLD, which the Rust of rustup has.
    add_if_supported -Clink-arg=-Wl,--icf=all
    # Relocations are stored in a compact form. Needs glibc 2.36.
    add_if_supported -Clink-arg=-Wl,-z,pack-relative-relocs
    ;;
  # Rust links with GNU ld here, whose version in Debian 12 has neither of those two options.
  aarch64) ;;
  *) fail "there is no static binary for '$arch'; choose x86_64 or aarch64" ;;
esac

if [ "$arch" != "$(uname -m)" ]; then
  [ "$arch" = aarch64 ] || fail "build the binary for $arch on such a machine"
  flags+=(-Clinker=aarch64-linux-gnu-gcc)
  # packaging/scripts/c++.sh calls this compiler.
  export CXX=aarch64-linux-gnu-g++
fi

# This form of RUSTFLAGS allows spaces in a flag.
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f'; echo "${flags[*]}") \
  cargo build --locked --release --bin stegcluster --target "$target"

headers=$(LC_ALL=C readelf --program-headers --dynamic "$binary")
if grep -E 'INTERP|NEEDED' <<<"$headers"; then fail "$binary is not static"; fi
if [ "$arch" = "$(uname -m)" ]; then "$binary" --version >/dev/null; fi
echo "$binary: statically linked, $(wc -c <"$binary") bytes"
