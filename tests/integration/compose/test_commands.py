"""The user's commands of `raftmesh compose test`, as real processes."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftmesh.compose.errors import ComposeError
from raftmesh.compose.resilience.commands import Command, Shell


def script(text: str, timeout_s: float = 60) -> Command:
    return Command(["sh", "-c", text], timeout_s, "--check-timeout")


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    return Shell(tmp_path / "checks", lambda: None)


async def test_command_result_reports_success_exit_status_or_timeout(shell: Shell) -> None:
    assert (await shell.run(script("echo fine"))).failure == ""
    assert (await shell.run(script("echo broken >&2; exit 3"))).failure == "exit status 3: broken"
    hung = await shell.run(script("sleep 600", 0.01))
    assert hung.has_timed_out and "--check-timeout" in hung.failure
    with pytest.raises(ComposeError, match="for a shell command"):
        await shell.run(Command(["echo a | cat"], 60, ""))


async def test_verify_command_receives_only_the_writes_acknowledged_in_the_current_scenario(
    shell: Shell,
) -> None:
    await shell.run(script("echo earlier"), is_recorded=True)
    shell.begin_scenario()
    for check in ("printf one", "echo refused; false", "echo two; echo noise >&2"):
        await shell.run(script(check), is_recorded=True)
    verification = await shell.run(script('cat "$RAFTMESH_CHECK_OUTPUT"; false'))
    assert verification.failure == "exit status 1: one\ntwo"
