"""Decides whether an empty host joins the cluster of its DNS name, founds it, or waits. Pure.

As with the pods of a StatefulSet (kube/replicas/formation.py), one host founds the cluster when all are known to be
empty, and the others join. Hosts have no API server to agree in, so each asks every address of the name, and publishes
the empty hosts that it has found. The one with the lowest ID founds the cluster once all publish the same list.

If DNS hides every member from three empty hosts, they found a second cluster. It has another CA, and a host that sees
both joins neither.
"""

from collections.abc import Collection, Mapping
from itertools import permutations
from typing import NamedTuple

import msgspec

FOUNDERS_MIN = 3
# A host that has answered is asked for this long after DNS stops listing it, because it may be founding the cluster.
REMEMBERED_S = 60.0


class HostState(msgspec.Struct, frozen=True):
    """A host's authenticated response. A member has a `ca_id`, and an empty host has only the first two fields.

    Attributes:
        host_id: A member's node ID, or the random ID of an empty host's process.
        empty_hosts: The IDs of all hosts of the name, sorted, if the last round found each of them empty.
        ca_id: The hash of the cluster's CA.
        url: The URL of its API, which `ca_cert` (PEM) verifies.
        standbys: The connected members that wait for a vote.
    """

    host_id: str
    empty_hosts: tuple[str, ...] = ()
    ca_id: str = ""
    url: str = ""
    ca_cert: str = ""
    has_quorum: bool = False
    applied_index: int = 0
    members: tuple[str, ...] = ()
    standbys: tuple[str, ...] = ()


class Join(NamedTuple):
    """The decision to join the cluster through the member at this address."""

    address: str


class Found(NamedTuple):
    """The decision to bootstrap a new cluster, which these empty hosts will join."""

    hosts: tuple[str, ...]


class Wait(NamedTuple):
    """The decision to neither join nor bootstrap a cluster yet, but to query the hosts again."""

    reason: str


class Formation:
    """Decides, in rounds of queries to its peers, whether a host without data joins a cluster or bootstraps one.

    Attributes:
        state: The response that this host gives to others.
    """

    def __init__(self, host_id: str, has_seen_cluster: bool = False) -> None:
        self.state = HostState(host_id)
        self._listed_at: dict[str, float] = {}
        self._answered: set[str] = set()
        self._has_seen_cluster = has_seen_cluster

    def addresses(self, resolved: Collection[str], now: float) -> list[str]:
        """Return the addresses to ask in this round, given the DNS answer. `now` is in monotonic seconds."""
        remembered = {
            address: listed_at
            for address, listed_at in self._listed_at.items()
            if address in self._answered and now - listed_at < REMEMBERED_S
        }
        self._listed_at = remembered | dict.fromkeys(resolved, now)
        self._answered &= self._listed_at.keys()
        return sorted(self._listed_at)

    def decide(self, states: Mapping[str, HostState], failures: Mapping[str, str]) -> Join | Found | Wait:
        """Decide whether to join a cluster, bootstrap one or wait, from one round of queries.

        Args:
            states: The responses, by address.
            failures: The error for each address that gave no valid response.
        """
        self._answered |= states.keys()
        self.state = HostState(self.state.host_id)
        if members := {address: state for address, state in states.items() if state.ca_id}:
            self._has_seen_cluster = True
            return _choose_member(members)
        if failures:
            reasons = ", ".join(f"{address} ({reason})" for address, reason in sorted(failures.items()))
            return Wait(
                f"a cluster may exist at {reasons}; start those hosts, or remove them from the DNS record"
            )
        if self._has_seen_cluster:
            return Wait(
                "the DNS name no longer resolves to its cluster; "
                "restore the DNS record, or restart all hosts to bootstrap a new cluster"
            )
        return self._agree(states.values())

    def _agree(self, states: Collection[HostState]) -> Found | Wait:
        own_id = self.state.host_id
        # A host may have several addresses.
        hosts = tuple(sorted({state.host_id for state in states}))
        if own_id not in hosts:
            return Wait(
                "there is no cluster yet, and the DNS record does not list this host; add its address"
            )
        if len(hosts) < FOUNDERS_MIN:
            return Wait(
                f"a new cluster needs {FOUNDERS_MIN} empty hosts, and the DNS record lists {len(hosts)}"
            )
        self.state = HostState(own_id, hosts)
        if any(state.empty_hosts != hosts for state in states):
            return Wait(
                f"all {len(hosts)} hosts are empty, but they have not all discovered each other yet; see their logs"
            )
        return Found(hosts) if own_id == hosts[0] else Wait("another host is bootstrapping the cluster")


def _choose_member(members: Mapping[str, HostState]) -> Join | Wait:
    for (address, state), (other_address, other) in permutations(sorted(members.items()), 2):
        # After a recovery of the quorum, two clusters have one CA.
        is_split = state.has_quorum and other.has_quorum and state.host_id not in other.members
        if is_split or state.ca_id != other.ca_id:
            remedy = "stop the old cluster, or remove it from the DNS record"
            return Wait(f"{address} and {other_address} belong to different clusters; {remedy}")
    for address, state in members.items():
        if state.has_quorum:
            return Join(address)
    remedy = "start its other voters, or see `raftmesh docs operations/backup#a-lost-quorum`"
    return Wait(f"the cluster at {', '.join(sorted(members))} has no quorum; {remedy}")


def is_replaced(own: HostState, voters: Collection[str], others: Collection[HostState]) -> bool:
    """Return whether the states of other members show that this replica was removed, so that its log is not needed.

    Args:
        voters: The voters according to this replica's log.
    """
    working = [other for other in others if other.ca_id == own.ca_id and other.has_quorum]
    # A member that lags may not know of this replica yet.
    witnesses = [other for other in working if other.applied_index >= own.applied_index]
    if own.host_id in voters:
        # A cluster without most of these voters may stem from a reverted or recovered disk, and lack our writes.
        witnesses = [other for other in witnesses if 2 * len({*voters} & {*other.members}) > len(voters)]
    return bool(witnesses) and not any(own.host_id in other.members for other in working)
