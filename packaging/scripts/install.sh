#!/bin/sh
# Copies the binary, the man pages and the shell completions to a prefix, or removes them from it.
# Uses sudo if it must.
#
#   packaging/scripts/install.sh BINARY PREFIX
#   packaging/scripts/install.sh --remove PREFIX
set -eu

[ $# = 2 ] || { echo "usage: packaging/scripts/install.sh BINARY|--remove PREFIX" >&2; exit 2; }
binary=$1
prefix=$2
root=$(cd "$(dirname "$0")/../.." && pwd)

sudo=""

# Uses sudo from now on, unless this user may write to the directory $1.
need_access_to() {
  [ ! -w "$1" ] || return 0
  command -v sudo >/dev/null || {
    echo "cannot write to $1; run this as root, or choose another prefix, such as PREFIX=\$HOME/.local" >&2
    exit 1
  }
  sudo=sudo
}

# Calls the function $1 with the mode of each file, its source, and its path under the prefix.
for_each_file() {
  "$1" 755 "$binary" bin/stegcluster
  for page in "$root"/man/*.1; do "$1" 644 "$page" "share/man/man1/${page##*/}"; done
  "$1" 644 "$root/completions/stegcluster.bash" share/bash-completion/completions/stegcluster
  "$1" 644 "$root/completions/_stegcluster" share/zsh/site-functions/_stegcluster
  "$1" 644 "$root/completions/stegcluster.fish" share/fish/vendor_completions.d/stegcluster.fish
}

copy() {
  $sudo mkdir -p "$(dirname "$prefix/$3")"
  $sudo install -m "$1" "$2" "$prefix/$3"
}

removed=0
remove() {
  [ -e "$prefix/$3" ] || return 0
  need_access_to "$(dirname "$prefix/$3")"
  $sudo rm "$prefix/$3"
  removed=$((removed + 1))
}

if [ "$binary" = --remove ]; then
  for_each_file remove
  if [ $removed = 0 ]; then
    echo "stegcluster is not installed in $prefix. If you gave 'make install' a PREFIX, give the same one here." >&2
    exit 1
  fi
  echo "removed $removed files from $prefix. The records and keys of your nodes are still there."
  exit
fi

mkdir -p "$prefix/bin" 2>/dev/null || true
need_access_to "$prefix/bin"
for_each_file copy

echo "installed $prefix/bin/stegcluster"
found=$(command -v stegcluster || true)
if [ -z "$found" ]; then
  echo "it is not on your PATH; run: export PATH=\"$prefix/bin:\$PATH\""
elif ! cmp -s "$found" "$binary"; then
  echo "your PATH finds $found first; remove that file, or run: export PATH=\"$prefix/bin:\$PATH\""
fi
