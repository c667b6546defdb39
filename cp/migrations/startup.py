"""Commits the migration of a cluster whose version is below that of the previous release."""

import asyncio
import logging

from cp.limits import CATCH_UP_RETRY_S, INDEX_WAIT_S
from cp.migrations.steps import next_changes
from cp.runtime.provenance import ACTOR
from cp.runtime.view.cluster_version import upgrade_txn
from cp.runtime.view.live import LiveView
from mesh.records import CLUSTER_VERSION
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from raftstore.build import FIRST_VERSION, OLDEST_VERSION
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Delete, Key, Txn

log = logging.getLogger(__name__)

# Far below the limits of a transaction, even for large policies.
CHANGES_PER_TXN = 8


def _version_of(view: View) -> int:
    return CLUSTER_VERSION.get(view) or FIRST_VERSION


def needs_migration(view: View) -> bool:
    """Return whether a view that is not empty has the data of a former format."""
    return _version_of(view) < OLDEST_VERSION


def next_txn(view: View, mode: str) -> Txn:
    """Return the next transaction of a migration. The last one sets the cluster version.

    Each applies only if what it replaces is unchanged, so all workers of all replicas may try it at once.
    """
    version = _version_of(view)
    cause = f"the migration of cluster version {version}"
    changes = next_changes(view, version, mode)[:CHANGES_PER_TXN]
    if not changes:
        return upgrade_txn(view, OLDEST_VERSION, ACTOR, cause)
    records = {key: record for change in changes for key, record in change.items()}
    writes = (Delete(Key(*key)) if record is None else put_of(record) for key, record in records.items())
    preconditions = (require_unchanged(view, key) for key in (CLUSTER_VERSION.key(), *records))
    return Txn(tuple(writes), tuple(preconditions), actor=ACTOR, cause=cause)


async def migrate(store: Store, live: LiveView, mode: str) -> None:
    """Return once the view, which must not be empty, has a format that this build runs with. That may need a quorum."""
    if needs_migration(live.view):
        log.info(
            "the data has cluster version %d, and is migrated once a quorum runs this release",
            _version_of(live.view),
        )
    while needs_migration(live.view):
        await live.become_current(lambda: not needs_migration(live.view))
        if not needs_migration(live.view):
            return
        try:
            outcome = await store.submit(next_txn(live.view, mode))
        except StoreError as error:
            log.warning("the migration is repeated: %s", error)
            await asyncio.sleep(CATCH_UP_RETRY_S)
        else:
            await live.wait_for(outcome.index, INDEX_WAIT_S)
