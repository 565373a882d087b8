#!/bin/sh
# Compiles RocksDB in groups of source files.
#
# Cargo runs this script as its C++ compiler (.cargo/config.toml). RocksDB has 343 source files that
# include the same headers: compiled one by one they take four times as long. So the first file of
# a group stands for the whole group, and the others become empty objects. Development builds share
# their objects through ~/.cache/stegcluster/rocksdb. Release builds never use that cache.
# Everything that is not part of RocksDB goes to the compiler as it is: $CXX, or c++.
set -eu

GROUP_FILES=86
compiler=${CXX:-c++}

source="" object="" previous=""
for argument in "$@"; do
  case $previous in
    -o) object=$argument ;;
    -c) source=$argument ;;
  esac
  previous=$argument
done
case $source in
  rocksdb/*) [ -f rocksdb_lib_sources.txt ] || exec $compiler "$@" ;;
  *) exec $compiler "$@" ;;
esac

# clang compiles a development build in half the time that gcc takes.
case " $* " in
  *" -O0 "*) [ -n "${CXX:-}" ] || ! command -v clang++ >/dev/null || compiler=clang++ ;;
esac

# Keep only the flags. `-static` changes nothing before the binary is linked.
count=$#
while [ "$count" -gt 0 ]; do
  case $1 in
    -o | -c) shift; count=$((count - 1)) ;;
    -static) ;;
    *) set -- "$@" "$1" ;;
  esac
  shift
  count=$((count - 1))
done

# If the source file is the first of its group: one #include line for each file of the group.
# Otherwise empty.
group=$(grep -vxF util/build_version.cc rocksdb_lib_sources.txt | awk -v file="${source#rocksdb/}" -v size=$GROUP_FILES '
  (NR - 1) % size == 0 { wanted = $1 == file }
  wanted { printf "#include \"rocksdb/%s\"\n", $1 }')

# Cargo sets PROFILE for build scripts.
if [ "${PROFILE:-}" != debug ]; then
  echo "$group" | $compiler "$@" -x c++ -c - -o "$object"
  exit
fi

key=$({ $compiler --version; basename "$PWD"; echo "$@" "$group"; } | sha256sum | cut -c 1-40)
dir=${XDG_CACHE_HOME:-${HOME:-/tmp}/.cache}/stegcluster/rocksdb
cached=$dir/$key.o
if [ ! -s "$cached" ]; then
  mkdir -p "$dir"
  echo "$group" | $compiler "$@" -x c++ -c - -o "$cached.$$"
  mv "$cached.$$" "$cached"
fi
cp "$cached" "$object"
