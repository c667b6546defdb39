"""The interface of the store for all other packages.

It has two implementations: one in the same process (the embedded cluster with one replica), and one over a Unix socket
between a replica's store process and its workers. Observers on other machines are replicas too: they receive the log,
and their workers use their own store.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from raftstore.types import FeedItem, Outcome, Txn


@dataclass(frozen=True, slots=True)
class Member:
    """The status of one replica from the point of view of this one. Only the leader knows match_index.

    wanted: the role of a pending membership change (voter or removed), or "".
    release, version: of its build, and the newest cluster version that this supports; "" and 0 if it is not connected.
    duplicate: the hosts of a second process with its ID that was refused within the last hour, and of the first one.
    failure: why the last connection to it failed or was refused; "" while it is connected.
    """

    id: str
    address: str
    role: str  # leader | follower | candidate | observer | removed (of itself) | unknown
    connected: bool
    match_index: int | None = None
    wanted: str = ""
    release: str = ""
    version: int = 0
    duplicate: tuple[str, str] | None = None
    failure: str = ""


@dataclass(frozen=True, slots=True)
class Status:
    """The current status of the cluster from the point of view of this replica."""

    id: str
    cluster_id: str
    role: str
    leader: str | None
    term: int
    commit_index: int
    applied_index: int
    durable_index: int
    has_quorum: bool
    members: tuple[Member, ...]
    read_only_reason: str = ""  # e.g. "disk full"; "" when writes are possible
    # The ID and the host of each replica that keeps connecting, although it is not a member.
    non_members: tuple[tuple[str, str], ...] = ()
    sync_s: float = 0.0  # the median duration of the log's recent syncs; 0 if there were too few


@dataclass(frozen=True, slots=True)
class Checksum:
    """The checksum of all records at `index`; equal for equal content. sum: see raftstore/state/checksum.py."""

    index: int
    sum: int


class Store(Protocol):
    """The log, used through one replica. Errors: see raftstore/errors.py."""

    async def submit(self, txn: Txn, *, timeout_s: float = 5.0) -> Outcome:
        """Commit `txn` through the leader; return its outcome once it is applied on this replica.

        Raises Unavailable, UnknownOutcome, Overloaded, TooLarge.
        """
        ...

    async def read_index(self, *, timeout_s: float = 5.0) -> int:
        """A read of the applied state is linearizable if that has reached this index (ReadIndex)."""
        ...

    def feed(self, after: int | None = None) -> AsyncIterator[FeedItem]:
        """The applied events after index `after`. None: a snapshot, then new events. OLDEST: a snapshot of the oldest
        state that is kept, then all events since.

        Raises Compacted if `after` is compacted.
        """
        ...

    async def checksum(self) -> Checksum:
        """The checksum of the state at the end of the feed. May take seconds if there are many records."""
        ...

    async def status(self) -> Status: ...

    async def close(self) -> None: ...


@runtime_checkable
class Operable(Protocol):
    """A store that can be operated (raftstore.replica.administration.Admin)."""

    async def transfer(self, to: str) -> None: ...

    async def add(self, node_id: str, address: str, voter: bool = True, replaces: str = "") -> str: ...

    async def promote(self, node_id: str) -> str: ...

    async def remove(self, node_id: str) -> str: ...

    async def snapshot(self) -> int: ...


@runtime_checkable
class Workers(Protocol):
    """All workers of all replicas, for state that is not in the log. An embedded store has only one, and lacks this."""

    async def query_workers(self, query: bytes) -> Mapping[str, Sequence[bytes]]:
        """For each member, the responses that its workers gave in time, with the caller's own. Raises Unavailable."""
        ...

    async def answer_queries(self, answer: Callable[[bytes], bytes]) -> None:
        """Answer the queries of all workers until cancelled, also across restarts of the store."""
        ...
