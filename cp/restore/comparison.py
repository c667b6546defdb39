"""Compares what a proxy of an earlier epoch has with what this control plane would send it. Pure.

Versions are hashes, so a difference does not show which side is newer. Therefore every difference counts, except for
what differs after any restore: the proxy's own certificates, those of its admin interface, and which destinations
it has loaded on demand (ADR 169).
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Set
from typing import Any, NamedTuple

from cp.proxies.lifecycle.node_identity import is_proxyless_node
from cp.restore.reconnections import Address
from mesh.kinds.observability.insights import HeldChanges
from mesh.naming import admin_name
from mesh.proxies.types import SERVER_LISTENER
from xds import demand_requests
from xds.ecds.split import listener_of
from xds.envoy.observability.admin import ADMIN_SECRET
from xds.envoy.resources import dynamic_config
from xds.proto import msg
from xds.protocol.blocking import Blocked
from xds.protocol.session import Session
from xds.protocol.sotw import SOME
from xds.types import CHECKED, CLUSTER, ENDPOINT, FILTER, LISTENER, ROUTE, SECRET, Encoded, Snapshot

# Changes are written to the log, and a proxy chooses the names of those that would be removed.
CHANGES_MAX, NAME_CHARS_MAX = 8, 120
_WORDS = {
    SECRET: "secret",
    LISTENER: "listener",
    FILTER: "filter",
    CLUSTER: "cluster",
    ROUTE: "route",
    ENDPOINT: "endpoints",
}
_ADMIN = {(SECRET, ADMIN_SECRET), (LISTENER, admin_name()), (LISTENER, admin_name(unified=True))}
_IN_USE = (0, 1)  # envoy.config.core.v3.HealthStatus: UNKNOWN, HEALTHY


class Difference(NamedTuple):
    """change: what would happen to the proxy's resource; see xds.protocol.subscription.Change."""

    type_url: str
    name: str
    change: str

    def __str__(self) -> str:
        word = _WORDS[self.type_url]
        what = f"some {word}s" if self.name == SOME else f"{word} {self.name[:NAME_CHARS_MAX]!a}"
        if self.type_url == SECRET and self.name.startswith(
            ("mesh_ca:", "system_trust_bundle", "system_mtls_ca")
        ):
            what = f"the trusted CA ({what})"
        elif self.type_url in (LISTENER, FILTER, ROUTE) and self.name.startswith(
            ("inbound:", "self_inbound")
        ):
            what += " (permissions, mTLS and other inbound policies)"
        return f"{what} would be {self.change}"


def differences(
    session: Session, snapshot: Snapshot, certificates: Collection[str], unloaded: Set[str] = frozenset()
) -> list[Difference]:
    """Return all differences, the gravest types first.

    Args:
        certificates: The names of the proxy's own.
        unloaded: The resource names of the destinations that the proxy would newly load on demand.
    """
    result = []
    for type_url in _WORDS:
        changes = session.differences(type_url)
        if changes is None:  # its request may be on the way
            changes = dict.fromkeys(_expected(session, type_url, snapshot), "added")
        for name, change in sorted(changes.items()):
            is_own = type_url == SECRET and name in certificates
            if not is_own and (type_url, name) not in _ADMIN:
                result.append(Difference(type_url, name, change))
    return [difference for difference in result if not _is_learned(difference, session, snapshot, unloaded)]


def _is_learned(difference: Difference, session: Session, snapshot: Snapshot, unloaded: Set[str]) -> bool:
    """Return whether a difference only follows from the calls and look-ups of the workload."""
    type_url, name, change = difference
    if type_url == CLUSTER and name.startswith(demand_requests.PREFIX):
        return True
    if change == "added":
        return name in unloaded or listener_of(name) in unloaded or _is_newly_dialed(difference, session)
    if (type_url, change) == (LISTENER, "replaced") and name in (
        dynamic_config.NAME,
        dynamic_config.UNIFIED_NAME,
    ):
        before = session.versions(LISTENER).get(name, "")
        return dynamic_config.has_same_settings(
            before, snapshot[LISTENER][name].version, loads_more=bool(unloaded)
        )
    return False


def _is_newly_dialed(added: Difference, session: Session) -> bool:
    """Return whether a proxyless application asks for the listener of a destination that it does not have yet."""
    node = session.status.node
    if node is None or not is_proxyless_node(node) or added.type_url != LISTENER:
        return False
    has_subscribed = session.has(LISTENER, added.name) is not None
    return has_subscribed and not added.name.startswith(SERVER_LISTENER % "")


def _expected(session: Session, type_url: str, snapshot: Snapshot) -> list[str]:
    """The resources that a proxy may still ask for, of a type to which it has not subscribed."""
    names = snapshot.get(type_url, ())
    node = session.status.node
    if node is None or not is_proxyless_node(node):
        return [name for name in names if _is_needed(type_url, name, snapshot)]
    # A proxyless runner subscribes only to the types that its application uses, and to secrets after all others.
    has_presented_all = session.differences(SECRET) is not None
    return [] if has_presented_all else list(names)


def _is_needed(type_url: str, name: str, snapshot: Snapshot) -> bool:
    """Whether a proxy with the clusters and listeners of a snapshot asks for a resource."""
    refers = Blocked({name: 0.0})
    users = (each for kind in (CLUSTER, LISTENER) for each in snapshot.get(kind, {}).values())
    return type_url in (CLUSTER, LISTENER) or any(map(refers, users))


def routes_to_reconnected_proxies(assignment: Encoded | None, absent: Set[Address]) -> bool:
    """Whether an assignment leads requests somewhere, and to none of the absent addresses unless they pass a check."""
    if assignment is None:
        return False
    message: Any = msg("envoy.config.endpoint.v3.ClusterLoadAssignment").FromString(assignment.body)
    used = [
        (locality.priority, each.endpoint.address.socket_address)
        for locality in message.endpoints
        for each in locality.lb_endpoints
        if each.health_status in _IN_USE
    ]
    if assignment.name.endswith(CHECKED):
        return any((socket.address, socket.port_value) not in absent for _, socket in used)
    best = min((priority for priority, _ in used), default=None)
    return best is not None and not any(
        (socket.address, socket.port_value) in absent for priority, socket in used if priority == best
    )


def describe_changes(
    reason: str, differences: list[Difference], session: Session, *, renews: bool
) -> HeldChanges:
    """The differences for an insight. Proxies that have the same, and would lose the same, get the same token."""
    decisive = [each for each in differences if each.type_url != ENDPOINT] or differences
    versions = {type_url: session.versions(type_url) for type_url in {each.type_url for each in decisive}}
    lost = [(*each, versions[each.type_url].get(each.name, "")) for each in decisive]
    # Of a state-of-the-world client only the fact that they differ is known.
    whose = (
        session.status.node.id
        if session.status.node and any(each.name == SOME for each in differences)
        else ""
    )
    token = hashlib.sha256(repr((whose, lost)).encode()).hexdigest()[:12]
    return HeldChanges(reason, token, tuple(map(str, differences[:CHANGES_MAX])), len(differences), renews)
