#!/usr/bin/env bash
# Runs a command as on a stranger's machine, with everything that has ever broken the demo or a test.
#
#   tests/hostile-machine.sh make demo test HAS_NEXTEST=
#
# The machine is bare (tests/bare-machine.py), allows few open files, and has the unusual settings
# below. Its proxy is dead, so fetch the dependencies first. It reuses the build of this machine.
set -euo pipefail
[ $# != 0 ] || { echo "usage: tests/hostile-machine.sh COMMAND..." >&2; exit 2; }

scratch=$(mktemp -d)
binary=${CARGO_TARGET_DIR:-$(dirname "$0")/../target}/debug/stegcluster
# Later tests run the binary as other users, so it must not keep the umask below.
trap 'rm -rf "$scratch"; [ ! -e "$binary" ] || chmod a+rx "$binary"' EXIT
mkdir -m 555 "$scratch/home"
mkdir "$scratch/temporary files"

dead_proxy=http://127.0.0.1:1
settings=(
  # Nobody can write to the home directory, and Rust is installed elsewhere.
  "CARGO_HOME=${CARGO_HOME:-${HOME:-/root}/.cargo}" "RUSTUP_HOME=${RUSTUP_HOME:-${HOME:-/root}/.rustup}"
  "HOME=$scratch/home" "TMPDIR=$scratch/temporary files"
  {http_proxy,https_proxy,all_proxy,HTTP_PROXY,HTTPS_PROXY,ALL_PROXY}"=$dead_proxy" no_proxy= NO_PROXY=
  TERM=xterm-256color CLICOLOR_FORCE=1 FORCE_COLOR=1 COLUMNS=33 LINES=7
  LANG=tr_TR.UTF-8 LANGUAGE=de "TZ=<+1345>-13:45"
  CDPATH=. RUST_LOG=trace RUST_BACKTRACE=full
  # The user has a real cluster, which no test may touch.
  STEGCLUSTER_SERVERS=192.0.2.1 STEGCLUSTER_CONFIG=/nowhere/cluster.yaml STEGCLUSTER_ID=real
  STEGCLUSTER_TOKEN=the-token-of-a-real-cluster
)

# These would override the settings above.
unset XDG_{CACHE,DATA,STATE}_HOME LC_ALL NO_COLOR
ulimit -n 1024
umask 077
# `script` gives the command a terminal, which is narrow.
command=("$(dirname "$0")/bare-machine.py" env "${settings[@]}" "$@")
SHELL=$BASH script --quiet --return --command "stty cols 33 rows 7; exec ${command[*]@Q}" /dev/null
