"""Finds the controllers that the leader should run and does not, and those that fail, for the list of problems.

The log cannot show this, because a controller that does not run writes nothing. So all workers are asked.
"""

import asyncio
from itertools import islice

from cp.runtime.queries import NO_REQUEST, Query, ask_all
from cp.runtime.reconciliation.controller import Environment
from mesh.analysis.diagnostic import Diagnostic, diagnostic
from raftstore.errors import StoreError
from raftstore.port import Workers

# A new leader needs a moment to confirm its view, and to build the state of its controllers.
START_S = 30.0
KEYS_NAMED_MAX = 3
STALLED_CONTROLLERS = Query("stalled-controllers", NO_REQUEST, str)


class Stalls:
    """Detects the controllers that the leader is not running."""

    def __init__(self, environment: Environment) -> None:
        self._environment = environment

    async def problems(self, workers: Workers | None, zone: str) -> list[Diagnostic]:
        """Return a diagnostic for each leader with stalled controllers.

        Args:
            workers: The channel to the other workers; None if this is the only one.
        """
        responses = {self._environment.config.raft.node_id: [self.stalled_controllers()]}
        if workers is not None:
            try:
                responses = (await ask_all(workers, STALLED_CONTROLLERS, None)).by_replica
            except StoreError:  # `doctor` reports a store that does not respond
                return []
        message = "is the leader, but these controllers do not run, or fail"
        return [
            diagnostic("controllers-stalled", ("Replica", "", replica, zone), message, names)
            for replica, answers in sorted(responses.items())
            for names in filter(None, answers)
        ]

    def stalled_controllers(self) -> str:
        """Return the comma-separated names of the controllers that this worker should run and does not.

        Those that fail at some key follow, with that key.
        """
        environment = self._environment
        if not environment.leadership.is_leader:
            return ""
        if asyncio.get_running_loop().time() < environment.leadership.leads_since + START_S:
            return ""
        failing = (
            f"{name} ({error}{'' if key is None else f' at {key}'})"
            for name, keys in sorted(environment.running.items())
            for key, error in islice(keys.items(), KEYS_NAMED_MAX)
        )
        return ", ".join([*sorted(environment.leader_controllers - environment.running.keys()), *failing])
