"""The leader makes joined replicas voters, in place of lost ones if there are any.

A replica whose vote would make the number of voters even stays an observer, as a standby for the next lost voter.

It only issues the commands that an operator would. The store carries them out as single-server changes, and removes
a voter only while a majority of the others is connected (raftstore/state/membership_record.py).
"""

import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from cp.membership.admission import is_voter
from cp.pki.encryption.store import EncryptedStore
from cp.runtime.reconciliation.controller import Context, Controller, single_key
from cp.runtime.reconciliation.reconciler import Result, RetryLater, Writes
from mesh.records import JOINING_REPLICA
from mesh.records.record import RECORD_KIND
from mesh.records.values import JoiningReplica
from mesh.view import View
from raftstore.consensus.entry_types import VOTERS_MAX
from raftstore.errors import StoreError
from raftstore.membership.controller import CAUGHT_UP_ENTRIES
from raftstore.port import Member, Operable, Status

log = logging.getLogger(__name__)

POLL_S = 0.5
# Two voters stop when either fails, so they are worse than one.
VOTERS_MIN = 3
# A voter that only restarts is back within this time.
LOST_AFTER_S = 10.0
# A standby with the cluster secret is removed after this long, and joins again if it returns.
STANDBY_LOST_AFTER_S = 60.0
# How long an ID stays reserved for a replica whose request broke off before it became a member.
RESERVED_S = 60


class Promotion(NamedTuple):
    """An observer that is due to become a voter.

    Attributes:
        replaces: The ID of the voter that is removed in exchange, or "".
    """

    member: Member
    replaces: str = ""


def next_promotion(
    status: Status, joining: Mapping[str, JoiningReplica], unreachable_s: Mapping[str, float]
) -> Promotion | None:
    """Return the promotion that is due, or None.

    Args:
        status: The leader's.
        unreachable_s: For how many seconds each disconnected member has been so.
    """
    if any(member.wanted for member in status.members):
        return None
    voters = {member.id for member in status.members if is_voter(member)}
    wanted = {node_id for node_id, replica in joining.items() if replica.is_voter} - voters
    ready = [member for member in status.members if member.id in wanted and _has_caught_up(member, status)]
    if len(voters) + len(ready) < VOTERS_MIN or not ready:
        return None
    for member in ready:
        replaces = joining[member.id].replaces
        if replaces in voters:
            return Promotion(member, replaces)
        # Its predecessor was removed at the join, but another replica may have filled that gap.
        if replaces and len(voters) % 2 == 0:
            return Promotion(member)
    if unreachable := sorted(voters & unreachable_s.keys()):
        lost = max(unreachable, key=unreachable_s.__getitem__)
        return Promotion(ready[0], lost) if unreachable_s[lost] >= LOST_AFTER_S else None
    if len(voters) < VOTERS_MIN or len(voters) % 2 == 0:
        return Promotion(ready[0])
    # Surplus hosts from a template are about to replace the present ones, which would leave dead voters behind.
    invited = [member for member in ready if not joining[member.id].has_cluster_secret]
    return Promotion(invited[0]) if len(invited) >= 2 and len(voters) < VOTERS_MAX else None


def lost_standby(
    status: Status, joining: Mapping[str, JoiningReplica], unreachable_s: Mapping[str, float]
) -> str:
    """Return a joined replica without a vote that is to be removed, or ""."""
    pending = {member.id for member in status.members if member.wanted == "voter"}
    for node_id, replica in joining.items():
        # An unfinished promotion blocks every other change of the members.
        is_removable = replica.has_cluster_secret or node_id in pending
        if is_removable and unreachable_s.get(node_id, 0.0) >= STANDBY_LOST_AFTER_S:
            return node_id
    return ""


def is_finished(replica: JoiningReplica, member: Member | None, now_s: float) -> bool:
    """Return whether a join needs its record no longer, because it is complete or abandoned."""
    if member is None:
        return abs(now_s - replica.admitted_s) > RESERVED_S
    return is_voter(member) or (member.connected and not replica.is_voter)


def _has_caught_up(member: Member, status: Status) -> bool:
    index = member.match_index or 0
    return member.connected and index > 0 and index + CAUGHT_UP_ENTRIES >= status.commit_index


@dataclass
class Promoter:
    """Promotes joining replicas during one period of leadership.

    Attributes:
        unreachable_since: The event-loop time since which each member has been disconnected.
    """

    context: Context
    unreachable_since: dict[str, float] = field(default_factory=dict)

    async def reconcile(self, key: None, view: View, now: float) -> Result:
        """Take the next step for the replicas that are joining."""
        records = {node_id: JOINING_REPLICA.get(view, node_id) for node_id in JOINING_REPLICA.suffixes(view)}
        joining = {node_id: replica for node_id, replica in records.items() if replica is not None}
        if not joining:
            # Voters are not watched meanwhile, and may return.
            self.unreachable_since = {}
            return None
        try:
            return await self._advance(joining, view, now)
        except StoreError as error:
            self.unreachable_since = {}
            raise RetryLater(str(error)) from error

    async def _advance(self, joining: Mapping[str, JoiningReplica], view: View, now: float) -> Result:
        store = self.context.services.get(EncryptedStore)
        status = await store.status()
        members = {member.id: member for member in status.members}
        for node_id, replica in joining.items():
            if is_finished(replica, members.get(node_id), self.context.live.clock.now()):
                key = JOINING_REPLICA.key(node_id)
                cause = f"{node_id} is no longer joining"
                return Writes.of(view, {key: None}, cause, is_progress=True)
        unreachable = [member.id for member in status.members if not member.connected]
        self.unreachable_since = {peer: self.unreachable_since.get(peer, now) for peer in unreachable}
        unreachable_s = {peer: now - since for peer, since in self.unreachable_since.items()}
        promotion = next_promotion(status, joining, unreachable_s)
        if promotion is not None and isinstance(store.inner, Operable):
            member, replaces = promotion
            if replaces:
                log.warning("%s replaces the voter %s, which is removed", member.id, replaces)
                await store.inner.add(member.id, member.address, True, replaces)
            else:
                await store.inner.promote(member.id)
        elif (lost := lost_standby(status, joining, unreachable_s)) and isinstance(store.inner, Operable):
            log.warning("the standby %s cannot be reached, and is removed", lost)
            await store.inner.remove(lost)
        return now + POLL_S


CONTROLLER = Controller(
    name="joining-replicas",
    watches={RECORD_KIND: lambda state, key, view: (None,) if JOINING_REPLICA.matches(key) else ()},
    resync=single_key,
    state=Promoter,
    reconcile=Promoter.reconcile,
    enabled=lambda config: bool(config.raft.tls_dir),
    needs_current_view=True,
)
