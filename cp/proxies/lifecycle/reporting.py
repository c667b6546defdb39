"""Report each xDS stream's counters and rejected resources to the insight of its proxy.

    stream --ACK, NACK--> Connections --periodically--> Reporter --> ServedProxies --batched transactions--> log

Every change in a mesh changes the counters of all its proxies. Writing them each time would fill the log, and the
history of resources, with numbers. So they are written at intervals, for at most REPORTS_PER_FLUSH_MAX proxies at a
time. An urgent report, such as one with changed rejections, is written sooner, and without the others. A report is
retried until it is written (cp/proxies/lifecycle/served_proxies.py).
"""

import asyncio
import contextlib
from collections.abc import Callable

from msgspec.structs import replace

from cp.pki.certificates.issuer import Issued
from cp.proxies.lifecycle.connections import Connection, Connections
from cp.proxies.lifecycle.presence import stream_status
from cp.proxies.lifecycle.served_proxies import Report
from mesh.documents.codec import rfc3339
from mesh.kinds.observability.insights import MtlsInsight
from xds.server.stream_admission import Peer

# The most insights that one flush writes. At 1 KB each and one flush in ten seconds, they add 50 KB/s to the log.
REPORTS_PER_FLUSH_MAX = 500
# A flush pauses between slices, because each takes some milliseconds to encode, and again to apply to the view.
REPORTS_PER_SLICE, SLICE_PAUSE_S = 50, 0.05
# The minimum time between urgent flushes. It limits the writes when all proxies of a mesh reject something.
URGENT_INTERVAL_S = 1.0
INTERVAL_S_MIN = 0.1

type CertificateOf = Callable[[str, str], Issued | None]
"""Takes a mesh and a Dataplane's name, and returns the certificate that this worker issued to that proxy, if any."""


class Reporter:
    """Periodically reports the status of one worker's streams.

    Args:
        report: Records the status of one stream.
        interval_s: The seconds between two periodic flushes.
        wall_time: Returns the current time as RFC 3339.
        issued: Returns the certificate that this worker issued to a proxy.
    """

    def __init__(
        self,
        connections: Connections,
        report: Callable[[Peer, Report], None],
        interval_s: float,
        wall_time: Callable[[], str],
        issued: CertificateOf = lambda mesh, dataplane: None,
    ) -> None:
        self._connections = connections
        self._report = report
        self._wall_time = wall_time
        self._issued = issued
        self._interval_s = max(interval_s, INTERVAL_S_MIN)

    async def run(self) -> None:
        """Flush at each interval, and sooner for urgent reports, until cancelled."""
        clock = asyncio.get_running_loop().time
        due_at = clock() + self._interval_s
        while True:
            is_due = True
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(due_at):
                    await self._connections.urgent.wait()
                is_due = clock() >= due_at
            begun_at = clock()
            if is_due:
                due_at = begun_at + self._interval_s
            for _ in range(REPORTS_PER_FLUSH_MAX // REPORTS_PER_SLICE):
                if self.flush(REPORTS_PER_SLICE, only_urgent=not is_due) < REPORTS_PER_SLICE:
                    break
                await asyncio.sleep(SLICE_PAUSE_S)
            await asyncio.sleep(begun_at + min(URGENT_INTERVAL_S, self._interval_s) - clock())

    def flush(self, limit: int = REPORTS_PER_FLUSH_MAX, *, only_urgent: bool = False) -> int:
        """Report up to `limit` streams whose status has changed. Returns their number."""
        taken = self._connections.take_changed(limit, only_urgent=only_urgent)
        for connection in taken:
            self._report(connection.stream.peer, self._report_of(connection))
        return len(taken)

    def _report_of(self, connection: Connection) -> Report:
        mesh, _, name = connection.stream.node_id.partition(".")
        issued = self._issued(mesh, name) if mesh else None
        certificate = issued and MtlsInsight(
            issued_backend=issued.backend,
            last_certificate_regeneration=rfc3339(int(issued.at_s * 1000)),
            certificate_expiration_time=rfc3339(int(issued.expires_s * 1000)),
            issuer_expiration_time=rfc3339(int(issued.intermediates_end_s * 1000))
            if issued.intermediates_end_s
            else None,
        )
        status = stream_status(connection.stream.status, self._wall_time())
        return Report(
            replace(status, applied_steps=connection.applied_steps, held=connection.held), certificate
        )
