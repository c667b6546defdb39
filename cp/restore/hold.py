"""What one stream is not sent, and until when. Pure.

    the proxy                        is sent                                  until
    differs (it has a configuration  its certificates and witnessed           the configuration is equal,
    of an earlier epoch)             endpoints, if it trusts the same CAs     or an operator confirms
    differs only in endpoints        everything but those, and their          they are equal or witnessed,
                                     clusters                                 or an operator confirms
    waits (it has no configuration)  nothing                                  the running proxies agree with the log

Endpoints are *witnessed* if proxies have had the time to reconnect, and requests would only go to those that did.
It also counts as a difference of endpoints if a cluster begins or ceases to check unreachable ones (ADR 65).
"""

from __future__ import annotations

from collections.abc import Collection, Set
from typing import NamedTuple

from cp.restore.comparison import Difference, describe_changes, differences, routes_to_reconnected_proxies
from cp.restore.reconnections import DIFFERS, ENDPOINTS, WAITS, ReconnectionTracker
from mesh.kinds.observability.insights import HeldChanges
from mesh.resource import ResourceKey
from xds.protocol.clusters import endpoints_of
from xds.protocol.session import Session
from xds.protocol.sotw import SOME
from xds.types import CHECKED, CLUSTER, ENDPOINT, SECRET, Snapshot


class Facts(NamedTuple):
    """confirmed: tokens of held changes. has_waited: running proxies have had the time to reconnect.
    has_given_up: those that have not are no longer waited for."""

    reconnections: ReconnectionTracker
    confirmed: Set[str]
    has_waited: bool
    has_given_up: bool

    def expects_proxies(self, mesh: str) -> bool:
        """Return whether proxies that were connected when the backup was made may still return."""
        return not self.has_given_up and self.reconnections.unreturned(mesh) > 0

    def confirms(self, held: HeldChanges, mesh: str) -> bool:
        """Whether an operator's confirmation applies now. It waits for the proxies that are about to return, so that
        their endpoints are not lost, and a whole mesh changes its CA at once."""
        return held.token in self.confirmed and self.has_waited and not self.expects_proxies(mesh)


class RunningProxy:
    """The hold of a proxy with a configuration of an earlier epoch.

    Attributes:
        unloaded: See `comparison.differences`.
    """

    def __init__(self, key: ResourceKey, session: Session) -> None:
        self.unloaded: Set[str] = frozenset()
        self.key = key
        self._session = session
        self._passed: set[tuple[str, str]] = set()  # while the configuration differs
        self._endpoints: set[str] | None = None  # afterwards: the assignments that are still withheld
        self._clusters: set[str] = set()

    def is_withheld(self, type_url: str, name: str) -> bool:
        """See xds.protocol.session.IsWithheld."""
        if self._endpoints is None:
            return (type_url, name) not in self._passed
        if type_url == ENDPOINT:
            return name.removesuffix(CHECKED) in self._endpoints
        return type_url == CLUSTER and name in self._clusters

    def evaluate(self, snapshot: Snapshot, certificates: Collection[str], facts: Facts) -> HeldChanges | None:
        """Return what is still held; None if nothing is. certificates: the names of the proxy's own."""
        everything = differences(self._session, snapshot, certificates, self.unloaded)
        changes = [each for each in everything if each.change != "switched"]
        assignments = {name.removesuffix(CHECKED): each for name, each in snapshot.get(ENDPOINT, {}).items()}
        differing = {each.name.removesuffix(CHECKED) for each in changes if each.type_url == ENDPOINT}
        unconfirmed = {
            name
            for name in differing
            if not (
                facts.has_waited
                and routes_to_reconnected_proxies(
                    assignments.get(name), facts.reconnections.absent_addresses()
                )
            )
        }
        passed = {(SECRET, name) for name in certificates}
        passed |= {(ENDPOINT, name + end) for name in differing - unconfirmed for end in ("", CHECKED)}
        unconfirmed.intersection_update(assignments)
        held: HeldChanges | None
        if self._endpoints is None and any(each.type_url != ENDPOINT for each in changes):
            renews = not any(each.type_url == SECRET for each in changes)
            self._passed = passed if renews else set()
            held = describe_changes(DIFFERS, changes, self._session, renews=renews)
        elif self._endpoints is None and unconfirmed and Difference(CLUSTER, SOME, "switched") in everything:
            # A state-of-the-world client would lose the clusters that a response leaves out, and we lack its version.
            self._passed, held = passed, self._described(unconfirmed)
        else:
            held = self._hold_endpoints(unconfirmed, snapshot)
        return None if held is None or facts.confirms(held, self.key.mesh) else held

    def _hold_endpoints(self, unconfirmed: set[str], snapshot: Snapshot) -> HeldChanges | None:
        """Once an assignment has been equal or witnessed, its changes are news."""
        names = self._endpoints = unconfirmed if self._endpoints is None else unconfirmed & self._endpoints
        if not names:
            return None
        # Envoy waits for the endpoints of a cluster that it is sent.
        used = ((name, endpoints_of(each.body) or "") for name, each in snapshot.get(CLUSTER, {}).items())
        self._clusters = {name for name, assignment in used if self.is_withheld(ENDPOINT, assignment)}
        return self._described(names)

    def _described(self, assignments: Set[str]) -> HeldChanges:
        left = [Difference(ENDPOINT, name, "replaced") for name in sorted(assignments)]
        return describe_changes(ENDPOINTS, left, self._session, renews=True)


class NewProxy:
    """The hold of a proxy without a configuration. before: what was held when it last ran. has_cache: its runner has a
    configuration of an earlier epoch, with which it starts if it gets no response."""

    def __init__(self, key: ResourceKey, before: HeldChanges | None, *, has_cache: bool = False) -> None:
        self.key = key
        self._has_cache = has_cache
        self._before = before if before is not None and before.reason == DIFFERS else None

    def is_withheld(self, type_url: str, name: str) -> bool:
        """See xds.protocol.session.IsWithheld."""
        return True

    def evaluate(self, snapshot: Snapshot, certificates: Collection[str], facts: Facts) -> HeldChanges | None:
        """Return what it waits for; None if it need not."""
        if self._has_cache:
            return self._before or HeldChanges(WAITS, "", ("starts from the cache of its runner",), 1)
        if self._before is not None:  # a restart is no confirmation
            return None if facts.confirms(self._before, self.key.mesh) else self._before
        if facts.expects_proxies(self.key.mesh):
            doubt = "proxies that were connected before the restore have not returned yet"
        else:
            doubt = facts.reconnections.staleness_reason(self.key)
        return HeldChanges(WAITS, "", (f"gets no configuration: {doubt}",), 1) if doubt else None
