"""How far the views of all replicas have got. Any replica can ask, whereas only the leader knows Raft's progress."""

from __future__ import annotations

from collections.abc import Callable

from cp.runtime.view import clock
from cp.runtime.view.live import LiveView
from raftstore.port import Workers

_QUERY = b"index of the view"


def make_query_handler(live: LiveView, other: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
    """Return the function that answers the queries of workers. other: answers those that are not for index or clock."""
    own = {_QUERY: lambda: b"%d" % live.view.index, clock.QUERY: live.clock.respond}
    return lambda query: own[query]() if query in own else other(query)


async def view_indexes(workers: Workers | None, live: LiveView, node_id: str) -> dict[str, int]:
    """For each replica that answers in time, the index of its slowest worker's view. Raises Unavailable."""
    if workers is None:
        return {node_id: live.view.index}
    responses = await workers.query_workers(_QUERY)
    indexes = {
        member: [int(each) for each in reported if each.isdigit()] for member, reported in responses.items()
    }
    return {member: min(reported) for member, reported in indexes.items() if reported}
