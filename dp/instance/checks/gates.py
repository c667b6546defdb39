"""Tell the runner's Envoys which checks pass (xds/envoy/resources/gates.py has the other side)."""

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from dp.envoy.runtime_flags import RUNTIME_LINK
from dp.envoy.sockets import reset_marked
from dp.http.messages import NO_RESPONSE, Request, ServerResponse
from dp.workdir import replace_link
from mesh.instance_status import (
    CLOSE_QUERY,
    GATE_HOLD_S,
    MARK_LEVEL,
    MARK_OPTION,
    gate_flag,
    gate_mark,
    gate_path,
)

log = logging.getLogger("raftmesh.dp")

_FLAGS: Final = "runtime.d"
# In this time, Envoy stops using the connections of a lost role, and most requests on them end.
_FINISH_S: Final = 0.1


class Gates:
    """Answers Envoy's health checks, in a thread for each connection, and writes its runtime flags.

    Args:
        directory: The runner's work directory.
        on_unknown: Called in such a thread if Envoy asks for a check that the runner does not have.
        are_current: Returns False if an attempt is stuck, so that the results may be outdated.

    Attributes:
        envoy_pids: Returns the processes of the Envoys that may have connections.
    """

    def __init__(
        self, proxy: str, directory: Path, on_unknown: Callable[[], object], are_current: Callable[[], bool]
    ) -> None:
        self.envoy_pids: Callable[[], Iterable[int]] = tuple
        self._prefix = gate_path(proxy, ())
        self._directory = directory
        self._on_unknown = on_unknown
        self._are_current = are_current
        self._passing: Mapping[str, bool | None] = {}
        self._closed: set[str] = set()
        self._changed = threading.Condition()
        self._connection = threading.local()

    def update(self, passing: Mapping[str, bool | None]) -> None:
        """Take the state for each name of checks; None until it is known."""
        if passing == self._passing:
            return
        with self._changed:
            self._passing = passing
            self._changed.notify_all()
        # Without the flags, calls are still refused, only too late for a retry.
        with contextlib.suppress(OSError):
            self._write_flags()

    def _write_flags(self) -> None:
        flags = self._directory / _FLAGS
        flags.mkdir(exist_ok=True)
        for name, passes in self._passing.items():
            if passes is not None:
                (flags / gate_flag(name)).write_text("false" if passes else "true")
        # Envoy reads the directory when the link to it is replaced.
        replace_link(self._directory / RUNTIME_LINK, _FLAGS)

    def respond(self, asked: Request) -> ServerResponse:
        """Respond with 200 or 503 as soon as the client does not know that yet, or else after GATE_HOLD_S."""
        if not asked.path.startswith(self._prefix):
            time.sleep(GATE_HOLD_S)  # Envoy would ask again at once
            return ServerResponse(404)
        path = asked.path.removesuffix(CLOSE_QUERY)
        names = path.removeprefix(self._prefix).split(",")
        is_known = self._passing.keys() >= set(names)
        if not is_known:
            self._on_unknown()
        told = getattr(self._connection, "told", None)
        with self._changed:
            self._changed.wait_for(lambda: self._state(names) not in (told, None), GATE_HOLD_S)
            state = self._connection.told = self._state(names)
        if state is None:
            return NO_RESPONSE  # a new runner must not close the connections of a role that it may still hold
        # The role may have been lost before this runner started. A reset also ends the connection that asks.
        is_lost = not state and is_known and path != asked.path and (told or path not in self._closed)
        if is_lost:
            self._closed.add(path)
        return ServerResponse(200 if state else 503, release=partial(self._close, path) if is_lost else None)

    def _close(self, path: str) -> None:
        time.sleep(_FINISH_S)
        for pid in self.envoy_pids():
            try:
                reset_marked(pid, MARK_LEVEL, MARK_OPTION, gate_mark(path))
            except OSError as error:
                log.warning(
                    "envoy: cannot close all connections of a role that this host has lost: %s", error
                )

    def _state(self, names: list[str]) -> bool | None:
        states = {self._passing.get(name, False) for name in names}
        # The unnamed check applies to every gate, although that of a role does not name it.
        states.add(self._passing.get("", True))
        if False in states or not self._are_current():
            return False
        return None if None in states else True
