"""What the trials with real replicas share: each runs in a process of its own, perhaps against a broken build."""

from __future__ import annotations

import asyncio
import importlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from chaos.guarantees import Violation
from mesh.registry import KINDS

T = TypeVar("T")
# By "module:name" or "module:Class.name", a function from the original to its replacement.
Patches = Mapping[str, Callable[[Any], Any]]

DEADLINE_S = 60.0
POLL_S = 0.02
_VIOLATED = 3  # exit status


class RigFailed(Exception):
    """The trial could not be carried out: that is no violation, and no success."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """violated: the name of the guarantee, or "". report: the evidence, what was tried, or why the trial failed."""

    is_complete: bool
    violated: str
    report: str


async def until(
    what: str,
    condition: Callable[[], Awaitable[T | None]],
    within_s: float = DEADLINE_S,
    poll_s: float = POLL_S,
) -> T:
    """The first true result of `condition`. Raises RigFailed."""
    deadline = time.monotonic() + within_s
    while not (result := await condition()):
        if time.monotonic() > deadline:
            raise RigFailed(f"not within {within_s:g} s: {what}")
        await asyncio.sleep(poll_s)
    return result


def path_of(document: Mapping[str, Any]) -> str:
    """The path of a resource in the API."""
    mesh = f"/meshes/{document['mesh']}" if document.get("mesh") else ""
    return f"{mesh}/{KINDS[document['type']].path}/{document['name']}"


def merged(base: Any, changes: Any) -> Any:
    """`base` with `changes`, mapping by mapping."""
    if not (isinstance(base, Mapping) and isinstance(changes, Mapping)):
        return changes
    return {**base, **{key: merged(base.get(key), value) for key, value in changes.items()}}


def returns(value: Any) -> Callable[[Any], Any]:
    """A patch that replaces a function with one that only returns `value`."""
    return lambda _: lambda *_, **__: value


def apply(patches: Patches) -> ExitStack:
    """Patch this process, also in the modules that have imported a name. Raises AttributeError if one is gone.

    Closing the result, or leaving it as a context manager, puts the originals back.
    """
    undo = ExitStack()
    for target, patch in patches.items():
        module, _, path = target.partition(":")
        *classes, name = path.split(".")
        owner: Any = importlib.import_module(module)
        for each in classes:
            owner = getattr(owner, each)
        original = getattr(owner, name)
        replacement = patch(original)
        importers = [each for each in list(sys.modules.values()) if vars(each).get(name) is original]
        for holder in [owner, *([] if classes else importers)]:
            setattr(holder, name, replacement)
            undo.callback(setattr, holder, name, original)
    return undo


def at_start(directory: Path, function: Callable[..., object], *arguments: str) -> dict[str, str]:
    """The environment in which Python calls `function` at its start, so also in the children of a replica."""
    directory.mkdir(exist_ok=True)
    hook = f"from {function.__module__} import {function.__name__}\n{function.__name__}(*{arguments!r})\n"
    (directory / "sitecustomize.py").write_text(hook)
    return {"PYTHONPATH": f"{directory}{os.pathsep}{Path(__file__).parents[1]}"}


def why_not(command: Sequence[str]) -> str:
    """Why this machine cannot run the command, or ""."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except OSError as error:
        return f"{command[0]}: {error.strerror}"
    return done.stderr.strip() if done.returncode else ""


def outcomes_of(commands: Sequence[Sequence[str]], jobs: int = 0) -> Iterator[Outcome]:
    """The outcome of each command that calls `conduct`, in order. jobs: how many run at once; 0: one for each core."""

    def outcome(command: Sequence[str]) -> Outcome:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode == _VIOLATED:
            return Outcome(True, done.stdout.partition(":")[0], done.stdout.strip())
        return Outcome(done.returncode == 0, "", (done.stderr if done.returncode else done.stdout).strip())

    with ThreadPoolExecutor(jobs or len(os.sched_getaffinity(0))) as pool:
        yield from pool.map(outcome, commands)


def conduct(trial: Callable[[Path], Awaitable[str]], within_s: float, *, keep: bool = False) -> int:
    """Run a trial in a temporary directory, print its report or its Violation, and return the exit status.

    The directory stays after any other error, and with `keep`.
    """
    directory = Path(tempfile.mkdtemp(prefix="trial-"))
    where = f"the logs are in {directory}"

    async def limited() -> str:
        async with asyncio.timeout(within_s):
            return await trial(directory)

    try:
        report, status = asyncio.run(limited()), 0
    except Violation as violation:
        report, status = f"{type(violation).__name__}: {violation}", _VIOLATED
    except Exception as error:
        error.add_note(where)
        raise
    if not keep:
        shutil.rmtree(directory)
    print(f"{report}\n{where}" if keep else report)
    return status
