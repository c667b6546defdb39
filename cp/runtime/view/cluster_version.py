"""Set the cluster version, which enables features (mesh/features.py), when a cluster is founded or upgraded."""

import asyncio
import contextlib

from cp.limits import CATCH_UP_RETRY_S, INDEX_WAIT_S
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from mesh.features import OLDEST, version_record
from mesh.reader import Reader
from mesh.records import CLUSTER_VERSION, LINK_STATUS, STRICT_PROFILE
from mesh.records.links import LinkStatus
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from raftstore import build
from raftstore.errors import StoreError
from raftstore.port import Status, Store
from raftstore.state.cluster_version import put_version
from raftstore.types import Txn


def upgrade_txn(view: View, version: int, actor: str, cause: str) -> Txn:
    """Return the transaction that sets the cluster version, both in the workers' record and in the stores' record.

    It applies only if the version has not changed since `view`.
    """
    writes = (put_of(version_record(version)), put_version(version))
    return Txn(writes, (require_unchanged(view, CLUSTER_VERSION.key()),), actor=actor, cause=cause)


def _founding_txn(view: View, actor: str, is_strict: bool) -> Txn:
    """Return a new cluster's first transaction, which sets its version and its security profile.

    The profile is part of it so that no view ever has resources without the profile.
    """
    txn = upgrade_txn(view, build.VERSION, actor, "a new cluster")
    if not is_strict:
        return txn
    return Txn(
        (*txn.writes, put_of(STRICT_PROFILE.resource(True))), txn.preconditions, actor=actor, cause=txn.cause
    )


def target_of(status: Status) -> int:
    """Return the newest cluster version that any connected member supports."""
    return max(member.version for member in status.members)


def upgrade_blockers(status: Status) -> list[str]:
    """Return a message with the remedy for each member that prevents an upgrade to the version `target_of(status)`."""
    target = target_of(status)
    return [
        f"{member.id} runs raftmesh {member.release}, which does not support cluster version {target}: upgrade it"
        if member.version
        else f"{member.id} is not connected, so its release is unknown: start it, or remove it from the cluster"
        for member in status.members
        if member.version < target
    ]


def zones_below(config: Config, reader: Reader, version: int) -> list[LinkStatus]:
    """Return the links of Global's raftmesh zones that have not reported this cluster version, or a newer one."""
    links = LINK_STATUS.values(reader) if config.mode == "global" else ()
    return [link for link in links if link.protocol == "events" and zone_version(link) < version]


def zone_version(link: LinkStatus) -> int:
    """Return the cluster version of a raftmesh zone; the oldest one if the zone has not reported it."""
    return link.peer_cluster_version or OLDEST


def unfinished_zone(link: LinkStatus) -> str:
    """Describe a zone that `zones_below` has returned, with the remedy."""
    state = f"at cluster version {zone_version(link)} (raftmesh {link.peer_version:.20})"
    remedy = "upgrade it, and run `raftmesh cluster finish-upgrade` there"
    if link.connected:
        return f"zone {link.zone} is {state}: {remedy}"
    removal = f"if it is gone for good, run `raftmesh zone remove {link.zone}`"
    return f"zone {link.zone} is not connected, and was last {state}: connect it, {remedy}, or, {removal}"


async def start_at_newest(store: Store, live: LiveView, actor: str, *, is_strict: bool) -> None:
    """Give an empty cluster the newest cluster version and its security profile. Return once the view is not empty."""
    while not len(live.view):
        await live.become_current(lambda: len(live.view) > 0)
        if len(live.view):
            return
        with contextlib.suppress(StoreError):
            outcome = await store.submit(_founding_txn(live.view, actor, is_strict))
            if await live.wait_for(outcome.index, INDEX_WAIT_S) and len(live.view):
                return
        await asyncio.sleep(CATCH_UP_RETRY_S)
