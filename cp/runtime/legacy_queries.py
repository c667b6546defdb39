"""Translates worker queries to and from the unnamed formats of cluster version 2 (ADR 178).

A worker of that version cannot decode a named query, so the legacy formats are sent until the upgrade is finished.
Delete this module when version 2 is no longer supported; no other module knows these formats.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

import msgspec

from cp.runtime.queries import ERROR, OK, join_request, split_request
from mesh.features import Feature
from mesh.reader import Reader
from raftstore.errors import Unavailable
from raftstore.port import Workers

_CONSTANT_REQUESTS = {
    "clock": msgspec.msgpack.encode({"clock": True, "seen_after": 1e18}),
    "view-index": b"index of the view",
    "stalled-controllers": b"stalled controllers",
}
_JSON_PREFIXES = {"readability": b"who reads ", "tap": b"tap "}
_TRAFFIC = "traffic"  # a msgpack map without a prefix
_PLAIN_TEXT_RESPONSES = ("readability", "stalled-controllers")


class CompatibleWorkers:
    """Implements `Workers` for a cluster that may still have workers of cluster version 2."""

    def __init__(self, workers: Workers, view: Callable[[], Reader]) -> None:
        self._workers = workers
        self._view = view

    async def query_workers(self, query: bytes) -> Mapping[str, Sequence[bytes]]:
        refusal = Feature.NAMED_QUERIES.refusal(self._view())
        if not refusal:
            return await self._workers.query_workers(query)
        name, body = split_request(query)
        request = _to_legacy_request(name, body)
        if request is None:
            raise Unavailable(refusal)
        responses = await self._workers.query_workers(request)
        return {
            replica: [_from_legacy_response(name, message) for message in messages]
            for replica, messages in responses.items()
        }

    async def answer_queries(self, answer: Callable[[bytes], bytes]) -> None:
        await self._workers.answer_queries(partial(respond_in_either_format, answer))


def respond_in_either_format(respond: Callable[[bytes], bytes], message: bytes) -> bytes:
    """Respond in the format of the request, because the sender may not have applied the newest cluster version yet."""
    request = _from_legacy_request(message)
    if request is None:
        return respond(message)
    name, body = request
    return _to_legacy_response(name, respond(join_request(name, body)))


def _to_legacy_request(name: str, body: bytes) -> bytes | None:
    if name in _JSON_PREFIXES:
        return _JSON_PREFIXES[name] + body
    if name == _TRAFFIC:
        return msgspec.msgpack.encode(msgspec.json.decode(body))
    return _CONSTANT_REQUESTS.get(name)


def _from_legacy_request(message: bytes) -> tuple[str, bytes] | None:
    for name, constant in _CONSTANT_REQUESTS.items():
        if message == constant:
            return name, b"null"
    for name, prefix in _JSON_PREFIXES.items():
        if message.startswith(prefix):
            return name, message.removeprefix(prefix)
    try:
        fields = msgspec.msgpack.decode(message, type=dict[str, object])
    except msgspec.DecodeError:
        return None
    # Every traffic query has this field.
    return (_TRAFFIC, msgspec.json.encode(fields)) if "slot" in fields else None


def _to_legacy_response(name: str, message: bytes) -> bytes:
    if not message.startswith(OK):
        # The legacy formats have no errors; senders treat an empty response as a missing one.
        return b""
    body = message.removeprefix(OK)
    return msgspec.json.decode(body, type=str).encode() if name in _PLAIN_TEXT_RESPONSES else body


def _from_legacy_response(name: str, message: bytes) -> bytes:
    if name in _PLAIN_TEXT_RESPONSES:
        return OK + msgspec.json.encode(message.decode(errors="replace"))
    return OK + message if message else ERROR + b"the worker does not serve this query"
