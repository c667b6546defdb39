"""A watch over HTTP that moves from replica to replica, and records what it received, in order.

Server-sent events are converted to feed items. When a stream is interrupted, the watch resumes at the next
replica after the last index. If that is compacted, it requests a new snapshot, which must not be older than
what it has received.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

from chaos.consistency.history import MESH, PLURAL, Unforeseen, key_of, told_by_watch, value_of
from chaos.guarantees import Violation
from chaos.harness.api_client import FAILURES, ApiClient, events
from raftmesh_api.headers import MIN_INDEX_HEADER
from raftstore.types import (
    Bookmark,
    FeedItem,
    Record,
    SnapshotChunk,
    SnapshotEnd,
    SnapshotStart,
)

SILENCE_S = 15.0  # there is a bookmark every 10 s
RETRY_S = 0.1
CONNECT_S = 2.0


class Watcher:
    """Watches all resources of our kind from index `after` on. `items` is what it received."""

    def __init__(self, urls: Sequence[str], after: int, headers: Mapping[str, str] | None = None) -> None:
        self.items: list[FeedItem] = []
        self.position = after
        self.resumed = 0
        self.found: list[Violation] = []
        self._api = ApiClient(headers=headers, timeout_s=None, connect_s=CONNECT_S, read_timeout_s=SILENCE_S)
        self._urls = urls
        self._anew = False

    async def run(self) -> None:
        """Run until cancelled."""
        async with self._api:
            await self._follow()

    async def _follow(self) -> None:
        turn = 0
        while True:
            try:
                async for event, body in self._stream(self._urls[turn % len(self._urls)]):
                    self._take(event, body)
                    if self._anew:
                        break
            except FAILURES:
                pass  # the replica is not available; resume at the next one
            turn += 1
            self.resumed += 1
            await asyncio.sleep(RETRY_S)

    async def _stream(self, url: str) -> AsyncIterator[tuple[str, Any]]:
        """The messages of one stream: (event, body)."""
        query = {"watch": "true"} if self._anew else {"watch": "true", "since": str(self.position)}
        headers = {MIN_INDEX_HEADER: str(self.position)} if self._anew else {}
        path = f"{url}/meshes/{MESH}/{PLURAL}"
        async with self._api.open("GET", path, params=query, headers=headers) as response:
            if response.status == 410:
                self._anew = True
            elif response.status == 200:
                async for event in events(response):
                    yield event.name, json.loads(event.data)
            elif response.status not in (
                404,
                429,
                503,
            ):  # 404: the replica has just started, and its view has no meshes yet
                self.found.append(Unforeseen(f"a watch was answered {response.status}"))

    def _take(self, event: str, body: Any) -> None:
        if event == "commit":
            self.items.append(told_by_watch(body))
        elif event == "bookmark":
            self.items.append(Bookmark(body["index"]))
        elif event == "compacted":
            self._anew = True
            return
        elif event == "snapshot":
            self._snapshot(body)
        else:
            self.found.append(Unforeseen(f"a watch sent the unknown event {event!r}"))
        self.position = max(self.position, body["index"])

    def _snapshot(self, body: Any) -> None:
        """Process one message of a snapshot; only its last one contains the size."""
        index = body["index"]
        records = tuple(
            Record(key_of(item["name"]), value_of(item).encode(), 0, 0, 0) for item in body["items"]
        )
        if self.items and isinstance(self.items[-1], SnapshotChunk):
            start = next(i for i in reversed(self.items) if isinstance(i, SnapshotStart))
            self.items[self.items.index(start)] = SnapshotStart(index, start.records + len(records))
        else:
            self.items.append(SnapshotStart(index, len(records)))
        self.items.append(SnapshotChunk(records))
        if body["last"]:
            self.items.append(SnapshotEnd(index))
            self._anew = False
