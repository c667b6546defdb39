"""Concurrent clients of every replica, which record all answers.

    writers    put, delete, and transactions of two keys, each with a request id, repeated
               through the next replica until the outcome is known
    updaters   conditional writes without a request id, each sent once; a rejection counts as a read
    readers    linearizable reads of one key and of a pair, and reads that carry an index
    watchers   one stream per replica, resumed at the next one when it is interrupted

A key is replaced by a new one after some operations, because the checker's search grows with the history of
a key.
"""

import asyncio
import contextlib
import itertools
import random
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from uuid import uuid4

from aiohttp import ClientConnectorError

from chaos.consistency.history import (
    ABSENT,
    MESH,
    PLURAL,
    History,
    Stalled,
    Unforeseen,
    document,
    key_of,
    value_of,
)
from chaos.consistency.linearizability import Operation
from chaos.consistency.watch_client import Watcher
from chaos.guarantees import Acked, Atomic, ReadAt, Served
from chaos.harness.api_client import FAILURES, ApiClient
from chaos.waiting import Timeout, eventually
from cp.limits import INDEX_WAIT_S
from raftmesh_api.headers import REQUEST_ID_HEADER
from raftmesh_api.transport.responses import ApiResponse
from raftstore.types import Key, Outcome

SLOTS = 5
OPERATIONS_PER_KEY = 150
REQUEST_S = 3.0
# A replica without a quorum waits for one before it responds, and that late response must be checked, too.
PATIENT_REQUEST_S = 3 * INDEX_WAIT_S
CONNECT_S = 1.0
SETTLE_S = 60.0  # time for a write or a watcher after all faults have ended
PAUSE_S = 0.01
RETRY_S = 0.05
PATH = f"/meshes/{MESH}/{PLURAL}"


class Workload:
    """Clients of `replicas` (name -> base URL of the API); `label` distinguishes runs."""

    def __init__(
        self,
        replicas: Mapping[str, str],
        label: str,
        *,
        headers: Mapping[str, str] | None = None,
        writers: int = 2,
        pause_s: float = PAUSE_S,
    ) -> None:
        """headers: sent with every request, for example a token."""
        self.history = History()
        self.last_ack = time.monotonic()
        self.longest_gap_s = 0.0
        self._names, self._urls = list(replicas), list(replicas.values())
        self._label = label
        self._headers = headers
        self._writers = writers
        self._pause_s = pause_s
        self._random = random.Random(label)
        self._values = itertools.count(1)
        self._used: dict[str, int] = {}
        self._newest = 0  # the largest index that any client has received
        self._stopping = asyncio.Event()
        self._give_up = asyncio.Event()
        self._api = ApiClient(headers=headers, timeout_s=REQUEST_S, connect_s=CONNECT_S)
        # Its writes have no request ID. If one were sent again, a refused connection would hide that it was applied.
        self._patient_api = ApiClient(
            headers=headers, timeout_s=PATIENT_REQUEST_S, connect_s=CONNECT_S, resends=False
        )
        self._clients: list[asyncio.Task[None]] = []
        self._watchers: dict[str, Watcher] = {}
        self._watching: list[asyncio.Task[None]] = []

    @property
    def acknowledged(self) -> int:
        return len(self.history.acked)

    async def start(self) -> None:
        """Start the clients. Raises Stalled if the cluster accepts no write."""
        await self._api.__aenter__()
        await self._patient_api.__aenter__()
        self.history.start = await self._mark("first")
        self.history.acked.clear()
        self.last_ack = time.monotonic()
        for number, name in enumerate(self._names):
            urls = self._urls[number:] + self._urls[:number]
            watcher = Watcher(urls, self.history.start, self._headers)
            self._watchers[f"that began at {name}"] = watcher
            self._watching.append(asyncio.create_task(watcher.run()))
            loops: list[Callable[[int], Awaitable[None]]] = [self._write_once] * self._writers
            loops += [self._race_conditions, self._read_once, self._read_pair]
            self._clients += [asyncio.create_task(self._client(number, work)) for work in loops]

    async def stop(self) -> History:
        """Stop the clients, and wait until each outcome is known and each watcher has received the last event."""
        self._stopping.set()
        asyncio.get_running_loop().call_later(SETTLE_S, self._give_up.set)
        try:
            await asyncio.gather(*self._clients)
            self.history.end = await self._mark("last")
            await self._watchers_reach(self.history.end)
        finally:
            await self.close()
        for name, watcher in self._watchers.items():
            self.history.watches[name] = watcher.items
            self.history.found += watcher.found
        return self.history

    async def close(self) -> None:
        """Stop everything immediately, also after an error."""
        for task in (*self._clients, *self._watching):
            task.cancel()
        await asyncio.gather(*self._clients, *self._watching, return_exceptions=True)
        await self._api.close()
        await self._patient_api.close()

    async def _mark(self, name: str) -> int:
        """Write once, which must succeed. Returns the index."""
        value = f"{name}-{uuid4().hex[:8]}"
        key = f"{self._label}-{name}"
        deadline = time.monotonic() + SETTLE_S
        while time.monotonic() < deadline:
            index = await self._decided(0, "PUT", f"{PATH}/{key}", document(key, value), {key: value})
            if index:
                return index
        raise Stalled(f"no write succeeded within {SETTLE_S:g} s, although there is no fault")

    async def _watchers_reach(self, index: int) -> None:
        def lagging() -> dict[str, int]:
            positions = {name: watcher.position for name, watcher in self._watchers.items()}
            return {name: position for name, position in positions.items() if position < index}

        with contextlib.suppress(Timeout):
            await eventually(lambda: not lagging(), within_s=SETTLE_S, poll_s=RETRY_S)
        for name, position in lagging().items():
            self.history.found.append(
                Stalled(f"the watch {name} stands at {position}, and the log ends at {index}")
            )

    async def _client(self, home: int, work: Callable[[int], Awaitable[None]]) -> None:
        while not self._stopping.is_set():
            with contextlib.suppress(*FAILURES):
                await work(home)
            await asyncio.sleep(self._pause_s * (0.5 + self._random.random()))

    def _key(self, prefix: str) -> str:
        """A key that is in use; after some operations a new one replaces it."""
        slot = f"{self._label}-{prefix}{self._random.randrange(SLOTS)}"
        self._used[slot] = self._used.get(slot, 0) + 1
        return f"{slot}-{self._used[slot] // OPERATIONS_PER_KEY}"

    # --- writes -----------------------------------------------------------------------------------

    async def _write_once(self, home: int) -> None:
        value = f"v{next(self._values)}"
        draw = self._random.random()
        if draw < 0.2:
            key = self._key("pair")
            names = (f"{key}-a", f"{key}-b")
            operations = [{"op": "put", "resource": document(name, value)} for name in names]
            writes = dict.fromkeys(names, value)
            await self._write(home, key, value, "POST", "/transactions", {"operations": operations}, writes)
            return
        key = self._key("key")
        if draw < 0.3:
            await self._write(home, key, ABSENT, "DELETE", f"{PATH}/{key}", None, {key: None})
        else:
            await self._write(home, key, value, "PUT", f"{PATH}/{key}", document(key, value), {key: value})

    async def _write(
        self,
        home: int,
        key: str,
        value: str,
        method: str,
        path: str,
        body: object,
        writes: Mapping[str, str | None],
    ) -> None:
        """Write once, and record it as an operation of the history unless it was refused."""
        called = time.monotonic()
        index = await self._decided(home, method, path, body, writes)
        if index == 0:
            return
        returned = time.monotonic() if index is not None else None
        self.history.unknown += index is None
        self.history.operations.append(Operation(self._names[home], key, called, returned, write=value))

    async def _decided(
        self, home: int, method: str, path: str, body: object, writes: Mapping[str, str | None]
    ) -> int | None:
        """Repeat a write until its outcome is known. Returns its index, 0 if it was refused, or None if
        the outcome stayed unknown until the end.
        """
        request_id = uuid4().hex
        doubt = False
        for turn in itertools.count(home):
            if self._give_up.is_set():
                return None if doubt else 0
            asked = time.monotonic()
            try:
                answer = await self._ask(turn, method, path, body, request_id)
            except FAILURES:
                doubt = True
                await asyncio.sleep(RETRY_S)
                continue
            if answer.status in (200, 201):
                self._served(turn, f"{method} {path}", asked)
                self._acknowledged(request_id, answer.index, writes)
                return answer.index
            if answer.status == 409 or (answer.status == 404 and method == "DELETE"):
                return None if doubt else 0
            if answer.status == 504:
                doubt = True
            elif answer.status not in (429, 503):
                found = f"{method} {path} was answered {answer.status}: {answer.body}"
                self.history.found.append(Unforeseen(found))
                return None
            await asyncio.sleep(RETRY_S)
        raise AssertionError("itertools.count has an end")

    def _acknowledged(self, request_id: str, index: int, writes: Mapping[str, str | None]) -> None:
        told: tuple[tuple[Key, bytes | None], ...] = tuple(
            (key_of(name), None if value is None else value.encode()) for name, value in writes.items()
        )
        self.history.acked.append(Acked(request_id, Outcome(index), told))
        self._newest = max(self._newest, index)
        now = time.monotonic()
        self.longest_gap_s = max(self.longest_gap_s, now - self.last_ack)
        self.last_ack = now

    def _served(self, turn: int, what: str, asked: float) -> None:
        name = self._names[turn % len(self._names)]
        self.history.served.append(Served(name, what, asked, time.monotonic()))

    # --- conditional writes -----------------------------------------------------------------------

    async def _race_conditions(self, home: int) -> None:
        """Read a key at another replica, then try to replace, create and delete it at this one, concurrently."""
        key = self._key("key")
        version = version_of(await self._ask(home + 1, "GET", f"{PATH}/{key}"))
        await asyncio.gather(
            self._write_if(home, key, f"v{next(self._values)}", version),
            self._write_if(home, key, f"v{next(self._values)}", 0),
            self._write_if(home, key, ABSENT, None),
        )

    async def _write_if(self, home: int, key: str, value: str, version: int | None) -> None:
        """Send one write as curl or Terraform would, and record its outcome.

        Args:
            version: The version that the key must have: 0 if it must not exist, None for any.
        """
        method, body = ("DELETE", None) if value == ABSENT else ("PUT", document(key, value))
        url = f"{self._urls[home]}{PATH}/{key}"
        called = time.monotonic()
        write = Operation(self._names[home], key, called, None, write=value)
        try:
            answer = await self._patient_api.ask(method, url, body=body, headers=_condition(version))
        except ClientConnectorError:
            return  # nothing was sent
        except FAILURES:
            answer = None
        if answer is None or answer.status == 504:
            self.history.unknown += 1
            self.history.operations.append(write)
        elif answer.status in (200, 201):
            request_id = answer.headers[REQUEST_ID_HEADER]
            self._served(home, f"{method} {url}", called)
            self._acknowledged(request_id, answer.index, {key: value or None})
            self.history.operations.append(replace(write, returned=time.monotonic()))
            if version is not None:
                self.history.required_versions[request_id] = version
        elif answer.status == 412 or (answer.status == 404 and method == "DELETE"):
            # The client acts on the state that a rejection reports, so that must be current.
            self.history.rejected += 1
            self._read(home, key, called, value_of(answer.body.get("current")))
        elif answer.status not in (409, 429, 503):
            self.history.found.append(
                Unforeseen(f"{method} {url} was answered {answer.status}: {answer.body}")
            )

    # --- reads ------------------------------------------------------------------------------------

    async def _read_once(self, home: int) -> None:
        """A linearizable read, and one that must see the largest index that any client has received."""
        key = self._key("key")
        called = time.monotonic()
        answer = await self._ask(home, "GET", f"{PATH}/{key}?consistency=linearizable")
        if answer.status in (200, 404):
            found = value_of(answer.body if answer.status == 200 else None)
            self._read(home, key, called, found)
        after = self._newest
        answer = await self._ask(home, "GET", f"{PATH}/{key}?index={after}")
        if answer.status in (200, 404):
            version = version_of(answer) if answer.status == 200 else 0
            self.history.reads.append(ReadAt(self._names[home], key_of(key), after, version))

    async def _read_pair(self, home: int) -> None:
        """Read two keys at one index. Only transactions write them, so they count as one register."""
        key = self._key("pair")
        called = time.monotonic()
        answer = await self._ask(home, "GET", f"{PATH}?name={key}-&size=1000&consistency=linearizable")
        if answer.status != 200:
            return
        names = (f"{key}-a", f"{key}-b")
        values = {item["name"]: value_of(item) for item in answer.body["items"] if item["name"] in names}
        if len(set(values.values())) > 1 or len(values) == 1:
            self.history.found.append(Atomic(f"a read of {key} returned a part of a transaction: {values}"))
        else:
            self._read(home, key, called, values.get(names[0], ABSENT))

    def _read(self, home: int, key: str, called: float, value: str) -> None:
        self._served(home, f"a linearizable read of {key}", called)
        self.history.operations.append(
            Operation(self._names[home], key, called, time.monotonic(), read=value)
        )

    async def _ask(
        self, turn: int, method: str, path: str, body: object = None, request_id: str = ""
    ) -> ApiResponse:
        headers = {REQUEST_ID_HEADER: request_id} if request_id else {}
        url = self._urls[turn % len(self._urls)] + path
        return await self._api.ask(method, url, body=body, headers=headers)


def _condition(version: int | None) -> dict[str, str]:
    if version is None:
        return {}
    return {"If-Match": f'"{version}"'} if version else {"If-None-Match": "*"}


def version_of(answer: ApiResponse) -> int:
    """The version of the resource in an answer; 0 if it has none."""
    etag = answer.headers.get("ETag", "").strip('"')
    return int(etag) if etag.isdecimal() else 0
