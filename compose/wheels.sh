#!/usr/bin/env bash
# Build all wheels that the image installs: ours, and those that requirements/run.txt locks, verified by hash. This
# machine must have the same version of Python as the image. Not needed if the build of the image can use a package
# index. The wheels of dependencies are kept until requirements/run.txt changes.
set -euo pipefail
cd "$(dirname "$0")/.."
wheels=compose/wheels
pip() { "${PYTHON:-python3}" -m pip "$@" --quiet --disable-pip-version-check --no-deps; }

temporary=$(mktemp -d)
trap 'rm -rf "$temporary"' EXIT
PIP_ROOT_USER_ACTION=ignore pip install --target "$temporary/tools" --require-hashes --requirement requirements/build.txt
export PYTHONPATH=$temporary/tools

rm -f "$wheels"/*.whl
scripts/wheel.sh "$wheels"
if [[ ! -e $wheels/.made || requirements/run.txt -nt $wheels/.made ]]; then
    rm -f "$wheels"/dependencies/*.whl
    pip wheel --no-build-isolation --wheel-dir "$wheels/dependencies" --require-hashes --requirement requirements/run.txt
    touch "$wheels/.made"
fi
