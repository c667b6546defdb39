"""Build transactions from resources, and submit them until the log has applied or rejected them.

This is the only module of `mesh` that imports `raftstore`. It is here because `cp`, `kds` and `kube` all use it.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from typing import Protocol

from msgspec.structs import replace

from mesh.documents.codec import encode_value
from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey
from mesh.tasks.backoff import Backoff
from raftstore.errors import Overloaded, StoreError
from raftstore.port import Store
from raftstore.types import Absent, Key, Outcome, Precondition, Put, Txn, VersionIs

log = logging.getLogger(__name__)

PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 5.0
VIEW_WAIT_S = 5.0


class ViewWaiter(Protocol):
    """A view that follows the log, such as `cp.runtime.view.live.LiveView`."""

    async def wait_for(self, index: int, timeout_s: float) -> bool:
        """Wait until the view includes a log index. Return False after the timeout."""
        ...


def put_of(resource: Resource) -> Put:
    """Return the write that stores a resource."""
    return Put(Key(*resource.key), encode_value(resource))


def require_unchanged(reader: Reader, key: ResourceKey) -> Precondition:
    """Return the precondition that a resource still has its version in `reader`, or is still absent."""
    stored = reader.get(*key)
    return Absent(Key(*key)) if stored is None else VersionIs(Key(*key), stored.version)


async def submit(txn: Txn, store: Store, *, pause_s_max: float = PAUSE_S_MAX) -> Outcome:
    """Return the outcome of a transaction, applied or not. Without a quorum, wait for one.

    All attempts have the same request id, so the transaction is applied at most once.

    Args:
        pause_s_max: The longest pause between two attempts, unless an overloaded store asks for a longer one.

    Raises:
        StoreError: Another attempt would not help.
    """
    txn = replace(txn, request_id=txn.request_id or secrets.token_hex(12))
    backoff = Backoff(PAUSE_S_MIN, pause_s_max)
    reported = ""
    while True:
        try:
            return await store.submit(txn)
        except StoreError as error:
            if not error.retry:
                raise
            pause_s = backoff.failed()
            if isinstance(error, Overloaded):
                pause_s = max(pause_s, error.retry_after_s)
            if str(error) != reported:
                reported = str(error)
                log.info("%s: waiting for the log: %s", txn.cause or txn.actor, reported)
            await asyncio.sleep(pause_s)


async def submit_and_wait(txn: Txn, store: Store, live: ViewWaiter) -> Outcome:
    """Like `submit`, but return only once the view includes the transaction."""
    outcome = await submit(txn, store)
    while not await live.wait_for(outcome.index, VIEW_WAIT_S):
        log.info("waiting for index %d of the store's feed", outcome.index)
    return outcome
