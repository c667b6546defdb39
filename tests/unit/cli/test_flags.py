"""No flag of any command is accepted and then ignored: the code that this command runs reads it from its arguments."""

from __future__ import annotations

import argparse
import dis
import importlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import pairwise
from types import CodeType, FunctionType, ModuleType
from typing import Any

import pytest

from raftmesh.cli import COMMANDS, build_parser
from raftmesh.cli.processes import transparent_proxy

# Each is a setting; tests/unit/cli/processes/test_transparent_proxy.py changes them all.
OF_REDIRECTION = frozenset(flag.path for flag in transparent_proxy.FLAGS)


def reads_of(handler: Any) -> set[str]:
    """What is read as `args.NAME` or `getattr(args, NAME)` by a function and by the code that it refers to."""
    reads: set[str] = set()
    pending, seen = [handler], {}
    while pending:
        value = pending.pop()
        if id(value) in seen:
            continue
        seen[id(value)] = value
        if isinstance(value, Mapping | tuple | list):
            pending += value.values() if isinstance(value, Mapping) else value
        elif isinstance(value, type) and value.__module__.startswith("raftmesh.cli"):
            pending += [getattr(member, "fget", member) for member in vars(value).values()]
        elif isinstance(value, FunctionType) and value.__module__.startswith("raftmesh.cli"):
            pending += [cell.cell_contents for cell in value.__closure__ or ()]
            for code in _nested(value.__code__):
                reads |= _reads(code)
                pending += _referred_to(code, value.__globals__)
    return reads


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _nested(constant)


def _reads(code: CodeType) -> set[str]:
    steps = [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]
    reads = {
        then.argval
        for first, then in pairwise(steps)
        # Newer Pythons load two variables with one instruction.
        if (first.argval[-1:] if isinstance(first.argval, tuple) else (first.argval,))
        in (("args",), ("arguments",))
        and then.opname == "LOAD_ATTR"
    }
    if "getattr" in code.co_names:
        constants = (each if isinstance(each, tuple) else (each,) for each in code.co_consts)
        reads |= {name for group in constants for name in group if isinstance(name, str)}
    return reads


def _referred_to(code: CodeType, namespace: Mapping[str, Any]) -> list[Any]:
    values = [namespace[name] for name in code.co_names if name in namespace]
    for name in code.co_names:
        if name.startswith("raftmesh.cli"):  # imported when the function runs
            values.append(importlib.import_module(name))
            for member in code.co_names:
                with suppress(ImportError):
                    values.append(importlib.import_module(f"{name}.{member}"))
    modules = [value for value in values if isinstance(value, ModuleType)]
    return values + [
        vars(module)[name] for module in modules for name in code.co_names if name in vars(module)
    ]


def unread(parser: argparse.ArgumentParser) -> Iterator[str]:
    """The arguments of a command and of its subcommands that their handlers do not read."""
    reads = reads_of(parser.get_default("handler")) | OF_REDIRECTION | {"help"}
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for subcommand in action.choices.values():
                yield from unread(subcommand)
        elif action.dest not in reads and (action.choices is None or len(list(action.choices)) > 1):
            yield f"{parser.prog}: {action.dest}"


@pytest.mark.parametrize("command", [name for name, _ in COMMANDS])
def test_each_argument_is_read(command: str) -> None:
    assert list(unread(build_parser(command))) == []


@pytest.mark.parametrize("name", ["path", "silent"])
def test_an_unread_flag_is_found(name: str) -> None:
    """`path` is a common attribute, and `delete`, in the same module, reads `args.silent`."""
    parser = build_parser("apply")
    (commands,) = (action for action in parser._actions if isinstance(action, argparse._SubParsersAction))
    commands.choices["apply"].add_argument(f"--{name}")
    assert list(unread(parser)) == [f"raftmesh apply: {name}"]
