"""Declares scenarios, and runs one against one build, in namespaces of its own that end with it."""

from __future__ import annotations

import importlib
import os
import pkgutil
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from chaos.guarantees import Violation
from chaos.harness.isolation import isolated
from chaos.harness.kit import Unavailable
from chaos.harness.machines import PROXY_UID
from chaos.outages import scenarios
from chaos.outages.rig import Rig
from chaos.processes.namespaces import Network
from chaos.trials import Outcome, Patches, RigFailed, apply, at_start, outcomes_of, why_not
from raftmesh.demo.processes import python

# Returns what it has measured, if anything.
Play = Callable[[Rig], Awaitable[str | None]]
SKIPPED = "skipped"


@dataclass(frozen=True, slots=True)
class Scenario:
    """broken: by name, builds that must violate the promise in it. is_quick: whether `make test-all` runs it.

    needs_root: whether its proxies run as their own user, as transparent proxying requires.
    """

    name: str
    promise: type[Violation]
    play: Play
    broken: Mapping[str, Patches]
    is_quick: bool
    needs_root: bool = False


_DECLARED: dict[str, Scenario] = {}


def scenario(
    promise: type[Violation],
    *,
    broken: Mapping[str, Patches] | None = None,
    quick: bool = False,
    needs_root: bool = False,
) -> Callable[[Play], Play]:
    """Declare a function as a scenario; `load_balancer_away` is called load-balancer-away."""

    def declare(play: Play) -> Play:
        name = play.__name__.replace("_", "-")
        _DECLARED[name] = Scenario(name, promise, play, broken or {}, quick, needs_root)
        return play

    return declare


def declared() -> dict[str, Scenario]:
    """All scenarios, by name."""
    for module in pkgutil.walk_packages(scenarios.__path__, f"{scenarios.__name__}."):
        importlib.import_module(module.name)
    return _DECLARED


def unsupported() -> str:
    """Why this machine cannot run scenarios, or ""."""
    return why_not(
        isolated(["sh", "-ec", "ip netns add test; ip link add test type bridge; iptables -L >/dev/null"])
    )


def outcomes(
    trials: Sequence[tuple[str, str]], jobs: int = 0, options: Sequence[str] = ()
) -> Iterator[Outcome]:
    """The outcome of each (scenario, build), in order; "" is the correct build."""
    commands = []
    for name, build in trials:
        command = python("chaos.outages", name, f"--build={build}", "--inside", *options)
        commands.append(isolated(command, all_users=declared()[name].needs_root and os.geteuid() == 0))
    return outcomes_of(commands, jobs)


def break_build(name: str, build: str) -> None:
    """Make this process one of a scenario's broken builds."""
    apply(declared()[name].broken[build])


def _open_to_proxy_user(directory: Path) -> None:
    try:
        os.chown(directory, -1, PROXY_UID)
    except OSError:
        raise Unavailable("it needs root") from None
    directory.chmod(0o750)


async def play(chosen: Scenario, build: str, directory: Path) -> str:
    """Run a scenario in this process, and return its report. Raises its promise, and RigFailed."""
    environ = at_start(directory, break_build, chosen.name, build) if build else {}
    async with Network(0) as network:
        rig = Rig(directory, network, chosen.promise, environ)
        try:
            if chosen.needs_root:
                _open_to_proxy_user(directory)
            measured = await chosen.play(rig)
            return "; ".join(filter(None, (await rig.verdict(), measured)))
        except Unavailable as error:
            return f"{SKIPPED}: {error}"
        except RigFailed:
            await rig.verdict()  # failed requests are the better evidence
            raise
        finally:
            await rig.close()
