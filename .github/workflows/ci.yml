name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: make test, Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - run: make test integration PYTHON=python${{ matrix.python }}

  test-all:
    name: .ci/run, as root on Debian
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 90 }}
    container:
      image: debian:12
      # The tests create network namespaces and file systems, and start a Docker daemon.
      options: --privileged --init
    steps:
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends git ca-certificates npm
      - uses: actions/checkout@v4
        with:
          # Upgrade tests run a former commit.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # It installs Python, Kubernetes and OPA.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      # Go and npm build the proxyless gRPC applications. Debian's Go is too old.
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/support/proxyless/go/go.mod
          cache: false
      # Each night continues with the ledger of the night before, until a newer one is committed.
      - if: github.event_name == 'schedule'
        id: ledger
        uses: actions/cache/restore@v4
        with:
          path: tests/ledger.jsonl
          key: ledger-${{ hashFiles('tests/ledger.jsonl') }}-${{ github.run_id }}
          restore-keys: ledger-${{ hashFiles('tests/ledger.jsonl') }}-
      - run: .ci/run ${{ github.event_name == 'schedule' && 'test-long MINUTES=240' || '' }}
        env:
          # Fail, instead of skipping tests, if a program is missing or a stage cannot run.
          STRICT_CI: "yes"
      - if: always() && github.event_name == 'schedule'
        uses: actions/cache/save@v4
        with:
          path: tests/ledger.jsonl
          key: ${{ steps.ledger.outputs.cache-primary-key }}
