"""The configuration audit: periodically one connected proxy's configuration is derived from scratch and compared.

The proxies of this worker take turns. The derivation runs in a thread, so that the event loop only copies what the
proxy has. A difference is a bug of raftmesh: it is logged with the names of the resources, and counted.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator

from prometheus_client import Counter

from cp.proxies.lifecycle.connections import Connection, Connections
from cp.runtime.metrics import Metrics
from mesh.admission.zone_naming import current_name
from mesh.wording import some_of
from xds.config_source import NodeInfo
from xds.envoy.proxies.audit import Difference, audit, copy_held
from xds.envoy.proxies.derived_config import DerivedConfigSource, demand_of

log = logging.getLogger(__name__)

# While a worker processes changes, its configurations cannot be compared; retry soon.
UNSETTLED_RETRY_S = 0.05
NAMES_LOGGED_MAX = 20


class Auditor:
    """Compares the configuration of this worker's proxies, one at a time, with one that is derived from scratch.

    Args:
        source_of: Returns a mesh's configuration source.
        interval_s: The pause before each audit.
    """

    def __init__(
        self,
        source_of: Callable[[str], DerivedConfigSource | None],
        connections: Connections,
        zone: str,
        metrics: Metrics,
        interval_s: float,
    ) -> None:
        self._source_of = source_of
        self._connections = connections
        self._zone = zone
        self._interval_s = interval_s
        self._turns: Iterator[Connection] = iter(())
        registry = metrics.registry
        self._checks = Counter(
            "xds_consistency_checks",
            "Consistency checks that regenerated a proxy's configuration from scratch.",
            registry=registry,
        )
        self._differences = Counter(
            "xds_consistency_differences",
            "xDS resources that differed from the regenerated ones in a consistency check.",
            registry=registry,
        )

    async def run(self) -> None:
        """Audit until cancelled."""
        while True:
            await asyncio.sleep(self._interval_s)
            await self.check_next()

    async def check_next(self) -> list[Difference]:
        """Audit the next proxy; returns the differences."""
        connection = self._next()
        if connection is None or (node := connection.stream.node) is None:
            return []
        source = self._source_of(node.id.partition(".")[0])
        while source is not None and not source.settled and not source.engine.halted:
            await asyncio.sleep(UNSETTLED_RETRY_S)
        handle = connection.stream.handle
        snapshot = handle.snapshot() if handle is not None and connection in self._connections else None
        if source is None or source.engine.halted or snapshot is None:
            return []
        view, have = source.engine.view, copy_held(snapshot)
        zone = current_name(view, self._zone)
        demand = demand_of(handle)
        try:
            differences = await asyncio.to_thread(
                audit, view, node, zone, have, source.restrict_outbound, source.log_dirs, demand
            )
        except Exception:
            log.exception("cannot audit the configuration of %s", node.id)
            return []
        if differences is None:
            return []
        self._checks.inc()
        self._differences.inc(len(differences))
        if differences:
            self._log(node, differences)
        return differences

    def _next(self) -> Connection | None:
        """The next connected proxy: the configuration of those that left during the round is not kept up to date."""
        for connection in self._turns:
            if connection in self._connections:
                return connection
        self._turns = iter(self._connections)
        return next(self._turns, None)

    def _log(self, node: NodeInfo, differences: list[Difference]) -> None:
        names = [
            f"{difference.type_url.rpartition('.')[2]} {difference.name} ({difference.what})"
            for difference in differences
        ]
        log.error(
            "the configuration of %s differs from one derived from scratch, which is a bug in raftmesh: %s; "
            "restart this replica to derive everything again",
            node.id,
            some_of(names, NAMES_LOGGED_MAX),
        )
