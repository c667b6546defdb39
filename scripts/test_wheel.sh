#!/usr/bin/env bash
# Test a wheel as a user gets it, outside the checkout: scripts/test_wheel.sh WHEEL [OPTION OF THE DEMO...]
#
# Instead of a wheel, it takes a Git URL such as git+file:///PATH, from which pip builds one.
# It is installed with the locked dependencies into a fresh environment of PYTHON, which imports every module and runs
# the demo. The installation has no compiler, and no cache of compiled wheels.
set -euo pipefail
cd "$(dirname "$0")/.."
wheel=$1 requirements=$PWD/requirements/run.txt
[[ $wheel = git+* ]] || wheel=$(realpath "$wheel")
shift
python=$("${PYTHON:-.venv/bin/python}" -c 'import sys; print(sys.executable)')
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

venv=$work/venv
"$python" -m venv "$venv"
if [[ $wheel = git+* ]]; then
    "$venv/bin/pip" wheel --quiet --disable-pip-version-check --no-deps "$wheel"
    wheel=$(realpath raftmesh-*.whl)
fi
CC=false CXX=false "$venv/bin/pip" install --no-cache-dir --quiet --disable-pip-version-check --no-compile --require-hashes --no-deps -r "$requirements"
"$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile --no-index "$wheel"
"$venv/bin/python" -P - <<'END'
import importlib, importlib.metadata
modules = [file for file in importlib.metadata.files("raftmesh") if file.suffix == ".py" and file.stem != "__main__"]
assert {file.parts[0] for file in modules} == {"cp", "dp", "kds", "kube", "mesh", "observe", "raftmesh", "raftmesh_api", "raftmesh_base", "raftstore", "xds"}
for file in modules:
    importlib.import_module(".".join(file.with_suffix("").parts).removesuffix(".__init__"))
END
"$venv/bin/raftmesh" docs howto/allow-only >/dev/null
"$venv/bin/raftmesh" install control-plane >/dev/null
"$venv/bin/raftmesh" up --script "$@"
echo "the wheel works on $("$python" --version)"
