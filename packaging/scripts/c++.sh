#!/bin/sh
# Compiles RocksDB in groups of source files.
#
# Cargo runs this script as its C++ compiler (.cargo/config.toml). RocksDB has 343 source files that
# include the same headers: compiled one by one they take four times as long. So the first file of
# a group stands for the whole group, and the others become empty objects. Development builds share
# their objects through ~/.cache/stegcluster/rocksdb. Release builds never use that cache.
# Everything that is not part of RocksDB goes to the compiler as it is: $CXX, or c++.
set -eu

# A development build is one group, which needs 1.8 GB of memory. An optimised build needs more
# memory and time for each file, so it has smaller groups.
group_files=150
[ "${PROFILE:-}" != debug ] || group_files=1000
# Parts of RocksDB that the binary never calls. The linker reports it if one is needed after all.
UNUSED='^(util/build_version|tools/|test_util/transaction|utilities/(agg_merge|backup|blob_db|cache_dump|'\
'checkpoint|copy_engine|env_mirror|fault_injection|option_change|persistent_cache|secondary_index|'\
'simulator_cache|sorted_run|transactions/(lock|optimistic|pessimistic|transaction|write)))'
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

# If the source file is the first of its group: one #include line for each file of the group.
# Otherwise empty.
group=$(grep -Ev "$UNUSED" rocksdb_lib_sources.txt | awk -v file="${source#rocksdb/}" -v size=$group_files '
  (NR - 1) % size == 0 { wanted = $1 == file }
  wanted { printf "#include \"rocksdb/%s\"\n", $1 }')
[ -n "$group" ] || exec $compiler -x assembler -c /dev/null -o "$object"

# clang++ uses the library of the newest GCC. That library is missing if only its gcc is installed.
is_clang_usable() { echo '#include <cstdint>' | clang++ -x c++ -fsyntax-only - 2>/dev/null; }

# clang takes half the time that gcc takes.
case " $* " in
  # No fuzz target calls RocksDB. The sanitizer's flags are for $compiler, and clang may reject
  # them.
  *" -fsanitize=address "*) set -- "$@" -fno-sanitize=address -O0 -g0 ;;
  *" -O0 "* | *" -O1 "*) if [ -z "${CXX:-}" ] && is_clang_usable; then compiler=clang++; fi ;;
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

# Cargo sets PROFILE for build scripts.
if [ "${PROFILE:-}" != debug ]; then
  echo "$group" | $compiler "$@" -x c++ -c - -o "$object"
  exit
fi

# Looking for warnings takes time, and cargo does not show them.
set -- "$@" -w
key=$({ $compiler --version; basename "$PWD"; echo "$@" "$group"; } | sha256sum | cut -c 1-40)
# Without a home directory there is no cache. In /tmp, any user could put an object into it.
dir=${XDG_CACHE_HOME:-${HOME:-/dev/null}/.cache}/stegcluster/rocksdb
cached=$dir/$key.o
if [ -s "$cached" ] && cp "$cached" "$object" 2>/dev/null; then exit; fi
echo "$group" | $compiler "$@" -x c++ -c - -o "$object"

# The cache only saves time. So the build goes on if the cache is full, or cannot be written.
{ mkdir -p "$dir" && cp "$object" "$cached.$$" && mv "$cached.$$" "$cached"; } 2>/dev/null \
  || rm -f "$cached.$$" 2>/dev/null || true
