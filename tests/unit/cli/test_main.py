"""`raftmesh` itself: what it says of itself, and of its commands."""

from __future__ import annotations

import pytest

from raftmesh.cli import main
from raftmesh_api.version import version


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "shown"),
    [
        ([], "Usage: raftmesh [OPTIONS] COMMAND"),
        (["help"], "Usage: raftmesh [OPTIONS] COMMAND"),
        (["help", "get"], "Usage: raftmesh get"),
        (["--version"], f"raftmesh {version()}"),
    ],
)
def test_who_asks_is_told(arguments: list[str], shown: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(arguments) == 0
    assert capsys.readouterr().out.startswith(shown)


def test_help_of_what_is_no_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["help", "gett"]) == 2
    assert "did you mean get?" in capsys.readouterr().err
