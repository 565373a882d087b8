#!/bin/sh
# Publishes the files of `make package` on GitHub. The release workflow runs this.
#
#   packaging/scripts/publish.sh DIR TAG
#
# TAG must be pushed already. gh takes the repository from the clone's remote, and a token from
# GH_TOKEN.
set -eu

fail() { echo "publish: $*" >&2; exit 1; }

[ $# = 2 ] || { echo "usage: packaging/scripts/publish.sh DIR TAG" >&2; exit 2; }
dir=$1
tag=$2
version=${tag#v}

for file in "$version-x86_64-linux" "$version-aarch64-linux" "reader-$version.html"; do
  [ -f "$dir/stegcluster-$file" ] || fail "$dir lacks stegcluster-$file; run: make package ARCHS='x86_64 aarch64'"
done
(cd "$dir" && sha256sum --check --quiet SHA256SUMS) || fail "a file in $dir has changed; run make package again"

# The changelog's relative links would not work on the release's page.
repository=$(gh repo view --json url --jq .url)
notes="The [changelog]($repository/blob/$tag/CHANGELOG.md) says what is new, and what breaks."
gh release create "$tag" --verify-tag --title "stegcluster $version" --notes "$notes" "$dir"/*
