#!/usr/bin/env bash
# Downloads the parts of a virtual arm64 machine: QEMU, Debian 13's kernel with pages of 16 KiB, and a
# shell. It installs nothing, because Debian's QEMU may conflict with a newer one on this machine.
#
#   tests/packaging/arm64-machine.sh DIR      writes DIR/qemu/, DIR/busybox and DIR/vmlinuz
set -euo pipefail

out=$(realpath -m "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

mkdir -p qemu/partial "$out/qemu"
apt-get -qq -o Dir::Cache::Archives="$work/qemu" -o APT::Sandbox::User=root install --download-only --reinstall \
  --no-install-recommends qemu-system-arm
for package in qemu/*.deb; do dpkg-deb --extract "$package" "$out/qemu"; done

# apt gets package lists of its own, from the mirror of this machine.
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keyring target=Packages] ${mirror:-http://deb.debian.org/debian} trixie main" >sources
mkdir -p lists/partial
options=(-o APT::Architecture=arm64 -o APT::Architectures::=arm64 -o APT::Sandbox::User=root -o Dir::Cache="$work"
  -o Dir::Etc::SourceList="$work/sources" -o Dir::Etc::SourceParts=/nonexistent
  -o Dir::State::Lists="$work/lists" -o Dir::State::status=/dev/null)
apt-get -qq "${options[@]}" update
kernel=$(apt-cache "${options[@]}" pkgnames linux-image- | grep -- '-arm64-16k-unsigned$' | sort -V | tail -n 1)
apt-get -qq "${options[@]}" download "$kernel" busybox-static
for package in *.deb; do
  dpkg-deb --fsys-tarfile "$package" | tar --extract --wildcards --exclude '*.ko*' --exclude './usr/share'
done
install -D usr/bin/busybox "$out/busybox"
cp boot/vmlinuz-* "$out/vmlinuz"
