"""Finds the controllers that the leader should run and does not, for the list of problems.

The log cannot show this, because a controller that does not run writes nothing. So all workers are asked.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from cp.runtime.reconciliation.controller import Environment
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from mesh.reader import Reader
from raftstore.errors import StoreError
from raftstore.port import Workers

# A new leader needs a moment to confirm its view, and to build the state of its controllers.
START_S = 30.0
_QUERY = b"stalled controllers"


class Stalls:
    """Get it with `Context.state`. environment: of this worker's controllers, once it has one."""

    def __init__(self) -> None:
        self.environment: Environment | None = None

    def wrap_query_handler(self, other: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
        """Return the function that answers the queries of workers. other: answers those about anything else."""
        return lambda query: self._respond() if query == _QUERY else other(query)

    async def problems(self, workers: Workers | None, reader: Reader, zone: str) -> list[Diagnostic]:
        """Return a problem for a leader with stalled controllers. workers: None if this is the only one."""
        own = self.environment.config.raft.node_id if self.environment else ""
        responses = {own: [self._respond()]}
        if workers is not None:
            try:
                responses = {name: list(each) for name, each in (await workers.query_workers(_QUERY)).items()}
            except StoreError:  # `doctor` reports a store that does not respond
                return []
        message = "is the leader, but does not run these controllers"
        return [
            diagnostic("controllers-stalled", ("Replica", "", replica, zone), message, names.decode())
            for replica, each in sorted(responses.items())
            for names in filter(None, each)
        ]

    def _respond(self) -> bytes:
        environment = self.environment
        if environment is None or not environment.leadership.is_leader:
            return b""
        if asyncio.get_running_loop().time() < environment.leadership.leads_since + START_S:
            return b""
        return ", ".join(sorted(environment.leader_controllers - environment.running)).encode()
