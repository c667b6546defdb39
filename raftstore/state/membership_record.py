"""Defines the membership record, which stores each replica's desired role, and computes the next step towards it.

One record of the log contains the wanted role of each replica:

    observer   receives the log, serves reads and proxies, has no vote
    voter      votes as soon as it has caught up
    removed    has no vote and no connection

An operator's command only changes this record, conditional on its version, so
two operators cannot undo each other's changes. The leader compares it with the current voters and takes one
step at a time (`next_step`): each is a single-server change, which is safe by itself. After a crash, the next
leader reads the same record and continues. So no unfinished change has to be
repaired: every interrupted prefix of a change is a valid state to continue from. (The idea is
from Patroni's quorum.py: a pure function from the current state to the next safe step.)

An initial replica has no entry until an operator changes it. Until then, its role is that in the Raft configuration.
"""

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum

import msgspec

from raftstore.consensus.entry_types import VOTERS_MAX
from raftstore.errors import Corrupt, StoreError
from raftstore.net.certificates import BadCertificate, check_node_id
from raftstore.types import Key

# Records of this kind belong to the store itself: they are replicated, but not part of any feed.
OWN_KIND = "raftstore"
RECORD_KEY = Key(OWN_KIND, "", "members")
# A key of the record that is not a node id: the role of replicas without an entry, even if they are configured.
ALL_OTHERS = "*"
# 9 voters, and the observers of a large installation; every replica connects to every other.
MEMBERS_MAX = 64


class Refused(StoreError):
    """The cluster rejects a command; the message contains the reason."""

    status = 409


class Wanted(StrEnum):
    OBSERVER = "observer"
    VOTER = "voter"
    REMOVED = "removed"


@dataclass(frozen=True, slots=True)
class Entry:
    """One replica's address and desired role in the membership record.

    Attributes:
        address: The HOST:PORT at which it was added. It is only a hint for the first connection.
    """

    address: str
    wanted: Wanted


type MembershipRecord = Mapping[str, Entry]


def decode(value: bytes | None) -> dict[str, Entry]:
    """Decode the membership record's JSON into entries by node ID; none if there is no record. Raises Corrupt."""
    if value is None:
        return {}
    try:
        return msgspec.json.decode(value, type=dict[str, Entry])
    except ValueError as error:
        raise Corrupt(f"the membership record in the log cannot be read ({error!r})") from error


def encode(record: MembershipRecord) -> bytes:
    lines = {
        node_id: {"address": entry.address, "wanted": str(entry.wanted)} for node_id, entry in record.items()
    }
    return json.dumps(lines, sort_keys=True).encode()


# --- operators' commands --------------------------------------------------------------------


def added(
    record: MembershipRecord, voters: Collection[str], node_id: str, address: str, wanted: Wanted
) -> MembershipRecord:
    """Add a replica, or change the wanted role of a member. Raises Refused."""
    try:
        check_node_id(node_id)
    except BadCertificate as error:
        raise Refused(str(error)) from error
    _refuse_two_at_a_time(record, voters, node_id)
    if wanted is Wanted.OBSERVER and node_id in voters:
        raise Refused(f"{node_id} is a voter; to make it an observer, remove it and add it again")
    if wanted is Wanted.VOTER and node_id not in voters and len(voters) >= VOTERS_MAX:
        raise Refused(f"the cluster already has {len(voters)} voters; the limit is {VOTERS_MAX}")
    changed = {**_without_old_tombstones(record, node_id), node_id: Entry(address, wanted)}
    if len(changed) > MEMBERS_MAX:
        raise Refused(f"the cluster already has {MEMBERS_MAX} replicas, which is the limit")
    return changed


def promoted(record: MembershipRecord, voters: Collection[str], node_id: str) -> MembershipRecord:
    """Make an observer a voter once it has caught up. Raises Refused."""
    line = record.get(node_id)
    if node_id in voters:
        raise Refused(f"{node_id} is already a voter")
    if line is None or line.wanted is Wanted.REMOVED:
        known = ", ".join(sorted(other for other in present(record) if other not in voters))
        raise Refused(f"{node_id} is not an observer; the observers are: {known or 'none'}")
    return added(record, voters, node_id, line.address, Wanted.VOTER)


def removed(record: MembershipRecord, voters: Collection[str], node_id: str) -> MembershipRecord:
    """Remove a replica. Raises Refused when it is not a member, or the only voter."""
    _refuse_two_at_a_time(record, voters, node_id)
    if node_id not in voters and node_id not in present(record):
        raise Refused(f"{node_id} is not a member of this cluster")
    if set(voters) == {node_id}:
        raise Refused(f"{node_id} is the only voter, so it cannot be removed")
    return {**record, node_id: Entry("", Wanted.REMOVED)}


def replaced(
    record: MembershipRecord, voters: Collection[str], old: str, node_id: str, address: str
) -> MembershipRecord:
    """Add a new voter in place of a lost one. Raises Refused."""
    if node_id == old:
        raise Refused(
            f"{old} cannot be replaced by a replica with the same name: choose another raft.nodeId, or restore "
            f"{old} itself with `raftmesh cp run --recover-from-peers`"
        )
    # Otherwise two voters that choose the same successor would both be removed.
    if node_id in voters:
        raise Refused(f"{node_id} is already a voter, so it cannot replace {old}")
    left = [voter for voter in voters if voter != old]
    gone = removed(record, voters, old)
    return {**gone, node_id: added(gone, left, node_id, address, Wanted.VOTER)[node_id]}


def unfinished(record: MembershipRecord, voters: Collection[str]) -> str:
    """Describe the pending addition or removal of a voter; "" if the voters match the membership record."""
    for node_id, line in sorted(record.items()):
        if line.wanted is Wanted.VOTER and node_id not in voters:
            return f"{node_id} is waiting to become a voter"
        if line.wanted is Wanted.REMOVED and node_id in voters:
            return f"{node_id} is waiting to be removed"
    return ""


def _refuse_two_at_a_time(record: MembershipRecord, voters: Collection[str], node_id: str) -> None:
    others = {other: line for other, line in record.items() if other != node_id}
    if why := unfinished(others, voters):
        raise Refused(f"only one change at a time: {why}; wait for it, or remove that replica")


def present(record: MembershipRecord) -> dict[str, Entry]:
    """Return the entries of the replicas that are not removed."""
    return {node_id: line for node_id, line in record.items() if line.wanted is not Wanted.REMOVED}


def _without_old_tombstones(record: MembershipRecord, node_id: str) -> dict[str, Entry]:
    """At the limit, drop the tombstones of removed replicas to make room."""
    if len({*record, node_id}) <= MEMBERS_MAX:
        return dict(record)
    return {other: line for other, line in record.items() if other == ALL_OTHERS or other in present(record)}


def is_gone(record: MembershipRecord, voters: Collection[str], node_id: str) -> bool:
    """Return whether a replica is removed and has no vote any more, so that no connection to it is needed."""
    line = record.get(node_id) or record.get(ALL_OTHERS)
    return line is not None and line.wanted is Wanted.REMOVED and node_id not in voters


# --- the leader -----------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Step:
    """One action that the leader takes to reach the desired membership.

    Attributes:
        op: "add" or "remove" to change the voters, or "transfer" to make `node_id` the leader.
    """

    op: str
    node_id: str


def next_step(
    record: MembershipRecord, voters: Collection[str], leader: str, caught_up: Mapping[str, int]
) -> Step | None:
    """Return the next single change that brings the voters closer to the record, or None.

    A voter is only removed while a majority of the remaining voters is connected. The removal needs their majority, and
    without it no leader could undo it.

    Args:
        leader: The calling replica.
        caught_up: The last log index of each connected replica that is nearly up to date. Other replicas are neither
            added nor made the leader.
    """
    for node_id, line in sorted(record.items()):
        if line.wanted is Wanted.REMOVED and node_id in voters:
            if node_id == leader:
                successors = [peer for peer in sorted(voters) if peer in caught_up and _stays(record, peer)]
                return (
                    Step("transfer", max(successors, key=lambda peer: caught_up[peer]))
                    if successors
                    else None
                )
            if is_spared(voters, node_id, {leader, *caught_up}):
                return Step("remove", node_id)
    for node_id, line in sorted(record.items()):
        if line.wanted is Wanted.VOTER and node_id not in voters and node_id in caught_up:
            return Step("add", node_id)
    return None


def is_spared(voters: Collection[str], node_id: str, reachable: Collection[str]) -> bool:
    """Return whether a majority of the remaining voters would be reachable after removing one voter."""
    left = [voter for voter in voters if voter != node_id]
    return 2 * len([voter for voter in left if voter in reachable]) > len(left)


def _stays(record: MembershipRecord, node_id: str) -> bool:
    line = record.get(node_id)
    return line is None or line.wanted is not Wanted.REMOVED
