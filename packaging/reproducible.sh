#!/bin/sh
# Checks that the static binary is reproducible: builds the current commit again, with another
# source folder, target folder and cargo home, and compares the results.
#
#   packaging/reproducible.sh BINARY FOLDER
#
# BINARY comes from `make static`. FOLDER is emptied, and needs about 3 GB. RocksDB is compiled
# again, too.
set -eu

[ $# = 2 ] || { echo "usage: packaging/reproducible.sh BINARY FOLDER" >&2; exit 2; }
cd "$(dirname "$0")/.."
[ -z "$(git status --porcelain --untracked-files=no)" ] || { echo "commit first: the other folder gets what is committed" >&2; exit 2; }
binary=$(cd "$(dirname "$1")" && pwd)/$(basename "$1")
mkdir -p "$2"
folder=$(cd "$2" && pwd)
home=${CARGO_HOME:-$HOME/.cargo}

rm -rf "$folder/elsewhere"
mkdir -p "$folder/elsewhere/cargo"
git clone --quiet . "$folder/elsewhere/source"
# Reuse the downloaded packages, with links if the file system supports them.
cp -al "$home/registry" "$folder/elsewhere/cargo/" 2>/dev/null || cp -R "$home/registry" "$folder/elsewhere/cargo/"
PATH=$PATH:$home/bin CARGO_HOME=$folder/elsewhere/cargo CARGO_TARGET_DIR=$folder/elsewhere/target \
  make --no-print-directory -C "$folder/elsewhere/source" static
other=$folder/elsewhere/target/x86_64-unknown-linux-gnu/release/stegcluster
sha256sum "$binary" "$other"
cmp "$binary" "$other"
echo "the same bytes"
