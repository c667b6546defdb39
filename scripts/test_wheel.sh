#!/usr/bin/env bash
# Test a wheel as a user gets it, outside the checkout: scripts/test_wheel.sh WHEEL
#
# It is installed with the locked dependencies into a fresh environment of the oldest and of the newest supported Python.
# Both import every module and run one of the demos. A Python that is not on the PATH is installed by micromamba; without
# that it is skipped with a message, unless ALL_PYTHONS is set. That also adds the versions between them.
# ONLY_NEWEST omits the oldest one. The installation has no compiler, and no cache of compiled wheels.
set -euo pipefail
cd "$(dirname "$0")/.."
OLDEST=3.11 BETWEEN="3.12 3.13" NEWEST=3.14
wheel=$(realpath "$1") requirements=$PWD/requirements/run.txt
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

check() {  # VERSION [OPTION OF THE DEMO...]
    local version=$1 python=python$1 venv=$work/venv-$1
    shift
    if ! "$python" -c 'import ensurepip' 2>/dev/null; then
        python=$work/python-$version/bin/python
        if ! micromamba create --yes --quiet --prefix "$work/python-$version" --channel conda-forge "python=$version" >/dev/null; then
            echo "*** the wheel IS NOT TESTED on Python $version: install python$version or micromamba ***"
            [[ -z ${ALL_PYTHONS:-} ]]
            return
        fi
    fi
    "$python" -m venv "$venv"
    CC=false CXX=false "$venv/bin/pip" install --no-cache-dir --quiet --disable-pip-version-check --no-compile --require-hashes --no-deps -r "$requirements"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile --no-index "$wheel"
    "$venv/bin/python" -P - <<'END'
import importlib, importlib.metadata
modules = [file for file in importlib.metadata.files("raftmesh") if file.suffix == ".py" and file.stem != "__main__"]
assert {file.parts[0] for file in modules} == {"cp", "dp", "kds", "kube", "mesh", "observe", "raftmesh", "raftmesh_api", "raftstore", "xds"}
for file in modules:
    importlib.import_module(".".join(file.with_suffix("").parts).removesuffix(".__init__"))
END
    "$venv/bin/raftmesh" docs howto/allow-only >/dev/null
    "$venv/bin/raftmesh" install control-plane >/dev/null
    "$venv/bin/raftmesh" up --script "$@"
    echo "the wheel works on Python $version"
}

[[ -n ${ONLY_NEWEST:-} ]] || check "$OLDEST" --zones 2
for version in ${ALL_PYTHONS:+$BETWEEN}; do
    check "$version"
done
check "$NEWEST"
