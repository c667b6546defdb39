"""Serve Envoy's load reporting service (LRS): tell each proxy an interval, and receive its request counts.

Only proxies that cannot send statistics (stat_reports.py) use LRS. Envoy opens one LRS stream, possibly to another
replica than its ADS stream, and a `LoadSink` interprets the numbers. A stream ends when its token becomes invalid.
Thousands of these streams are idle most of the time, so none keeps its last message in memory.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from typing import Any, NamedTuple, Protocol

from mesh.proxies.types import PROBE_CATEGORY
from xds.config_source import AdmittedHeaders, NodeInfo
from xds.limits import LOAD_REPORT_BYTES_MAX, LOAD_REPORT_PAUSE_S, LOAD_UNWANTED_INTERVAL_S
from xds.proto import duration, msg, serialize
from xds.protocol.requests import node_id_of, parse_request
from xds.server.grpc_call import Call
from xds.server.quota import Quota
from xds.server.stat_reports import read_request
from xds.server.stream_admission import Admission

REQUEST = "envoy.service.load_stats.v3.LoadStatsRequest"
RESPONSE = "envoy.service.load_stats.v3.LoadStatsResponse"
_NODE_TAG = b"\x0a"  # the protobuf tag of `node`: field 1, length-delimited

type Load = tuple[str, str, int, int, int, int]
"""The load on one locality of one cluster: (cluster name, zone, issued, succeeded, failed, in progress).

The numbers count requests or TCP connections. The first three cover the time since the last report.
"""


class FailedProbe(NamedTuple):
    """An endpoint to which the runner of a proxyless gRPC workload could not connect.

    The fields come from the runner's load report, and have not been validated.
    """

    cluster: str
    reason: str
    address: str
    zone: str


class LoadHandle(Protocol):
    """The interface through which one LRS stream delivers its proxy's reports to the `LoadSink`."""

    def interval_s(self) -> float:
        """Return the seconds between the proxy's reports. Each change of this value restarts Envoy's timer."""

    def has_changed(self) -> bool:
        """Return whether the proxy's service has changed since its last report. If so, its token is checked again."""

    def report(self, seconds: float, loads: Iterator[Load], probes: Iterable[FailedProbe] = ()) -> None:
        """Process one load report, from which idle clusters are absent.

        Args:
            seconds: The length of the reported period, according to the proxy.
        """

    def close(self) -> None:
        """Release the handle when the stream ends."""


class LoadSink(Protocol):
    """The component that receives the load reports of all proxies."""

    def connect(self, node_id: str) -> LoadHandle:
        """Return the handle for a proxy's new LRS stream."""


class _Stream:
    """The state of one LRS stream.

    Attributes:
        handle: Receives the proxy's load reports. If traffic is not collected, it is None, and the proxy is told to
            report nothing. The stream is not refused, because Envoy would retry every 5 seconds.
    """

    def __init__(self, call: Call) -> None:
        self.call = call
        self.handle: LoadHandle | None = None
        self._sent_s = 0.0

    def update(self) -> None:
        """Send the reporting interval to the proxy if it has changed."""
        wanted_s = LOAD_UNWANTED_INTERVAL_S if self.handle is None else self.handle.interval_s()
        if wanted_s != self._sent_s:
            self._sent_s = wanted_s
            response = msg(RESPONSE)(
                send_all_clusters=self.handle is not None, load_reporting_interval=duration(wanted_s)
            )
            self.call.send(serialize(response))

    def close(self) -> None:
        if self.handle is not None:
            self.handle.close()


class LoadStreams:
    """The LRS streams of one server. They are authenticated, but unlike ADS streams do not register their proxies."""

    def __init__(self, admission: Admission, first_request_timeout: float, sink: LoadSink | None) -> None:
        self._authenticator = admission.authenticator
        self._timeout_s = first_request_timeout
        self._sink = sink
        self._watch_token = admission.watch_token
        self._quota = Quota()

    async def serve(self, call: Call, on_admitted: Callable[[str], None]) -> None:
        """Authenticate one LRS stream, and serve it until it ends.

        Args:
            on_admitted: Called with the node ID once the proxy is authenticated.

        Raises:
            StreamRefused: The stream must end with this error status.
        """
        stream, clock = _Stream(call), asyncio.get_running_loop().time
        with self._quota.counting(call, call.address), closing(stream):
            node = await self._start(stream, on_admitted)
            with self._watch_token(node, call.headers, call.end):
                last = clock()
                while await self._receive(stream, node):
                    if clock() - last < LOAD_REPORT_PAUSE_S:  # flow control then slows the client down
                        await asyncio.sleep(LOAD_REPORT_PAUSE_S)
                    last = clock()

    async def _start(self, stream: _Stream, on_admitted: Callable[[str], None]) -> NodeInfo:
        """Authenticate a stream by its first request, and return its node.

        If Envoy has had an earlier stream, that request also contains a report, which is delivered.
        """
        data = await read_request(stream.call, LOAD_REPORT_BYTES_MAX, self._timeout_s)
        request = parse_request(REQUEST, data)
        node = NodeInfo(node_id_of(request.node))
        await self._authenticator.admit(node, stream.call.headers)
        on_admitted(node.id)
        self._quota.admit(stream.call, node.id)
        if self._sink is not None:
            stream.handle = self._sink.connect(node.id)
        _deliver(stream, request)
        return node

    async def _receive(self, stream: _Stream, node: NodeInfo) -> bool:
        """Wait for the next report and deliver it. Return False if the stream has ended."""
        data = await stream.call.read(LOAD_REPORT_BYTES_MAX)
        if data is None:
            return False
        if stream.handle is not None and stream.handle.has_changed():
            await self._authenticator.admit(node, AdmittedHeaders(stream.call.headers))
        _deliver(stream, parse_request(REQUEST, without_node(data)))
        return True


def _deliver(stream: _Stream, request: Any) -> None:
    clusters = request.cluster_stats
    if stream.handle is not None and clusters:
        interval = clusters[0].load_report_interval
        stream.handle.report(
            interval.seconds + interval.nanos / 1e9, _loads(clusters), _failed_probes(clusters)
        )
    stream.update()


def without_node(data: bytes) -> bytes:
    """Return an encoded LoadStatsRequest without its leading `node` field, which then need not be parsed.

    Envoy repeats its node, about 61 kB, in each report (tests/findings/envoy-load-reports-repeat-the-node.sh).
    """
    if data.startswith(_NODE_TAG):
        length = 0
        for position, byte in enumerate(data[1:6]):
            length |= (byte & 0x7F) << (7 * position)
            if byte < 0x80:
                return data[position + 2 + length :]
    return data


def _loads(clusters: Any) -> Iterator[Load]:
    # Slices, because iterating over a repeated field ends with an exception, which costs more than a short loop.
    for cluster in clusters:
        for stats in cluster.upstream_locality_stats[:]:
            yield (
                cluster.cluster_name,
                stats.locality.zone,
                stats.total_issued_requests,
                stats.total_successful_requests,
                stats.total_error_requests,
                stats.total_requests_in_progress,
            )


def _failed_probes(clusters: Any) -> Iterator[FailedProbe]:
    """Yield the failed probes of a report, which the runner encodes as categories of dropped requests."""
    for cluster in clusters:
        for dropped in cluster.dropped_requests[:]:
            category, *facts = dropped.category.split(";", 3)
            if category == PROBE_CATEGORY and len(facts) == 3:
                yield FailedProbe(cluster.cluster_name, *facts)
