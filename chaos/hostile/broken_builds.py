"""Builds of the control plane that each lack one security check, and the attack that must notice it.

    python -m chaos.hostile.broken_builds NAME cp run ...     is `raftmesh cp run ...` of that build

Each puts a fault of an earlier version back (docs/known-faults.md).
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from cp.cli import main


@dataclass(frozen=True, slots=True)
class Build:
    """attack: the name of the attack that must catch it. breaks: the name of the guarantee that it violates.

    patches: by "module:name" or "module:Class.name", a function from the original to its replacement.
    """

    name: str
    attack: str
    breaks: str
    patches: Mapping[str, Callable[[Any], Any]]


def returns(value: Any) -> Callable[[Any], Any]:
    """A patch that replaces a function with one that only returns `value`."""
    return lambda _: lambda *_, **__: value


BROKEN: tuple[Build, ...] = ()


def apply(build: Build) -> None:
    """Patch this process, also in the modules that have imported a name. Raises AttributeError if one is gone."""
    for target, patch in build.patches.items():
        module, _, path = target.partition(":")
        *classes, name = path.split(".")
        owner: Any = importlib.import_module(module)
        for each in classes:
            owner = getattr(owner, each)
        original = getattr(owner, name)
        replacement = patch(original)
        setattr(owner, name, replacement)
        for other in list(sys.modules.values()):
            if not classes and vars(other).get(name) is original:
                setattr(other, name, replacement)


if __name__ == "__main__":
    apply(next(build for build in BROKEN if build.name == sys.argv[1]))
    sys.exit(main(sys.argv[2:]))
