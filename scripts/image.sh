#!/usr/bin/env bash
# Build the container image as a compressed archive for `docker load`: scripts/image.sh VERSION FILE
# RAFTMESH_BASE names another base image, which Docker must have. See docs/development/releasing.md.
set -euo pipefail
version=$1
file=$(realpath "$2")
cd "$(dirname "$0")/.."
epoch=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
work=$(mktemp -d)
# Without root, only Buildah can delete the files of its images.
trap 'buildah rmi --all --force >/dev/null; rm -rf "$work"' EXIT

# Buildah can set the times of all files and layers, which Debian's Docker cannot.
buildah() { command buildah --root "$work/images" --runroot "$work/run" --storage-driver vfs "$@"; }

arguments=(--build-arg SOURCE_DATE_EPOCH="$epoch")
if [[ -n ${RAFTMESH_BASE:-} ]]; then
    docker save --output "$work/base.tar" "$RAFTMESH_BASE"
    base=$(buildah pull --quiet "docker-archive:$work/base.tar")
    arguments+=(--build-arg BASE="$base")
fi
# Docker's format would record the random ID of the build container.
buildah build --quiet --isolation chroot --format oci --timestamp "$epoch" "${arguments[@]}" \
    --label "org.opencontainers.image.version=$version" --iidfile "$work/id" . >/dev/null
buildah push --quiet "$(<"$work/id")" "docker-archive:$work/image.tar:raftmesh:$version"
gzip --no-name <"$work/image.tar" >"$file"
