"""Repeat the checks of a Dataplane, and pass their states on to Envoy and to the instance's status."""

import asyncio
import contextlib
import logging
import queue
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from dp.instance.applications import Application
from dp.instance.checks.attempts import Attempts
from dp.instance.checks.gates import Gates
from dp.instance.checks.history import History
from mesh.formats.durations import parse_s
from mesh.instance_status import CheckResult
from mesh.kinds.proxies.application_checks import Check
from mesh.tasks.concurrency import race

log = logging.getLogger("raftmesh.dp")

INTERVAL: Final = "1s"
TIMEOUT: Final = "2s"
# A restarted runner waits this long for the first results, so that it does not report a healthy instance as unready.
FIRST_RESULTS_S: Final = 5.0
# The results expire if the next attempt has not ended so long after it should have.
STALL_S: Final = 10.0


class _Running:
    """One check, and the thread that repeats it. Tasks would cost twice as much."""

    def __init__(self, check: Check) -> None:
        self.check = check
        self.interval_s = parse_s(check.interval or INTERVAL)
        self.timeout_s = parse_s(check.timeout or TIMEOUT)
        self.attempts = Attempts(check, self.timeout_s)
        self.history = History(check)
        # True asks for an attempt at once, and False ends the thread.
        self.orders = queue.SimpleQueue[bool]()
        self.valid_until = time.monotonic() + self.timeout_s + STALL_S

    def cancel(self) -> None:
        self.orders.put(False)
        self.attempts.cancel()


class Checks:
    """Runs the checks of one proxy.

    Args:
        proxy: The mesh and the name of its Dataplane, joined by a dot.
        directory: The runner's work directory.
        on_change: Called when `results` has changed.
        on_unknown: Called if Envoy has a check that is missing here.
    """

    def __init__(
        self, proxy: str, directory: Path, on_change: Callable[[], None], on_unknown: Callable[[], None]
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self.gates = Gates(
            proxy, directory, partial(self._loop.call_soon_threadsafe, on_unknown), self._are_current
        )
        self._on_change = on_change
        self._running: list[_Running] = []
        self._are_known = asyncio.Event()

    def follow(
        self, declared: Sequence[Mapping[str, Any]], applications: Sequence[Application], address: str
    ) -> None:
        """Run these checks from now on. Those that stay the same keep their state.

        Args:
            address: The address of the Dataplane.
        """
        former, current = list(self._running), []
        for position, check in enumerate(msgspec.convert(declared, list[Check])):
            running = next((known for known in former if known.check == check), None) or _Running(check)
            running.attempts.locate(applications, address)
            current.append(running)
            if running in former:
                former.remove(running)
            else:
                arguments = (running, position / len(declared))
                threading.Thread(target=self._repeat, args=arguments, name="check", daemon=True).start()
        for running in former:
            running.cancel()
        self._running = current
        self._publish()

    @property
    def results(self) -> tuple[CheckResult, ...]:
        """The state of each check, in their order."""
        return tuple(running.history.state for running in self._running)

    async def wait_for_results(self) -> None:
        """Return when each check has a result, or after FIRST_RESULTS_S."""
        await race(self._are_known.wait(), timeout_s=FIRST_RESULTS_S)

    def close(self) -> None:
        for running in self._running:
            running.cancel()

    def _are_current(self) -> bool:
        now = time.monotonic()
        return all(now < running.valid_until for running in self._running)

    def _repeat(self, running: _Running, phase: float) -> None:
        """Make an attempt at once, and then in each interval at this share of it, until the check is cancelled."""
        while True:
            outcome = running.attempts.make()
            before, now = running.history.state, time.monotonic()
            running.history.observe(*outcome, now, int(time.time() * 1000))
            running.valid_until = now + running.interval_s + running.timeout_s + STALL_S
            if running.history.state != before:
                with contextlib.suppress(RuntimeError):  # the loop has ended
                    self._loop.call_soon_threadsafe(self._changed, running, before, running.history.state)
            pause_s = running.interval_s - (now - phase * running.interval_s) % running.interval_s
            with contextlib.suppress(queue.Empty):
                if not running.orders.get(timeout=pause_s):
                    return

    def _changed(self, running: _Running, before: CheckResult, state: CheckResult) -> None:
        self._publish()
        log.info("check %s: %s: %s", running.check.title, "passes" if state.passes else "fails", state.result)
        # Roles change together. The checks take turns, so one of them notices that within a part of the interval.
        if before.result and state.passes != before.passes:
            for other in self._running:
                if other is not running and other.orders.empty():
                    other.orders.put(True)

    def _publish(self) -> None:
        states: dict[str, set[bool | None]] = {}
        for result in self.results:
            states.setdefault(result.name, set()).add(result.passes if result.result else None)
        self.gates.update(
            {
                name: False if False in found else None if None in found else True
                for name, found in states.items()
            }
        )
        if all(result.result for result in self.results):
            self._are_known.set()
        self._on_change()
