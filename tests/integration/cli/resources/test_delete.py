"""A deletion whose check fails."""

from __future__ import annotations

from pathlib import Path

import pytest

from cp.http_errors import Problem
from cp.write.review import Reviewer
from tests.support.cli.resources.apply import timeout, write
from tests.support.cli.running import Cli
from tests.support.cp.worker import Api


@pytest.mark.parametrize("status", [429, 500, 504])
async def test_a_deletion_needs_yes_if_its_check_fails(
    api: Api, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int
) -> None:
    async def fail(*_: object, **__: object) -> None:
        raise Problem(status, "No response", "the check took too long")

    await api.mesh()
    await cli("apply", "-f", write(tmp_path / "a.yaml", timeout("slow")), api=api)
    monkeypatch.setattr(api.worker.services.get(Reviewer), "review_plan", fail)
    refused = await cli("delete", "meshtimeout", "slow", api=api)
    assert (refused.status, "the check took too long" in refused.err) == (6, True)
    assert (await api.get("/meshes/default/meshtimeouts/slow")).status == 200
    assert (await cli("delete", "meshtimeout", "slow", "--yes", api=api)).status == 0
