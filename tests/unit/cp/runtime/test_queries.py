"""Queries between workers and to zones, and their formats during an upgrade."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec
import pytest

from cp.observability.traffic import edges
from cp.observability.traffic.service import WORKER_TRAFFIC
from cp.runtime.legacy_queries import CompatibleWorkers, respond_in_either_format
from cp.runtime.queries import ERROR, Query, WorkerQueryServer, ask_all
from cp.runtime.reconciliation.stalls import STALLED_CONTROLLERS
from cp.runtime.view.clock import CLOCK, Reading
from cp.runtime.view.progress import VIEW_INDEX
from cp.runtime.view.unreadable import READABILITY, Readability
from cp.zones.queries.serving import ZoneQueryServer
from kds.kuma.proxy_requests import CannotInspect
from mesh.features import version_record
from mesh.resource import ResourceKey
from mesh.view import View
from raftstore.errors import Unavailable

LENGTH = Query("length", str, int)
EDGE = edges.Source("default", "web"), edges.Target(edges.TAGGED, "default", "db")
TRAFFIC = edges.Query(1.5, series=(EDGE,), slot=7, degraded=frozenset({"db"}))


class OneWorker:
    def __init__(self, answer: Callable[[bytes], bytes]) -> None:
        self.answer = answer

    async def query_workers(self, query: bytes) -> Mapping[str, Sequence[bytes]]:
        return {"cp-1": [self.answer(query)]}

    async def answer_queries(self, answer: Callable[[bytes], bytes]) -> None:
        self.answer = answer


def cluster(version: int, answer: Callable[[bytes], bytes]) -> CompatibleWorkers:
    return CompatibleWorkers(OneWorker(answer), lambda: View.of([version_record(version)]))


@pytest.mark.parametrize(
    ("query", "body", "error"),
    [
        (Query("future", str, int), "abc", "unknown query 'future'"),
        (Query("length", int, int), 1, "the query 'length' is invalid"),
        (Query("length", str, str), "abc", "Expected `str`"),
    ],
)
async def test_an_unknown_or_invalid_query_gets_an_error(
    query: Query[Any, Any], body: object, error: str
) -> None:
    server = WorkerQueryServer()
    server.serve(LENGTH, len)
    workers = cluster(3, server.respond)
    responses = await ask_all(workers, query, body)
    assert responses.by_replica == {"cp-1": []}
    assert error in responses.errors["cp-1"]
    assert (await ask_all(workers, LENGTH, "abc")).by_replica == {"cp-1": [3]}


@pytest.mark.parametrize("message", [b"", b"something else", msgspec.msgpack.encode({"future": True})])
def test_an_unnamed_message_is_not_taken_for_a_traffic_query(message: bytes) -> None:
    server = WorkerQueryServer()
    server.serve(WORKER_TRAFFIC, lambda _: b"traffic")
    assert respond_in_either_format(server.respond, message).startswith(ERROR + b"unknown query")


async def test_a_zone_refuses_an_unknown_query() -> None:
    with pytest.raises(CannotInspect, match="does not know the query 'clock'"):
        await ZoneQueryServer().respond(CLOCK.name, b"null")


@pytest.mark.parametrize(
    ("query", "body", "response", "legacy_request", "legacy_response"),
    [
        (
            CLOCK,
            None,
            Reading(1.5, None),
            msgspec.msgpack.encode({"clock": True, "seen_after": 1e18}),
            b"[1.5,null]",
        ),
        (VIEW_INDEX, None, 7, b"index of the view", b"7"),
        (STALLED_CONTROLLERS, None, "a, b", b"stalled controllers", b"a, b"),
        (STALLED_CONTROLLERS, None, "", b"stalled controllers", b""),
        (
            READABILITY,
            [(ResourceKey("Mesh", "", "a"), 4)],
            Readability.UNREADABLE,
            b'who reads [[["Mesh","","a"],4]]',
            b"not read",
        ),
        (Query("tap", dict, dict), {"id": "a"}, {"workers": 1}, b'tap {"id":"a"}', b'{"workers":1}'),
        (WORKER_TRAFFIC, TRAFFIC, b"pending", msgspec.msgpack.encode(TRAFFIC), b"pending"),
    ],
    ids=lambda value: value.name if isinstance(value, Query) else "",
)
async def test_workers_of_cluster_version_2_can_ask_and_be_asked(
    query: Query[Any, Any], body: object, response: object, legacy_request: bytes, legacy_response: bytes
) -> None:
    older = cluster(2, {legacy_request: legacy_response}.__getitem__)
    assert (await ask_all(older, query, body)).by_replica == {"cp-1": [response]}

    server = WorkerQueryServer()
    server.serve(query, lambda received: response if received == body else None)
    assert respond_in_either_format(server.respond, legacy_request) == legacy_response


async def test_a_new_query_is_not_sent_until_the_upgrade_is_finished() -> None:
    with pytest.raises(Unavailable, match="finish-upgrade"):
        await ask_all(cluster(2, WorkerQueryServer().respond), LENGTH, "abc")
