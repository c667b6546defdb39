# Looks for advisories about the locked libraries, Envoy, and the Python of the host packages.
name: Advisories

on:
  schedule:
    - cron: "47 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  scan:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: |
          python -m venv "$RUNNER_TEMP/tools"
          "$RUNNER_TEMP/tools/bin/pip" install --require-hashes --no-deps -r requirements/release.txt
      - run: |
          "$RUNNER_TEMP/tools/bin/cyclonedx-py" requirements requirements/run.txt --output-file lock.json
          python scripts/bill_of_materials.py packages <lock.json >packages.cdx.json
      - uses: anchore/scan-action@v6
        with:
          sbom: packages.cdx.json
          severity-cutoff: medium
          output-format: table
