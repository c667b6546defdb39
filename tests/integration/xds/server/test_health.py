"""Health streams over real gRPC: quiet, admitted like the others, and ended when their token is no longer good."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

import grpc
import grpc.aio
import pytest

from chaos.memory.admission import AlwaysFresh, admit_all
from chaos.memory.ads_server import ListeningAdsServer
from mesh.tasks.concurrency import race
from tests.support.virtualtime import run
from tests.support.xds.fixtures import StaticSource
from tests.support.xds.server.ads_server import TokenAdmission
from xds.config_source import NodeInfo, StreamRefused
from xds.limits import HEALTH_ADMISSION_S, HEALTH_REPORT_PAUSE_S, STREAMS_PER_PROXY_MAX
from xds.proto import msg, serialize
from xds.server import health
from xds.server.ads_server import HEALTH_METHOD, HEALTH_SERVICE, STOPPING
from xds.server.health import HealthHandle, HealthStreams, Statuses

TOKEN = (("authorization", "secret"),)


def asking(node: str = "default.dp-1") -> bytes:
    message = msg("envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse")
    return serialize(message(health_check_request={"node": {"id": node}}))


async def requests(*messages: bytes) -> AsyncIterator[bytes]:
    for message in messages:
        yield message
    await asyncio.Event().wait()


class ScriptedCall:
    """The part of a Call that HDS uses, with prepared requests, so that it runs in virtual time."""

    def __init__(self, incoming: AsyncIterator[bytes]) -> None:
        self.headers: dict[str, str] = {}
        self.address = ""
        self.sent: list[bytes] = []
        self.is_closed = False
        self.code = "OK"
        self._incoming = incoming
        self._ended = asyncio.Event()

    async def read(self) -> bytes | None:
        data = await race(anext(self._incoming, None), self._ended.wait())
        return data if isinstance(data, bytes) else None

    async def write(self, data: bytes) -> None:
        self.sent.append(data)

    def end(self, code: str, detail: str) -> None:
        self.is_closed, self.code = True, code
        self._ended.set()


async def served(streams: HealthStreams, call: Any) -> str:
    """The status with which a call ends."""
    try:
        await streams.serve(call, lambda node_id: None)
    except StreamRefused as refused:
        return refused.code
    return str(call.code)


async def ended(streams: HealthStreams, *messages: bytes) -> str:
    """The status with which a stream ends after these requests."""
    return await served(streams, ScriptedCall(requests(*messages)))


async def test_an_idle_hds_stream_stays_open_until_shutdown() -> None:
    server = ListeningAdsServer(StaticSource(), admit_all(authenticator=TokenAdmission()))
    port = await server.start("127.0.0.1:0")
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel, asyncio.timeout(30):
        call = channel.stream_stream(f"/{HEALTH_SERVICE}/{HEALTH_METHOD}")(metadata=TOKEN)
        await call.write(asking())
        reading = asyncio.ensure_future(call.read())
        assert not (await asyncio.wait([reading], timeout=0.2))[0], "nothing comes, and the stream stays"
        await server.stop(1)
        with pytest.raises(grpc.aio.AioRpcError):
            await reading
        assert (await call.code(), await call.details()) == (grpc.StatusCode.UNAVAILABLE, STOPPING)


async def test_an_hds_stream_without_a_token_is_unauthenticated() -> None:
    server = ListeningAdsServer(StaticSource(), admit_all(authenticator=TokenAdmission()))
    port = await server.start("127.0.0.1:0")
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel, asyncio.timeout(30):
            call = channel.stream_stream(f"/{HEALTH_SERVICE}/{HEALTH_METHOD}")()
            await call.write(asking())
            assert await call.code() == grpc.StatusCode.UNAUTHENTICATED
    finally:
        await server.stop(0)


def test_an_hds_stream_with_no_or_a_malformed_first_request_is_closed() -> None:
    async def work() -> None:
        streams = HealthStreams(admit_all(), 10.0)
        assert await ended(streams) == "DEADLINE_EXCEEDED"
        assert asyncio.get_running_loop().time() == pytest.approx(10.0)
        assert await ended(streams, b"") == "INVALID_ARGUMENT"
        assert await ended(streams, b"\xff") == "INVALID_ARGUMENT"
        assert len(streams._quota) == 0

    run(work())


def test_a_token_that_is_revoked_later_ends_the_stream() -> None:
    class ControlledAdmission:
        revoked = False

        async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
            if self.revoked:
                raise StreamRefused("UNAUTHENTICATED", "the token is revoked")

    async def work() -> None:
        admission = ControlledAdmission()
        streams = HealthStreams(admit_all(authenticator=admission), 10.0)
        stream = asyncio.create_task(ended(streams, asking()))
        await asyncio.sleep(10 * HEALTH_ADMISSION_S)
        assert not stream.done()
        admission.revoked = True
        assert await stream == "UNAUTHENTICATED"

    run(work())


def test_per_proxy_stream_limit_closes_the_oldest_streams() -> None:
    async def work() -> None:
        streams = HealthStreams(admit_all(), 10.0)
        opened = [asyncio.create_task(ended(streams, asking())) for _ in range(STREAMS_PER_PROXY_MAX + 2)]
        call = ScriptedCall(requests(asking("default.dp-2")))
        other = asyncio.create_task(served(streams, call))
        await asyncio.sleep(1)
        assert [each.done() for each in opened] == [True, True] + [False] * STREAMS_PER_PROXY_MAX
        assert await opened[0] == "RESOURCE_EXHAUSTED" and not other.done()
        call.end("UNAVAILABLE", STOPPING)
        assert await other == "UNAVAILABLE"

    run(work())


class Checks:
    """A source with one specifier at a time."""

    def __init__(self) -> None:
        self.wanted: bytes | None = None
        self.reports: list[Statuses] = []
        self.is_open = False
        self.on_change: Callable[[], None] = lambda: None

    def connect(self, node: NodeInfo, on_change: Callable[[], None]) -> HealthHandle:
        self.on_change, self.is_open = on_change, True
        return self

    def specifier(self) -> bytes | None:
        return self.wanted

    def report(self, statuses: Statuses) -> None:
        self.reports.append(statuses)

    def close(self) -> None:
        self.is_open = False


def reporting(status: str) -> bytes:
    endpoint = {"health_status": status}
    cluster = {"cluster_name": "a", "locality_endpoints_health": [{"endpoints_health": [endpoint]}]}
    message = msg("envoy.service.health.v3.HealthCheckRequestOrEndpointHealthResponse")
    return serialize(message(endpoint_health_response={"cluster_endpoints_health": [cluster]}))


def test_an_hds_stream_sends_health_check_specifiers_and_records_the_results() -> None:
    async def work() -> None:
        checks = Checks()
        streams = HealthStreams(admit_all(), 10.0, checks)

        incoming: asyncio.Queue[bytes] = asyncio.Queue()

        async def requests() -> AsyncIterator[bytes]:
            while data := await incoming.get():
                yield data

        incoming.put_nowait(asking())
        call = ScriptedCall(requests())
        serving = asyncio.create_task(served(streams, call))
        await asyncio.sleep(1)
        assert (call.sent, checks.is_open) == ([], True), "its Dataplane may come later"
        for checks.wanted in (b"first", b"first", b"second"):
            checks.on_change()
            await asyncio.sleep(1)
        assert call.sent == [b"first", b"second"]
        for status in ("HEALTHY", "TIMEOUT"):
            incoming.put_nowait(reporting(status))
        await asyncio.sleep(1)
        assert checks.reports == [{"a": "HEALTHY"}, {"a": "TIMEOUT"}]
        incoming.put_nowait(b"")
        await serving
        assert not checks.is_open

    run(work())


def test_reports_are_read_at_a_limited_rate() -> None:
    async def work() -> None:
        checks = Checks()
        streams = HealthStreams(admit_all(), 10.0, checks)
        many = [asking(), *[reporting("HEALTHY")] * 1000]
        serving = asyncio.create_task(ended(streams, *many))
        await asyncio.sleep(10)
        assert len(checks.reports) <= 10 / HEALTH_REPORT_PAUSE_S + 1
        serving.cancel()

    run(work())


def test_a_repeated_report_needs_no_task_and_is_not_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    decoded: list[bytes] = []
    decode = health._statuses_in
    monkeypatch.setattr(health, "_statuses_in", lambda data: decoded.append(data) or decode(data))
    checks, readers = Checks(), set()

    class WatchedCall(ScriptedCall):
        async def read(self) -> bytes | None:
            if checks.is_open:
                readers.add(asyncio.current_task())
            return await super().read()

    async def periodic() -> AsyncIterator[bytes]:
        yield asking()
        for status in (*["HEALTHY"] * 10, "TIMEOUT"):
            await asyncio.sleep(5)
            yield reporting(status)

    async def work() -> None:
        await served(HealthStreams(admit_all(), 10.0, checks), WatchedCall(periodic()))
        assert checks.reports == [*[{"a": "HEALTHY"}] * 10, {"a": "TIMEOUT"}]
        assert (len(decoded), len(readers)) == (2, 1)

    run(work())


def test_a_report_that_arrives_as_its_stream_is_ended_does_not_count() -> None:
    async def work() -> None:
        checks = Checks()
        streams = HealthStreams(admit_all(), 10.0, checks)

        async def late() -> AsyncIterator[bytes]:
            yield asking()
            call.end("UNAUTHENTICATED", "the token is revoked")
            yield reporting("HEALTHY")

        call = ScriptedCall(late())
        assert await served(streams, call) == "UNAUTHENTICATED"
        assert checks.reports == []

    run(work())


@pytest.mark.parametrize(("confirmed", "received"), [(0, 0), (1, 1), (2, 4)])
def test_without_a_quorum_an_hds_stream_is_closed_on_open_or_on_a_health_change(
    confirmed: int, received: int
) -> None:
    class Quorum(AlwaysFresh):
        left = confirmed

        async def confirm(self) -> None:
            self.left -= 1
            if self.left < 0:
                raise StreamRefused("UNAVAILABLE", "no quorum")

    async def work() -> None:
        checks = Checks()
        streams = HealthStreams(admit_all(freshness=Quorum()), 10.0, checks)
        results = map(reporting, ("HEALTHY", "HEALTHY", "HEALTHY", "TIMEOUT"))
        assert await ended(streams, asking(), *results) == "UNAVAILABLE"
        assert (len(checks.reports), checks.is_open) == (received, False)

    run(work())
