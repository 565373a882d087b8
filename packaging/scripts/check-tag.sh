#!/bin/sh
# Checks that this commit is ready to be released under a tag. Run it in the repository.
#
#   packaging/scripts/check-tag.sh TAG
set -eu

fail() { echo "$*" >&2; exit 1; }

version=$(sed -n 's/^version *= *"\(.*\)"/\1/p' Cargo.toml | head -n 1)
[ "${1:-}" = "v$version" ] || fail "the tag is '${1:-}', but Cargo.toml has the version $version; use v$version"
grep -q "^## \[$version\] - [0-9]" CHANGELOG.md || fail "CHANGELOG.md has no date for $version"
echo "$1 agrees with Cargo.toml and the changelog"
