"""The decisions by which the pods of a StatefulSet form one cluster, and keep it. Pure.

An empty volume does not tell whether the cluster is new, or whether this replica has lost its votes. So the replicas
keep a record in the API server, which they change with optimistic concurrency. It says what each volume holds:

    empty, damaged ──(the leader admits it, or it founds the cluster)──> member ──(scaled down)──> removed
          ^───────────────────────(the replica finds its volume so)──────────┴─────────────────────────┘

A replica without data waits. Either a leader with a quorum admits it, and it is rebuilt without voting
(raftstore/membership/readmission.py); or the record shows that no volume has data, and the first pod founds a cluster.

The replicas do this themselves, because an operator process would be a second program to install.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, StrEnum, auto
from typing import Literal, NamedTuple

from raftstore.port import Status

FORMER_CLUSTERS_MAX = 20


class Holds(StrEnum):
    """The state of the Raft data on a replica's volume: empty, damaged, a member's, or a removed member's."""

    EMPTY = "empty"
    DAMAGED = "damaged"  # data that cannot be read: the replica can be rebuilt, but the cluster is not new
    MEMBER = "member"  # it may hold entries and votes
    REMOVED = "removed"  # outdated data


@dataclass(frozen=True)
class Record:
    """The bootstrap state that the replicas share in a Kubernetes Secret: their volumes' contents, and their CA.

    Attributes:
        ca, key: The CA of the replicas' certificates (PEM); empty before the first cluster was founded.
        cluster_id: That of `ca`.
        former: The ids of the clusters that this one has replaced.
        recover_from: The replica whose data an operator has chosen, after the loss of a majority of the volumes.
        recovered_index: The log index at which the cluster continued after its last recovery; 0 without one.
        version: The resourceVersion; "" if the record does not exist.
    """

    replicas: Mapping[str, Holds] = field(default_factory=dict)
    ca: bytes = b""
    key: bytes = field(default=b"", repr=False)
    cluster_id: str = ""
    former: tuple[str, ...] = ()
    recover_from: str = ""
    recovered_index: int = 0
    version: str = ""

    def marked(self, name: str, holds: Holds) -> Record:
        """Return a copy with the state of one replica's volume replaced."""
        return replace(self, replicas={**self.replicas, name: holds})

    def founded(self, name: str, ca: bytes, key: bytes, cluster_id: str) -> Record:
        """Return the shared bootstrap state for a new Raft cluster whose only member is the named replica.

        The ID of the previous cluster, if any, is remembered as replaced.
        """
        former = (*self.former, self.cluster_id) if self.cluster_id else self.former
        replicas: dict[str, Holds] = {
            other: holds for other, holds in self.replicas.items() if holds is Holds.EMPTY
        }
        replicas[name] = Holds.MEMBER
        return Record(replicas, ca, key, cluster_id, former[-FORMER_CLUSTERS_MAX:], version=self.version)

    def recovered(self, name: str, index: int) -> Record:
        """Return the shared bootstrap state after a disaster recovery of the Raft cluster from one replica's data.

        That replica is the only member. All others with data are marked as removed.
        """
        replicas = {**self.replicas, **dict.fromkeys(self.with_data(), Holds.REMOVED), name: Holds.MEMBER}
        return replace(self, replicas=replicas, recover_from="", recovered_index=index)

    def with_data(self) -> list[str]:
        """Return the replicas whose volumes may hold data of the cluster."""
        return sorted(name for name, holds in self.replicas.items() if holds in (Holds.MEMBER, Holds.DAMAGED))


# --- a replica that starts ------------------------------------------------------------------------


class Start(Enum):
    """What a starting replica does with its Raft data: use it, discard it, or recover the cluster from it."""

    USE = auto()
    DISCARD = auto()
    RECOVER = auto()


def start_with_data(name: str, cluster_id: str, record: Record) -> Start:
    """Decide whether a starting replica uses its intact Raft data, discards it, or recovers the cluster from it.

    If the replicas' bootstrap Secret does not know the data's cluster ID, the Secret is considered stale, not the data.
    """
    if cluster_id in record.former or record.replicas.get(name) is Holds.REMOVED:
        return Start.DISCARD
    return Start.RECOVER if record.recover_from == name else Start.USE


def is_superseded(status: Status, record: Record) -> bool:
    """Return whether a running replica is obsolete, because the Raft cluster was recovered from another one's data.

    This can hold even while it has a quorum with other obsolete replicas.
    """
    # The index protects a replica that has joined since from a record that a backup of etcd has brought back.
    return record.replicas.get(status.id) is Holds.REMOVED and status.commit_index < record.recovered_index


def why_not_found(name: str, pods: Sequence[str], record: Record, unclaimed: Collection[str]) -> str:
    """Return why a replica without data must wait; "" if it may bootstrap a new cluster.

    Args:
        pods: The StatefulSet's current pod names, in order.
        unclaimed: Other replicas, whose PersistentVolumeClaims were deleted.
    """
    if holders := [other for other in record.with_data() if other not in unclaimed]:
        return (
            f"the volumes of {', '.join(holders)} hold data of the cluster, so a leader must admit this replica, "
            "which takes a quorum; if a majority of the volumes is lost, see `raftmesh docs kubernetes/operations`"
        )
    if unknown := [pod for pod in pods if record.replicas.get(pod) not in (Holds.EMPTY, Holds.REMOVED)]:
        return f"a cluster is bootstrapped when all volumes are known to be empty, and {', '.join(unknown)} must start"
    return "" if name in pods[:1] else "the first pod of the StatefulSet bootstraps the cluster"


# --- the leader -----------------------------------------------------------------------------------


class Step(NamedTuple):
    """One change to the Raft membership (observe, promote, remove) or to the bootstrap Secret (admit, retire)."""

    op: Literal["observe", "admit", "promote", "remove", "retire"]
    name: str


def leader_steps(
    pods: Sequence[str], surplus: Collection[str], record: Record, status: Status
) -> Iterator[Step]:
    """Yield the changes that bring the Raft membership closer to the StatefulSet, the most urgent first.

    Args:
        pods: The StatefulSet's current pod names.
        surplus: Its former pods that are still in the membership or the record.
    """
    if not pods:
        return  # scaled to 0: all replicas stop, and stay members
    members = {member.id: member for member in status.members}
    for name in pods:
        holds, member = record.replicas.get(name), members.get(name)
        if holds in (None, Holds.REMOVED):
            continue  # its pod has yet to start
        if member is None:
            yield Step("observe", name)
        elif holds is not Holds.MEMBER:
            yield Step("admit", name)
        elif member.wanted == "removed" or (
            member.role == "observer" and member.connected and not member.wanted
        ):
            yield Step("promote", name)
    # The leader last, so that leadership changes once at most.
    for name in sorted(surplus, key=lambda replica: (replica == status.id, replica)):
        if name not in members:
            if record.replicas.get(name, Holds.REMOVED) is not Holds.REMOVED:
                yield Step("retire", name)
        elif members[name].wanted != "removed":
            yield Step("remove", name)


# --- a replica that stops -------------------------------------------------------------------------


def why_needed(pods: Sequence[str], status: Status, ready: Collection[str]) -> str:
    """Return why a replica whose pod is terminating should keep running; "" if it may stop.

    Args:
        ready: The other replicas that are ready.
    """
    voters = {member.id for member in status.members if member.role not in ("observer", "removed")}
    if not pods or status.id not in voters or not status.has_quorum:
        return ""
    if status.id not in pods:
        return "it has yet to be removed from the voters"
    missing = sorted(voters - {status.id, *ready})
    if missing and 2 * len(voters.intersection(ready)) <= len(voters):
        return f"there would be no quorum without it, because {', '.join(missing)} must become ready first"
    return ""
