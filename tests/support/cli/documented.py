"""Documents and rigs that the tests of documented share with others."""

from __future__ import annotations

import re
import shlex

import pytest

from raftmesh.cli import COMMANDS, build_parser
from raftmesh.cli.kuma.arguments import translate

_ENDS = re.compile(r"\s(?:\||>>?|<|&&|\|\|)\s.*|;.*|\s(?:#|<<).*")


def arguments(command: str) -> list[str]:
    """What the shell would give to `raftmesh`, brackets taken away."""
    return shlex.split(_ENDS.sub("", command).replace("[", " ").replace("]", " "))[1:]


def fault(command: str, capsys: pytest.CaptureFixture[str]) -> str:
    """What the parser has against a command line, "" for nothing."""
    given = translate(arguments(command), {}).arguments
    if not given or given[0] not in {name for name, _ in COMMANDS}:
        return f"unknown command {given[:1]}"
    try:
        _, left = build_parser(given[0]).parse_known_args(given)
    except SystemExit as ended:
        return "" if ended.code == 0 else capsys.readouterr().err.splitlines()[0]
    left = [each for each in left if each != "…"]
    return f"unknown: {left}" if left else ""
