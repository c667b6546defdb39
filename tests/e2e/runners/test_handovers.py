"""The scenarios of upgrades in place that `make test-outages` leaves out."""

import os
import subprocess

import pytest

from chaos.outages import trial
from chaos.outages.promises import UpgradesFailNoRequest
from raftmesh.demo.processes import python
from tests.support.policies.opa import OPA

NAMES = [
    name
    for name, scenario in trial.declared().items()
    if scenario.promise is UpgradesFailNoRequest and not scenario.is_quick
]


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("name", NAMES)
def test_scenario(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    if reason := trial.unsupported():
        pytest.skip(reason)
    if OPA:
        monkeypatch.setenv("PATH", os.path.dirname(OPA), prepend=os.pathsep)
    result = subprocess.run(python("chaos.outages", name), capture_output=True, text=True, check=False)
    if f"{name}: {trial.SKIPPED}" in result.stdout:
        pytest.skip(result.stdout)
    assert result.returncode == 0, result.stdout + result.stderr
