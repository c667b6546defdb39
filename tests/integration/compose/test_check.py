"""The user's check of `raftmesh compose test`, as a real process."""

from __future__ import annotations

import pytest

from raftmesh.compose.errors import ComposeError
from raftmesh.compose.scenarios import Check


async def test_outcomes() -> None:
    assert await Check(["echo", "fine"], 60).run() == ""
    assert await Check(["sh", "-c", "echo broken >&2; exit 3"], 60).run() == "exit status 3: broken"
    assert "--check-timeout" in await Check(["sleep", "600"], 0.01).run()
    with pytest.raises(ComposeError, match="for a shell command"):
        await Check(["echo a | cat"], 60).run()
