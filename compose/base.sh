#!/usr/bin/env bash
# Create a base image from Debian's packages, for machines that cannot pull images: compose/base.sh [IMAGE]
# Debian's Python is too old, so `python3` is that of .python-version, from conda-forge.
set -euo pipefail
image=${1:-raftmesh-base:bookworm}
version=$(<"$(dirname "$0")/../.python-version")
if [[ $(docker image inspect --format '{{index .Config.Labels "python"}}' "$image" 2>/dev/null) == "$version" ]]; then
    exit 0
fi
[[ $EUID == 0 ]] || { echo "debootstrap needs root" >&2; exit 2; }
command -v debootstrap >/dev/null || { echo "debootstrap is missing: install it (Debian, Ubuntu)" >&2; exit 2; }
command -v micromamba >/dev/null || { echo "micromamba is missing: put it on the PATH" >&2; exit 2; }
root=$(mktemp -d)
log=$(mktemp)
trap 'umount "$root" 2>/dev/null || true; rm -rf "$root" "$log"' EXIT
# Use memory instead of the disk if there is enough, because dpkg syncs each file that it writes.
if (($(awk '/MemAvailable/ {print $2}' /proc/meminfo) > 3000000)); then
    mount -t tmpfs -o size=2g,mode=755 tmpfs "$root" 2>/dev/null || true
fi
echo "creating $image with debootstrap"
# The image also serves as a bare machine, with systemd and SSH, for tests/e2e/howto.
packages=python3,ca-certificates,systemd-sysv,iproute2,iptables,openssh-server,procps
debootstrap --variant=minbase --include=$packages bookworm "$root/rootfs" >"$log" 2>&1 \
    || { tail -20 "$log" >&2; exit 1; }
rm -rf "$root"/rootfs/var/cache/apt/archives/*.deb "$root"/rootfs/var/lib/apt/lists/*
# Not in /usr/local, where its libraries would replace those of Debian.
python=/opt/python
micromamba create --quiet --yes --prefix "$root/rootfs$python" --relocate-prefix $python --always-copy \
    --override-channels --channel conda-forge "python=$version"
rm -r "$root/rootfs$python"/{conda-meta,include}
ln -s $python/bin/{python3,"python$version"} "$root/rootfs/usr/local/bin"
ln -sf /etc/ssl/certs/ca-certificates.crt "$root/rootfs$python/ssl/cert.pem"
# Images are built on this one and passed on, so it must hold no key, and nothing of the machine that made it.
rm "$root"/rootfs/etc/ssh/ssh_host_* "$root"/rootfs/var/log/*.log
truncate --size 0 "$root"/rootfs/etc/{hostname,machine-id,resolv.conf}
mkdir "$root/rootfs/etc/systemd/system/ssh.service.d"
printf '[Service]\nExecStartPre=\nExecStartPre=/usr/bin/ssh-keygen -A\n' >"$root/rootfs/etc/systemd/system/ssh.service.d/keys.conf"
tar -C "$root/rootfs" -c . | docker import --change "LABEL python=$version" - "$image" >/dev/null
