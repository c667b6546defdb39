#!/usr/bin/env bash
# Build the files of a release in dist/, for scripts/release.sh and the release workflow: scripts/artifacts.sh TOOLS
# TOOLS is a virtual environment with requirements/release.txt. See docs/development/releasing.md.
set -euo pipefail
tools=$(realpath "$1")
cd "$(dirname "$0")/.."
python=${VENV:-.venv}/bin/python
helm=${HELM:-helm}
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml)
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

rm -rf dist
mkdir dist
PYTHON=$python compose/wheels.sh
cp compose/wheels/raftmesh-*.whl dist
cp requirements/run.txt "dist/raftmesh-$version-requirements.txt"

PYTHON=$python scripts/package/tree.sh dist/*.whl "$work/tree"
scripts/package/pack.sh "$work/tree" dist

scripts/image.sh "$version" "dist/raftmesh-$version-image.tar.gz"
docker load --quiet --input "dist/raftmesh-$version-image.tar.gz"
docker run --rm "raftmesh:$version" version | grep --fixed-strings "$version"
if docker run --rm --user 0 --entrypoint grep "raftmesh:$version" -rl -e "PRIVATE KEY-----" /etc /root; then
    echo "RAFTMESH_BASE: the image has these private keys; delete the base image, and create it without them" >&2
    exit 2
fi

"$helm" lint --quiet --strict deploy/raftmesh
# Helm ignores SOURCE_DATE_EPOCH, and stores the times of the files.
cp -r deploy/raftmesh "$work/chart"
find "$work/chart" -exec touch --date "@$SOURCE_DATE_EPOCH" {} +
"$helm" package "$work/chart" --destination dist >/dev/null

make --silent docs
tar -c -C build --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner site |
    gzip --no-name >"dist/raftmesh-$version-site.tar.gz"

"$tools/bin/cyclonedx-py" requirements requirements/run.txt --pyproject pyproject.toml --output-reproducible \
    --output-file "$work/lock.json"
"$python" scripts/bill_of_materials.py wheel <"$work/lock.json" >"dist/raftmesh-$version.cdx.json"
"$work/tree/bin/python3" -I scripts/bill_of_materials.py packages --installed \
    <"$work/lock.json" >"dist/raftmesh-$version-packages.cdx.json"
docker run --rm --interactive --entrypoint python3 "raftmesh:$version" -c "$(<scripts/bill_of_materials.py)" image --installed \
    <"$work/lock.json" >"dist/raftmesh-$version-image.cdx.json"

(cd dist && sha256sum raftmesh* >SHA256SUMS)
