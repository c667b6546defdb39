#!/usr/bin/env bash
# Lock the versions that `make` and the images install, from the ranges in pyproject.toml, in requirements/:
# scripts/lock.sh [--upgrade]. Without --upgrade, a version only changes if its range excludes it.
#
#   run.txt      run-time dependencies                   build.txt   build tools for the wheel
#   develop.txt  the same, with test tools and linters   uv.txt      uv, which installs them
#   release.txt  the tools of `make release`              docs.txt    the tools of `make docs`
#   mutation.txt the tool of `make mutation-testing`, which is installed on top of develop.txt
#
# Each file is valid for all platforms and for the Python of .python-version and newer: it contains conditions as
# markers, and the hashes of all files of a version. pip can read it: `pip install --require-hashes --no-deps -r`.
set -euo pipefail
cd "$(dirname "$0")/.."
venv=${VENV:-.venv}
lock() {  # FILE [OPTION...] SOURCE
    local file=requirements/$1.txt
    shift
    "$venv/bin/uv" pip compile --quiet --universal --python-version "$(<.python-version)" --generate-hashes --no-annotate \
        --no-emit-index-url --no-emit-find-links --custom-compile-command "make lock" --output-file "$file" "$@"
}

lock develop "$@" --extra test pyproject.toml
lock run "$@" --constraints requirements/develop.txt pyproject.toml
"$venv/bin/python" -c 'import tomllib; print(*tomllib.load(open("pyproject.toml", "rb"))["build-system"]["requires"])' |
    lock build "$@" -
extra() {
    "$venv/bin/python" -c 'import sys, tomllib; print(*tomllib.load(open("pyproject.toml", "rb"))["project"]["optional-dependencies"][sys.argv[1]], sep="\n")' "$1"
}
extra docs | lock docs "$@" -
extra release | lock release "$@" -
extra mutation | lock mutation "$@" --constraints requirements/develop.txt -
lock uv "$@" - <<<uv
