#!/usr/bin/env bash
# `make release VERSION=0.3.0`: set the version, write the changelog, build and test everything in dist/, then commit and
# tag. Nothing is published. If a step fails, the checkout is as it was before. See docs/development/releasing.md.
set -euo pipefail
cd "$(dirname "$0")/.."
version=${1:-} venv=${VENV:-.venv}
fail() { echo "make release: $*" >&2; exit 2; }

current=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml)
[[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]] || fail "VERSION: '$version' is not a version; use for example VERSION=0.3.0"
printf '%s\n' "$current" "$version" | sort --version-sort --check=quiet || fail "VERSION: $version is older than $current"
! git rev-parse --quiet --verify "refs/tags/v$version" >/dev/null || fail "VERSION: the tag v$version exists; use a newer version"
# A clone may lack the tags.
! grep --quiet "^$version " scripts/releases.txt || fail "VERSION: $version is already released; use a newer version"
[[ -z $(git status --porcelain) ]] || fail "the checkout has uncommitted changes; commit or stash them"
[[ $EUID == 0 ]] || fail "the journey test needs root, to create network namespaces"
chaos/harness/kubernetes.sh tools /tmp
helm=$(PATH=$KUBE_TOOLS/bin:$PATH command -v helm) || fail "helm is missing; put it on the PATH, or into \$KUBE_TOOLS/bin"
"$venv/bin/python" -m pytest -m 'long or release' --ledger-check ||
    fail "run \`make test-release\` and \`make test-long\` until all have passed, and commit the ledger"

source compose/daemon.sh
tools=$(mktemp -d)
trap 'end_daemon; rm -rf "$tools"; git reset --quiet --hard' EXIT
start_daemon
"$venv/bin/python" -m venv "$tools"
"$tools/bin/pip" install --quiet --disable-pip-version-check --require-hashes --no-deps -r requirements/release.txt

sed -i "s/^version = .*/version = \"$version\"/" pyproject.toml
sed -i "s/^RELEASE = .*/RELEASE = \"$version\"/" raftstore/build.py
sed -i "s/^version: .*/version: $version/; s/^appVersion: .*/appVersion: \"$version\"/" deploy/raftmesh/Chart.yaml
sed -i "s|name: raftmesh, version: $current|name: raftmesh, version: $version|" docs/kubernetes/operations.md
sed -i "s|/opt/raftmesh-$current|/opt/raftmesh-$version|" docs/start/installation.md
sed -i "s/(version ${current%.*})/(version ${version%.*})/" README.md
"$tools/bin/towncrier" build --yes --version "$version"

# The commit gets this time, too, so that a build from the tag has the same timestamps.
released_at=$(date +%s)
SOURCE_DATE_EPOCH=$released_at VENV=$venv HELM=$helm scripts/artifacts.sh "$tools"

PYTHON=$venv/bin/python scripts/test_wheel.sh dist/*.whl --zones 2
PYTHON=$venv/bin/python scripts/test_wheel.sh "git+file://$PWD"
# The journeys mostly wait, so they run beside the tests of the packages.
WHEEL=$(realpath dist/*.whl) "$venv/bin/python" -m pytest tests/e2e/howto/test_{journey,packages}.py -n 3 -rfEsP
"$venv/bin/python" -m tests.support.kubernetes.guides --release dist

GIT_COMMITTER_DATE="@$released_at +0000" git commit --quiet --all --message "Release $version"
git tag --annotate "v$version" --message "raftmesh $version"
# A clone may lack the tags, and tests must find the release in it.
echo "$version $(git rev-parse HEAD)" >>scripts/releases.txt
# From now on, stored schemas are compared with this release.
schemas=tests/fixtures/stored-schemas
git mv "$schemas"/[0-9]*.txt "$schemas/$version.txt"
"$venv/bin/python" -m tests.support.stored_schemas >"$schemas/$version.txt"
sed -i '2,$d' "$schemas/changes.txt"
sed -i '/^#/!d' tests/release-fixes.txt
git commit --quiet --all --message "Record the commit of $version"
echo "raftmesh $version is committed and tagged; publish the files in dist/:"
ls dist
