"""Decide which xDS updates are withheld from one proxy after a restore, and when it is released.

| the proxy | is sent | until |
|---|---|---|
| has a different configuration | its certificates and safe endpoints, if it trusts the same CAs | it is equal |
| differs only in instances | everything except those endpoints and their clusters | they are equal or safe |
| has no configuration yet | nothing | the running proxies agree with the restored state |

An operator can also release a proxy by confirming its changes. Endpoints are *safe* once proxies have had time to
reconnect, and requests would only go to those that did. A cluster that only starts or stops health-checking unreachable
endpoints counts as a difference in instances. Endpoints that differ in their routing, such as a selector or a
drain, are a different configuration (xds/model/inputs/routing.py). This module does no I/O.

No time of grace ends a hold, because a retired CA would then return. Each proxy is judged by itself, or one that lies
or is away would hold up all. Differences that look harmless are not released, because a hash does not show what
differs.
"""

from collections.abc import Collection, Set
from enum import Enum, auto
from typing import NamedTuple

from cp.restore.comparison import Difference, describe_changes, differences, routes_to_reconnected_proxies
from cp.restore.reconnections import HoldReason, ReconnectionTracker
from mesh.kinds.observability.insights import HeldChanges
from mesh.kinds.security.meshidentity import MESH_TRUST, CaBundle
from mesh.naming import TRUST_BUNDLE_SECRET
from mesh.reader import Reader
from mesh.resource import ResourceKey
from xds.protocol.clusters import endpoints_of
from xds.protocol.session import Session
from xds.protocol.sotw import SOME
from xds.types import CHECKED, CLUSTER, ENDPOINT, SECRET, Encoded, Snapshot

# The time in which all confirmed proxies get a new trust bundle, on whichever replica they are.
TRUST_DELAY_S = 5.0


class Phase(Enum):
    """How long a restored control plane has been waiting for running proxies to reconnect.

    Attributes:
        RECONNECTING: Envoy's longest retry interval has not passed yet.
        AWAITING_STRAGGLERS: Proxies have had time to reconnect, but missing ones are still waited for.
        SETTLED: Missing proxies are no longer waited for.
    """

    RECONNECTING = auto()
    AWAITING_STRAGGLERS = auto()
    SETTLED = auto()


class RestoreState(NamedTuple):
    """The cluster's progress after a restore, which decides whether withheld xDS updates may be sent.

    Attributes:
        reconnections: Knows which proxies have reconnected.
        confirmed: The IDs of the withheld changes that an operator has confirmed.
        phase: How long the control plane has been waiting for proxies.
        now: A monotonic time in seconds.
        trusts_lost_ca: Whether the proxy's new trust bundle includes a CA that this zone has lost.
    """

    reconnections: ReconnectionTracker
    confirmed: Set[str]
    phase: Phase
    now: float = 0.0
    trusts_lost_ca: bool = False

    def expects_proxies(self, mesh: str) -> bool:
        """Return whether the control plane still waits for proxies that were connected when the backup was made."""
        return self.phase is not Phase.SETTLED and self.reconnections.awaited_count(mesh) > 0

    def confirms(self, held: HeldChanges, mesh: str) -> bool:
        """Return whether an operator has confirmed withheld changes, and they may be sent now.

        A confirmation takes effect only after the mesh's proxies have had time to reconnect. That way their endpoints
        are not lost, and the whole mesh changes its CA at once.
        """
        if self.phase is Phase.RECONNECTING:
            return False
        return held.token in self.confirmed and not self.expects_proxies(mesh)

    def is_safe(self, assignment: Encoded) -> bool:
        """Return whether proxies have had time to reconnect, and an EDS assignment routes only to those that did."""
        if self.phase is Phase.RECONNECTING:
            # The first instances that reconnect would get the traffic of all.
            return False
        return routes_to_reconnected_proxies(assignment, self.reconnections.unconfirmed_addresses())


def trusts_lost_ca(reader: Reader, mesh: str) -> bool:
    """Return whether Global shares a CA for one of this zone's trust domains that the zone itself does not have."""
    trusts = MESH_TRUST.list(reader, mesh)
    own: dict[str, list[CaBundle]] = {}
    for trust in trusts:
        if trust.origin != "global":
            own.setdefault(trust.spec.trust_domain, []).extend(trust.spec.ca_bundles)
    for trust in trusts:
        known = own.get(trust.spec.trust_domain)
        if known and any(bundle not in known for bundle in trust.spec.ca_bundles):
            return True
    return False


class _Withheld(Enum):
    """The part of a proxy's xDS updates that is withheld. It only ever narrows, from CONFIGURATION to ENDPOINTS."""

    CONFIGURATION = auto()
    ENDPOINTS = auto()


class RunningProxy:
    """Withholds xDS updates from a proxy that was configured before the restore, and may be ahead of the backup.

    Attributes:
        key: The proxy's resource, such as its Dataplane.
        unloaded: The resources of on-demand destinations that the proxy has not loaded. Adding them is harmless.
    """

    def __init__(self, key: ResourceKey, session: Session) -> None:
        self.key = key
        self.unloaded: Set[str] = frozenset()
        self._session = session
        self._withheld = _Withheld.CONFIGURATION
        # While the configuration is withheld, these (type URL, name) pairs are sent nevertheless.
        self._exempt: set[tuple[str, str]] = set()
        # Afterwards, only these are withheld.
        self._assignments: set[str] = set()
        self._clusters: set[str] = set()
        # After a confirmation: the time of the release, and the changes that are withheld until then.
        self._release: tuple[float, HeldChanges] | None = None

    def is_withheld(self, type_url: str, name: str) -> bool:
        """Return whether the xDS stream must neither update nor remove this resource for now."""
        if self._withheld is _Withheld.CONFIGURATION:
            return (type_url, name) not in self._exempt
        if type_url == ENDPOINT:
            return name.removesuffix(CHECKED) in self._assignments
        return type_url == CLUSTER and name in self._clusters

    def evaluate(
        self, snapshot: Snapshot, certificates: Collection[str], state: RestoreState
    ) -> HeldChanges | None:
        """Compare the proxy with the restored configuration, and update which resources are withheld from it.

        Args:
            snapshot: The configuration that the control plane would send.
            certificates: The names of the SDS secrets with the proxy's own certificates.

        Returns:
            The changes that are still withheld, or None if the proxy can be sent everything.
        """
        if self._release is not None:
            release_at, confirmed = self._release
            return confirmed if state.now < release_at else None
        held = self._compare(snapshot, certificates, state)
        if held is None or not state.confirms(held, self.key.mesh):
            return held
        if held.renews or not state.trusts_lost_ca:
            return None
        # Peers must trust the new CA before this proxy presents a certificate from it.
        self._exempt = {(SECRET, TRUST_BUNDLE_SECRET)}
        self._release = state.now + TRUST_DELAY_S, held
        return held

    def _compare(
        self, snapshot: Snapshot, certificates: Collection[str], state: RestoreState
    ) -> HeldChanges | None:
        all_differences = differences(self._session, snapshot, certificates, self.unloaded)
        changes = [difference for difference in all_differences if difference.change != "switched"]
        safe, unsafe = _classify_assignments(changes, snapshot, state)
        if self._withheld is _Withheld.ENDPOINTS:
            # A resource that was equal or safe once has caught up, so its later changes are new and must be sent.
            return self._hold_endpoints(unsafe & self._assignments, snapshot)

        # Until the proxy has presented its assignments, any of them may turn out to be rerouted.
        is_presented = self._session.has(ENDPOINT, "") is not None
        lost = [difference for difference in changes if difference.needs_confirmation]
        rerouted = {name.removesuffix(CHECKED) for type_url, name, _ in lost if type_url == ENDPOINT}
        if not is_presented:
            safe, unsafe = set(), safe | unsafe
        if lost:
            # If the trusted CAs differ, the proxy's peers would reject a certificate from the restored CA.
            renews = all(difference.type_url != SECRET for difference in lost)
            self._exempt = _exempt_resources(certificates, safe - rerouted) if renews else set()
            return describe_changes(HoldReason.DIFFERS, changes, self._session, renews=renews)
        if unsafe and (not is_presented or Difference(CLUSTER, SOME, "switched") in all_differences):
            # Single clusters cannot be withheld from a state-of-the-world client: it deletes those that a response
            # omits, and we cannot repeat the version that it has.
            self._exempt = _exempt_resources(certificates, safe)
            return self._describe_endpoints(unsafe)
        return self._hold_endpoints(unsafe, snapshot)

    def _hold_endpoints(self, assignments: set[str], snapshot: Snapshot) -> HeldChanges | None:
        """Withhold only these EDS assignments and their clusters. Return a summary, or None if there are none."""
        self._withheld = _Withheld.ENDPOINTS
        self._assignments = assignments
        if not assignments:
            return None
        # An updated cluster would stay warming while its endpoints are withheld.
        self._clusters = {
            name
            for name, cluster in snapshot.get(CLUSTER, {}).items()
            if self.is_withheld(ENDPOINT, endpoints_of(cluster) or "")
        }
        return self._describe_endpoints(assignments)

    def _describe_endpoints(self, assignments: Set[str]) -> HeldChanges:
        changes = [Difference(ENDPOINT, name, "replaced") for name in sorted(assignments)]
        return describe_changes(HoldReason.ENDPOINTS, changes, self._session, renews=True)


def _classify_assignments(
    changes: list[Difference], snapshot: Snapshot, state: RestoreState
) -> tuple[set[str], set[str]]:
    """Split the changed EDS assignments into those that are safe to send, and those that may lead to dead endpoints.

    An assignment that would be removed is in neither set.
    """
    changed = {name.removesuffix(CHECKED) for type_url, name, _ in changes if type_url == ENDPOINT}
    assignments = {
        name.removesuffix(CHECKED): assignment for name, assignment in snapshot.get(ENDPOINT, {}).items()
    }
    changed.intersection_update(assignments)
    safe = {name for name in changed if state.is_safe(assignments[name])}
    return safe, changed - safe


def _exempt_resources(certificates: Collection[str], safe_assignments: Set[str]) -> set[tuple[str, str]]:
    """Return the type URLs and names of the certificates and endpoints that are sent while all else is withheld."""
    exempt = {(SECRET, name) for name in certificates}
    for name in safe_assignments:
        exempt.add((ENDPOINT, name))
        exempt.add((ENDPOINT, name + CHECKED))
    return exempt


class NewProxy:
    """Withholds the first configuration from a proxy that starts after a restore, while it may be outdated.

    Args:
        key: The proxy's resource, such as its Dataplane.
        before: The changes that were withheld from this proxy before it restarted, if any.
        has_cache: Whether the proxy has a configuration from before the restore on its disk. It starts from that if
            the control plane does not respond.
    """

    def __init__(self, key: ResourceKey, before: HeldChanges | None, *, has_cache: bool = False) -> None:
        self.key = key
        self._has_cache = has_cache
        self._before = before if before is not None and before.reason == HoldReason.DIFFERS else None

    def is_withheld(self, type_url: str, name: str) -> bool:
        """Return True for every xDS resource: a starting proxy is sent nothing until it is released."""
        return True

    def evaluate(
        self, snapshot: Snapshot, certificates: Collection[str], state: RestoreState
    ) -> HeldChanges | None:
        """Return why a starting proxy must still wait for its first configuration, or None if it can be sent."""
        if self._has_cache:
            # The cache may be newer than the backup. The proxy reconnects with it, and is compared then.
            return self._before or _waiting("starts from the cache of its runner")
        if self._before is not None:
            # Restarting a proxy must not bypass the operator's confirmation.
            return None if state.confirms(self._before, self.key.mesh) else self._before
        if state.expects_proxies(self.key.mesh):
            # Only running proxies can show that the backup is outdated.
            reason = "proxies that were connected before the restore have not returned yet"
        else:
            reason = state.reconnections.staleness_reason(self.key)
        return _waiting(f"gets no configuration: {reason}") if reason else None


def _waiting(message: str) -> HeldChanges:
    return HeldChanges(reason=HoldReason.WAITS.value, changes=(message,), count=1)
