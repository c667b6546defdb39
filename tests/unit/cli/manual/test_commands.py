"""`--help` has every command in a group, a meaning for every argument, and examples that the parser accepts."""

from __future__ import annotations

import re

import pytest

from raftmesh.cli import COMMANDS, build_parser, main
from raftmesh.cli.manual.commands import describe
from raftmesh.cli.manual.examples import examples_of
from tests.support.cli.documented import fault

NAMES = [name for name, _ in COMMANDS]


def help_of(capsys: pytest.CaptureFixture[str], *command: str) -> str:
    with pytest.raises(SystemExit):
        main([*command, "--help"])
    return capsys.readouterr().out


def test_every_command_is_in_one_group(capsys: pytest.CaptureFixture[str]) -> None:
    groups, examples = help_of(capsys).split("\nExamples:\n")
    listed = re.findall(r"^  (\w\S*) ", groups, re.MULTILINE)
    assert sorted(listed) == sorted(NAMES), "see GROUPS in raftmesh/cli/manual/commands.py"
    assert "\nHistory:\n  history " in groups and "\n  raftmesh doctor\n" in examples


@pytest.mark.parametrize("name", NAMES)
def test_a_command_shows_examples_that_are_understood(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    examples, text = examples_of(f"raftmesh {name}"), help_of(capsys, name)
    assert examples, "add one to raftmesh/cli/manual/examples.py"
    for line, comment in examples:
        assert f"  # {comment}\n  {line}\n" in text
        assert fault(line, capsys) == "", line


def test_a_subcommand_shows_only_its_own_examples(capsys: pytest.CaptureFixture[str]) -> None:
    text = help_of(capsys, "cert", "ca")
    assert "raftmesh cert ca --dir tls" in text and "cert node" not in text


def test_every_argument_has_help() -> None:
    commands = describe(build_parser()).walk()
    assert [(each.name, written) for each in commands for written, text in each.arguments if not text] == []
