#!/bin/sh
# Runs a command so that it may create network namespaces, if this machine allows that in any way.
#
#   tests/with-namespaces.sh COMMAND...
#
# A user without that privilege becomes root of a user namespace, which has no network but loopback.
# Where the system forbids that too, the command runs as it is. Each test then uses loopback, or is
# skipped.
set -eu

PATH=$PATH:/usr/sbin:/sbin
# `ip netns` keeps its namespaces in /run.
prepare='mount -t tmpfs none /run && ip link set lo up && exec "$@"'
in_user_namespace() { unshare --map-root-user --mount --net sh -c "$prepare" sh "$@"; }

if ! unshare --mount --net true 2>/dev/null && in_user_namespace true 2>/dev/null; then
  in_user_namespace "$@"
else
  exec "$@"
fi
