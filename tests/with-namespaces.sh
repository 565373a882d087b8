#!/bin/sh
# Runs a command so that it may create network namespaces, also without root.
#
#   tests/with-namespaces.sh COMMAND...
#
# An ordinary user becomes root of a user namespace, which has no network but loopback. Where the system
# forbids that, the script says so and skips the command. If the variable CI is set, it fails instead.
set -eu

PATH=$PATH:/usr/sbin:/sbin
# `ip netns` keeps its namespaces in /run.
prepare='mount -t tmpfs none /run && ip link set lo up && exec "$@"'
in_user_namespace() { unshare --map-root-user --mount --net sh -c "$prepare" sh "$@"; }

if [ "$(id -u)" = 0 ]; then
  exec "$@"
elif in_user_namespace true; then
  in_user_namespace "$@"
else
  echo "SKIPPED: the tests with several machines need Linux, and root or user namespaces." >&2
  echo "On Ubuntu, this allows them until the next boot: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0" >&2
  [ -z "${CI:-}" ]
fi
