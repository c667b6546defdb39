#!/usr/bin/env bash
# `make test-overlay`: follow docs/start/compose.md on real Docker. The arguments are passed to pytest.
# If the system has no suitable Compose, one is installed from conda-forge into COMPOSE_TOOLS, for these tests only.
set -euo pipefail
cd "$(dirname "$0")/.."
python=${PYTHON:-.venv/bin/python}
tools=${COMPOSE_TOOLS:-$PWD/.venv-compose}

fail() { echo "this machine does not support the test: $*" >&2; exit 2; }

source compose/daemon.sh
trap end_daemon EXIT
start_daemon

if ! "$python" -c 'from raftmesh.compose.project import require_compose; require_compose()' 2>/dev/null; then
    [[ -x $tools/bin/docker-compose ]] \
        || micromamba create --quiet --yes --prefix "$tools" --channel conda-forge 'docker-compose>=2.29,<3' \
        || fail "install Docker Compose 2.29 or newer, or micromamba"
    mkdir -p "$tools/docker/cli-plugins"
    ln -sf ../../bin/docker-compose "$tools/docker/cli-plugins/"
    # Docker finds its plugins in its configuration folder. Ours lacks the user's contexts, so the engine is named.
    DOCKER_HOST=${DOCKER_HOST:-$(docker context inspect --format '{{.Endpoints.docker.Host}}')}
    export DOCKER_HOST DOCKER_CONFIG=$tools/docker
fi

compose/base.sh || fail "the base image cannot be created"
# pytest exits with 2 if a module cannot be imported, which must not count as an unsupported machine.
"$python" -m pytest -rs -m compose tests/e2e/howto/test_compose*.py "$@" || exit 1
