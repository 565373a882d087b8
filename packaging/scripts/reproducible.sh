#!/bin/sh
# Checks that the static binary is reproducible: builds the current commit again, with another
# source directory, target directory and cargo home, and compares the results.
#
#   packaging/scripts/reproducible.sh BINARY DIR ARCH
#
# BINARY comes from `make static ARCH=ARCH`. DIR is emptied, and needs about 3 GB. RocksDB is compiled
# again, too.
set -eu

[ $# = 3 ] || { echo "usage: packaging/scripts/reproducible.sh BINARY DIR ARCH" >&2; exit 2; }
cd "$(dirname "$0")/../.."
[ -z "$(git status --porcelain --untracked-files=no)" ] || { echo "commit first: the second build uses only committed files" >&2; exit 2; }
binary=$(cd "$(dirname "$1")" && pwd)/$(basename "$1")
mkdir -p "$2"
dir=$(cd "$2" && pwd)
home=${CARGO_HOME:-$HOME/.cargo}

rm -rf "$dir/elsewhere"
mkdir -p "$dir/elsewhere/cargo"
git clone --quiet . "$dir/elsewhere/source"
# Reuse the downloaded packages, with links if the file system supports them.
cp -al "$home/registry" "$dir/elsewhere/cargo/" 2>/dev/null || cp -R "$home/registry" "$dir/elsewhere/cargo/"
PATH=$PATH:$home/bin CARGO_HOME=$dir/elsewhere/cargo CARGO_TARGET_DIR=$dir/elsewhere/target \
  make --no-print-directory -C "$dir/elsewhere/source" static ARCH="$3"
other=$dir/elsewhere/target/$3-unknown-linux-gnu/release/stegcluster
sha256sum "$binary" "$other"
cmp "$binary" "$other"
echo "the binaries are identical"
