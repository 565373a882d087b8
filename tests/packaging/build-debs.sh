#!/bin/sh
# Builds OUT/old.deb and OUT/new.deb from existing static binaries, for `make release`.
#
#   tests/packaging/build-debs.sh OLD_COMMIT OLD_BINARY NEW_BINARY OUT
#
# Each package has the unit, configuration, maintainer scripts and notices of its own version.
set -eu

[ $# = 4 ] || { echo "usage: tests/packaging/build-debs.sh OLD_COMMIT OLD_BINARY NEW_BINARY OUT" >&2; exit 2; }
root=$(cd "$(dirname "$0")/../.." && pwd)
target=$(uname -m)-unknown-linux-gnu
mkdir -p "$4"
out=$(cd "$4" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Packages a binary as package.sh does, with faster compression: build SOURCE BINARY NAME.
build() (
  export CARGO_TARGET_DIR="$work/target-$3"
  built=$CARGO_TARGET_DIR/$target/release
  install -D "$2" "$built/stegcluster"
  cd "$1"
  packaging/scripts/notices.py $target >"$built/THIRD-PARTY"
  cargo deb --quiet --locked --no-build --no-strip --fast --target $target --output "$out/$3.deb"
)

git -C "$root" archive --prefix old/ --output "$work/old.tar" "$1"
tar -xf "$work/old.tar" -C "$work"
build "$work/old" "$2" old
build "$root" "$3" new
