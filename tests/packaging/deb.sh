#!/usr/bin/env bash
# Boots Debian with systemd in a container, and runs deb-steps.sh there. `make release` runs this as
# root.
#
#   tests/packaging/deb.sh DEBIAN OLD.deb NEW.deb
#
# DEBIAN is a directory from debootstrap. The container gets a copy of it.
set -euo pipefail

[ $# = 3 ] || { echo "usage: tests/packaging/deb.sh DEBIAN OLD.deb NEW.deb" >&2; exit 2; }
root=$(cd "$(dirname "$0")/../.." && pwd)
. "$root/tests/packaging/podman.sh"
. "$root/tests/packaging/checks.sh"

cp -a "$1" "$work/debian"
files=$work/debian/test
mkdir "$files"
cp "$2" "$files/old.deb"
cp "$3" "$files/new.deb"
cp "$root"/tests/packaging/{checks,deb-steps}.sh "$root/tests/cluster/testdata/photo.heic" "$root/docs/operate.md" "$files"

# The unit's hardening needs SYS_ADMIN, and the test reads the nodes' /proc with SYS_PTRACE. The
# container has no seccomp filter, so any filter of a node comes from its unit. With --privileged,
# this systemd would change the host's devices and kernel settings.
podman run --detach --name debian --systemd always --network none --cap-add SYS_ADMIN,SYS_PTRACE \
  --security-opt seccomp=unconfined --security-opt apparmor=unconfined \
  --rootfs "$work/debian" /sbin/init >/dev/null
await "systemd has booted" podman exec debian systemctl is-active multi-user.target
podman exec --workdir /test debian ./deb-steps.sh
