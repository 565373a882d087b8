#!/bin/sh
# Copies the binary, the man pages and the shell completions to a prefix. Uses sudo if it must.
#
#   packaging/scripts/install.sh BINARY PREFIX
set -eu

[ $# = 2 ] || { echo "usage: packaging/scripts/install.sh BINARY PREFIX" >&2; exit 2; }
binary=$1
prefix=$2
root=$(cd "$(dirname "$0")/../.." && pwd)

sudo=""
if ! { mkdir -p "$prefix/bin" 2>/dev/null && [ -w "$prefix/bin" ]; }; then
  command -v sudo >/dev/null || {
    echo "cannot write to $prefix/bin; choose another prefix: make install PREFIX=\$HOME/.local" >&2
    exit 1
  }
  sudo=sudo
fi

# Takes a mode, a file and its path under the prefix.
copy() {
  $sudo mkdir -p "$(dirname "$prefix/$3")"
  $sudo install -m "$1" "$2" "$prefix/$3"
}

copy 755 "$binary" bin/stegcluster
for page in "$root"/man/*.1; do copy 644 "$page" "share/man/man1/${page##*/}"; done
copy 644 "$root/completions/stegcluster.bash" share/bash-completion/completions/stegcluster
copy 644 "$root/completions/_stegcluster" share/zsh/site-functions/_stegcluster
copy 644 "$root/completions/stegcluster.fish" share/fish/vendor_completions.d/stegcluster.fish

echo "installed $prefix/bin/stegcluster"
found=$(command -v stegcluster || true)
if [ -z "$found" ]; then
  echo "it is not on your PATH; run: export PATH=\"$prefix/bin:\$PATH\""
elif ! cmp -s "$found" "$binary"; then
  echo "your PATH finds $found first; remove that file, or run: export PATH=\"$prefix/bin:\$PATH\""
fi
