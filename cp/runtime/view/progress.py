"""How far the views of all replicas have got. Any replica can ask, whereas only the leader knows Raft's progress."""

from __future__ import annotations

from cp.runtime.queries import NO_REQUEST, Query, ask_all
from cp.runtime.view.live import LiveView
from raftstore.port import Workers

VIEW_INDEX = Query("view-index", NO_REQUEST, int)


async def view_indexes(workers: Workers | None, live: LiveView, node_id: str) -> dict[str, int]:
    """For each replica that answers in time, the index of its slowest worker's view. Raises Unavailable."""
    if workers is None:
        return {node_id: live.view.index}
    responses = await ask_all(workers, VIEW_INDEX, None)
    return {replica: min(indexes) for replica, indexes in responses.by_replica.items() if indexes}
