#!/usr/bin/env bash
# Tests the Debian package and the container image for arm64, on an x86-64 machine. `make test-arm64`
# runs this as root. It needs Linux 6.7, in which a user namespace has its own binfmt_misc table.
#
#   tests/packaging/arm64.sh X86_64_BINARY ARM64_PACKAGE MACHINE_DIR
#
# MACHINE_DIR comes from arm64-machine.sh.
set -euo pipefail

[ $# = 3 ] || { echo "usage: tests/packaging/arm64.sh X86_64_BINARY ARM64_PACKAGE MACHINE_DIR" >&2; exit 2; }
root=$(cd "$(dirname "$0")/../.." && pwd)
. "$root/tests/packaging/podman.sh"
. "$root/tests/packaging/checks.sh"

native=$(realpath "$1")
package=$(realpath "$2")
machine=$(realpath "$3")
cd "$work"

step "1/5 Unpack the package, and build the image from its binary"
expect "the package's architecture" "$(dpkg-deb --field "$package" Architecture)" arm64
dpkg-deb --extract "$package" package
install -D package/usr/bin/stegcluster context/target/aarch64-unknown-linux-gnu/release/stegcluster
mkdir context/packaging
cp -R "$root/packaging/docker" context/packaging
podman build --quiet --format docker --platform linux/arm64 --build-arg ARCH=aarch64 --tag arm64 \
  --file context/packaging/docker/Dockerfile context
expect "the image's architecture" "$(podman image inspect --format '{{.Architecture}}' arm64)" arm64
mkdir image
podman export "$(podman create --platform linux/arm64 --pull never arm64)" | tar --extract --directory image
cmp image/stegcluster package/usr/bin/stegcluster || fail "the image has another binary than the package"

unshare --user --map-root-user --mount --pid --fork --kill-child --mount-proc \
  "$root/tests/packaging/arm64-cluster.sh" "$native" "$work/image/stegcluster"

# qemu-user has neither seccomp nor Landlock, and ignores limits on memory. A real kernel has all three.
step "5/5 Boot the image's files under an arm64 kernel, and decode in the sandbox"
cp "$machine/busybox" "$root/tests/cluster/testdata/photo.heic" image
mkdir -p image/{proc,dev}
cat >image/init <<'END'
#!/busybox sh
/busybox mount -t proc none /proc
/busybox mount -t devtmpfs none /dev
/busybox ip link set lo up
/busybox grep -m 1 KernelPageSize /proc/self/smaps
/stegcluster serve --init --data-dir /node >node.log 2>&1 &
until /busybox grep 'node started' node.log; do /busybox sleep 1; done
/busybox cat node.log
echo 'from arm64' >secret
/stegcluster embed secret --cover photo.heic --out stego.png
echo "extracted: $(/stegcluster extract stego.png --out -)"
/busybox poweroff -f
END
chmod +x image/init
(cd image && find . | busybox cpio -o -H newc 2>/dev/null) >initrd
# A Raspberry Pi 5 has this CPU, and pages of 16 KiB.
LD_LIBRARY_PATH=$machine/qemu/usr/lib/x86_64-linux-gnu:$machine/qemu/lib/x86_64-linux-gnu \
  timeout 600 "$machine/qemu/usr/bin/qemu-system-aarch64" \
  -machine virt -cpu cortex-a76 -m 1024 -nographic -nic none -no-reboot \
  -kernel "$machine/vmlinuz" -initrd initrd -append 'quiet panic=-1 cryptomgr.notests' </dev/null | tee boot.log
grep -q 'KernelPageSize: *16 kB' boot.log || fail "the kernel's pages do not have 16 KiB"
grep -q 'node started' boot.log || fail "the node did not start"
! grep 'sandbox of the image decoders lacks' boot.log || fail "the decoder is not confined"
grep -q 'extracted: from arm64' boot.log || fail "the confined decoder did not decode the photo"

step "The arm64 test passed"
