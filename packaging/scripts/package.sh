#!/bin/sh
# Creates the files for download from the static binaries and the reader, which must exist already:
#
#   packaging/scripts/package.sh TARGET_DIR OUT ARCH...
#
# TARGET_DIR is Cargo's, and each ARCH is x86_64 or aarch64. OUT receives the reader, SHA256SUMS,
# and for each ARCH: the binary, a Debian package, an archive with manual, completions and licences,
# and the bill of materials (CycloneDX). The same commit, binaries and tools give the same bytes,
# because every date is that of the commit, or SOURCE_DATE_EPOCH.
set -eu

[ $# -ge 3 ] || { echo "usage: packaging/scripts/package.sh TARGET_DIR OUT ARCH..." >&2; exit 2; }
cd "$(dirname "$0")/../.."
dir=$(cd "$1" && pwd)
out=$2
shift 2
name=stegcluster
version=$(sed -n 's/^version *= *"\(.*\)"/\1/p' Cargo.toml | head -n 1)
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH LC_ALL=C TZ=UTC
umask 022
# cargo-deb looks for the binary in cargo's target directory.
export CARGO_TARGET_DIR="$dir"
reader=$dir/$name-reader.html
[ -f "$reader" ] || { echo "$reader is missing: make reader" >&2; exit 1; }

rm -rf "$out"
mkdir -p "$out"
out=$(cd "$out" && pwd)

# Writes the files for one processor: package ARCH.
package() (
  arch=$1
  target=$arch-unknown-linux-gnu
  built=$dir/$target/release
  [ -x "$built/$name" ] || { echo "$built/$name is missing: make static ARCH=$arch" >&2; exit 1; }
  for own_dir in "$PWD" "$dir" "${CARGO_HOME:-$HOME/.cargo}"; do
    if grep -qF "$own_dir/" "$built/$name"; then echo "$built/$name names $own_dir" >&2; exit 1; fi
  done
  case $arch in
    x86_64) debian_arch=amd64 ;;
    aarch64) debian_arch=arm64 ;;
  esac

  packaging/scripts/notices.py "$target" >"$built/THIRD-PARTY"
  cargo deb --quiet --locked --no-build --no-strip --target "$target" \
    --output "$out/${name}_$version-1_$debian_arch.deb"

  # cargo writes a file next to the Cargo.toml of each member of the workspace; the top one
  # describes the binary. It contains the path of this directory, which sed removes. The result has
  # another name, so that the trap spares it if OUT is inside this directory.
  sbom=unfinished.cdx
  root=$(pwd)
  trap 'rm -f "$sbom.json" ./*/"$sbom.json" ./*/*/"$sbom.json"' EXIT
  cargo cyclonedx --quiet --format json --spec-version 1.5 --target "$target" --no-build-deps \
    --override-filename "$sbom"
  sed "s|path+file://$root|path+file:///$name|g" "$sbom.json" >"$out/$name-$version-$arch.cdx.json"

  # The archive can be unpacked anywhere, so its directory has a name with the version.
  archive=$name-$version-$arch-linux
  tree=$built/$archive
  rm -rf "$tree"
  mkdir -p "$tree/docs"
  cp "$built/$name" "$built/THIRD-PARTY" README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE "$tree"
  cp packaging/systemd/cluster.yaml "$reader" "$tree"
  cp -R man completions "$tree"
  cp docs/*.* "$tree/docs"
  mkdir "$tree/systemd"
  cp packaging/systemd/stegcluster* "$tree/systemd"
  tar --create --directory "$built" --sort=name --mtime="@$SOURCE_DATE_EPOCH" \
    --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX --format=gnu "$archive" \
    | gzip -9 -n >"$out/$archive.tar.gz"
  rm -rf "$tree"

  cp "$built/$name" "$out/$name-$version-$arch-linux"
)

for arch in "$@"; do package "$arch"; done
cp "$reader" "$out/$name-reader-$version.html"
cd "$out"
sha256sum -- * >../SHA256SUMS.new
mv ../SHA256SUMS.new SHA256SUMS
# SIGNING_KEY is the name of a gpg key. Users check the signature with its public key.
if [ -n "${SIGNING_KEY:-}" ]; then
  gpg --batch --yes --local-user "$SIGNING_KEY" --armor --detach-sign SHA256SUMS
fi
ls -l
