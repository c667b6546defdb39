"""Writes the statuses and MeshTrusts of MeshIdentities (identity_status.py) while this replica is the leader."""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Sequence

from cp.pki.certificates.source_files import SourceFiles
from cp.pki.controllers.identity_status import changes_of, generated_secrets
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.leadership import leads
from cp.runtime.reconciliation.waiting import Wakeup
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.write.provisioning import RESYNC_S
from mesh.documents.codec import encode_value
from mesh.view import Change, Changes, View
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Absent, Commit, Delete, Key, Put, Txn, VersionIs

log = logging.getLogger(__name__)

# Seconds until the next attempt: after a failed write, or on a follower, which may become the leader.
RETRY_S = 1.0
_OWN = ("MeshIdentity", "MeshTrust")
_DECISIVE = frozenset({*_OWN, "Mesh", "Secret"})


async def reconcile_identities(config: Config, store: Store, live: LiveView) -> None:
    """Run until cancelled."""
    clock, wakeup = asyncio.get_running_loop().time, Wakeup()
    due: set[str] = set()

    def resync() -> None:
        due.update(each.mesh for kind in _OWN for each in live.view.list(kind))
        due.update(each.mesh for each in generated_secrets(live.view, None))
        wakeup.notify()

    def follow(view: View, changes: Changes, commit: Commit | None) -> None:
        for mesh in {key.mesh or key.name for key in changes.keys if key.kind in _DECISIVE}:
            if any(view.list(kind, mesh) for kind in _OWN):
                due.add(mesh)
                wakeup.notify()

    files, unsubscribe = SourceFiles(config.general.data_source_dir, resync), live.subscribe(follow)
    resync_s = clock()
    try:
        while True:
            if clock() >= resync_s:  # authorities expire
                resync_s = clock() + RESYNC_S
                resync()
            for mesh in sorted(due) if due and await leads(store) else ():
                await asyncio.sleep(0)
                due.discard(mesh)
                view = live.view
                changes = list(
                    changes_of(view, mesh, config.multizone.zone.name, files.read, live.clock.now())
                )
                if changes and not await _submit(store, _transaction(view, changes, config.raft.node_id)):
                    due.add(mesh)
            await wakeup.wait(clock() + RETRY_S if due else resync_s)
    finally:
        unsubscribe()
        files.close()


def _transaction(view: View, changes: Sequence[Change], node_id: str) -> Txn:
    """The changes, guarded by what they replace, and each MeshTrust by its identity."""
    read = {key for key, _ in changes}
    read |= {key._replace(kind="MeshIdentity") for key in read if key.kind == "MeshTrust"}
    stored = {Key(*key): view.get(*key) for key in sorted(read)}
    return Txn(
        writes=tuple(Put(Key(*key), encode_value(new)) if new else Delete(Key(*key)) for key, new in changes),
        guards=tuple(VersionIs(key, old.version) if old else Absent(key) for key, old in stored.items()),
        actor=ACTOR,
        cause="follows the MeshIdentities",
        request_id=f"identity-{secrets.token_hex(12)}",
        via=node_id,
    )


async def _submit(store: Store, txn: Txn) -> bool:
    try:
        return (await store.submit(txn)).applied
    except StoreError as error:
        log.debug("the status of MeshIdentities is not written yet: %s", error)
        return False
