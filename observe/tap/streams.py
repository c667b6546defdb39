"""The two gRPC methods of a tap, on the port for proxies: the runtime that switches it (RTDS), and its entries (OTLP).

The runtime has a stream of its own, and not a place in ADS: it is not derived from the log, must not be cached by a
runner, and expires in Envoy when its replica is lost. Both methods need the proxy's token.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from dp.envoy.token_file import TAP
from observe.tap.messages import LEASE_S
from observe.tap.taps import Setting, Taps
from xds.config_source import NodeInfo, StreamRefused, WatchToken
from xds.envoy.messages.tap import MILLION, SHARE_KEY, STATUS_MAX_KEY, STATUS_MIN_KEY
from xds.limits import FIRST_REQUEST_TIMEOUT_S, REQUEST_BYTES_MAX
from xds.proto import duration, msg, pack_any, serialize, struct
from xds.protocol.requests import parse_request
from xds.server.ads_server import Method
from xds.server.grpc_call import Call
from xds.server.quota import Quota
from xds.server.stat_reports import NODE_HEADER, Authenticate, read_request
from xds.types import RUNTIME

RUNTIME_METHOD = "/envoy.service.runtime.v3.RuntimeDiscoveryService/DeltaRuntime"
LOGS_METHOD = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"

_REQUEST = "envoy.service.discovery.v3.DeltaDiscoveryRequest"
_RESPONSE = "envoy.service.discovery.v3.DeltaDiscoveryResponse"
# Envoy forgets a setting after _TTL_S, unless a poll has renewed it.
_TTL_S, _RENEW_S = 1.5 * LEASE_S, LEASE_S / 4
# Envoy sends its entries when it has 16 kB. An acknowledgement has some bytes, or the text of an error.
_ENTRIES_BYTES_MAX = _ACKNOWLEDGEMENT_BYTES_MAX = 64 << 10
_ACKNOWLEDGEMENT_PAUSE_S = 0.05


class _Switch:
    """The runtime stream of one proxy. At most one response is unacknowledged, so none pile up."""

    def __init__(self, call: Call) -> None:
        self.is_on = False
        self._call = call
        self._wanted: Setting | None = None
        self._sent: Setting | None = None
        self._sent_at = 0.0
        self._nonce = 0
        self._is_waiting = False

    def set(self, setting: Setting | None) -> None:
        self._wanted, now = setting, asyncio.get_running_loop().time()
        is_due = setting != self._sent or (setting is not None and now - self._sent_at >= _RENEW_S)
        if (is_due or not self._nonce) and not self._is_waiting:
            self._sent, self._sent_at, self._nonce, self._is_waiting = setting, now, self._nonce + 1, True
            self._call.send(_response(setting, str(self._nonce)))

    def receive(self, request: Any) -> None:
        if self._is_waiting and request.response_nonce == str(self._nonce):
            self._is_waiting = False
            self.is_on = self._sent is not None and not request.HasField("error_detail")
            self.set(self._wanted)


def _response(setting: Setting | None, nonce: str) -> bytes:
    keys = {}
    if setting is not None:
        share = max(round(setting.share * MILLION), 1)
        keys = {SHARE_KEY: share, STATUS_MIN_KEY: setting.status_min, STATUS_MAX_KEY: setting.status_max}
    runtime = pack_any(msg(RUNTIME.rpartition("/")[2])(name=TAP, layer=struct(keys)))
    resource = {
        "name": TAP,
        "version": nonce,
        "resource": runtime,
        "ttl": duration(_TTL_S) if keys else None,
    }
    return serialize(msg(_RESPONSE)(type_url=RUNTIME, nonce=nonce, resources=[resource]))


class TapStreams:
    """The RTDS and OTLP handlers for taps. They authenticate proxies, but do not register them."""

    def __init__(self, authenticate: Authenticate, watch_token: WatchToken, taps: Taps) -> None:
        self._authenticate = authenticate
        self._watch_token = watch_token
        self._taps = taps
        self._quota = Quota()

    def methods(self) -> Mapping[str, Method]:
        """Return the handlers by their paths. They raise StreamRefused."""
        return {RUNTIME_METHOD: self._serve_runtime, LOGS_METHOD: self._receive_entries}

    async def _serve_runtime(self, call: Call, on_admitted: Callable[[str], None]) -> None:
        with self._quota.counting(call, call.address):
            first = await read_request(call, REQUEST_BYTES_MAX, FIRST_REQUEST_TIMEOUT_S)
            node = NodeInfo(parse_request(_REQUEST, first).node.id)
            await self._authenticate(node, call.headers)
            on_admitted(node.id)
            self._quota.admit(call, node.id)
            with self._watch_token(node, call.headers, call.end):
                self._taps.connect(node.id, switch := _Switch(call))
                try:
                    while (data := await call.read(_ACKNOWLEDGEMENT_BYTES_MAX)) is not None:
                        switch.receive(parse_request(_REQUEST, data))
                        await asyncio.sleep(_ACKNOWLEDGEMENT_PAUSE_S)
                finally:
                    self._taps.disconnect(node.id, switch)

    async def _receive_entries(self, call: Call, on_admitted: Callable[[str], None]) -> None:
        node = NodeInfo(call.headers.get(NODE_HEADER, ""))
        await self._authenticate(node, call.headers)
        on_admitted(node.id)
        data = await read_request(call, _ENTRIES_BYTES_MAX, FIRST_REQUEST_TIMEOUT_S)
        try:
            # resource_logs, scope_logs, log_records, body, string_value
            self._taps.receive(node.id, lambda: list(_field(data, 1, 2, 2, 5, 1)))
        except DecodeError:
            raise StreamRefused("INVALID_ARGUMENT", "not an ExportLogsServiceRequest") from None
        call.finish(b"")


def _field(message: bytes, number: int, *below: int) -> Iterator[bytes]:
    """The values at a path of field numbers, as bytes: one text that is not UTF-8 must not spoil the other entries."""
    fields: Any = UnknownFieldSet(Empty.FromString(message))
    for field in fields:
        if field.field_number == number and isinstance(field.data, bytes):
            yield from _field(field.data, *below) if below else (field.data,)
