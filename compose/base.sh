#!/usr/bin/env bash
# Create a base image from Debian's packages, for machines that cannot pull images: compose/base.sh [IMAGE]
set -euo pipefail
image=${1:-raftmesh-base:bookworm}
if docker image inspect "$image" >/dev/null 2>&1; then
    exit 0
fi
[[ $EUID == 0 ]] || { echo "debootstrap needs root" >&2; exit 2; }
command -v debootstrap >/dev/null || { echo "debootstrap is missing: install it (Debian, Ubuntu)" >&2; exit 2; }
root=$(mktemp -d)
log=$(mktemp)
trap 'umount "$root" 2>/dev/null || true; rm -rf "$root" "$log"' EXIT
# Use memory instead of the disk if there is enough, because dpkg syncs each file that it writes.
if (($(awk '/MemAvailable/ {print $2}' /proc/meminfo) > 3000000)); then
    mount -t tmpfs -o size=1g,mode=755 tmpfs "$root" 2>/dev/null || true
fi
echo "creating $image with debootstrap"
# The image also serves as a bare machine, with systemd and SSH, for tests/e2e/howto.
packages=python3,python3-venv,ca-certificates,systemd-sysv,iproute2,iptables,openssh-server,procps
debootstrap --variant=minbase --include=$packages bookworm "$root/rootfs" >"$log" 2>&1 \
    || { tail -20 "$log" >&2; exit 1; }
rm -rf "$root"/rootfs/var/cache/apt/archives/*.deb "$root"/rootfs/var/lib/apt/lists/*
# Images are built on this one and passed on, so it must hold no key, and nothing of the machine that made it.
rm "$root"/rootfs/etc/ssh/ssh_host_* "$root"/rootfs/var/log/*.log
truncate --size 0 "$root"/rootfs/etc/{hostname,machine-id,resolv.conf}
mkdir "$root/rootfs/etc/systemd/system/ssh.service.d"
printf '[Service]\nExecStartPre=\nExecStartPre=/usr/bin/ssh-keygen -A\n' >"$root/rootfs/etc/systemd/system/ssh.service.d/keys.conf"
tar -C "$root/rootfs" -c . | docker import - "$image" >/dev/null
