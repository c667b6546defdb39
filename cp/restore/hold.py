"""What one stream is not sent, and until when. Pure.

    the proxy                        is sent                                  until
    differs (it has a configuration  its certificates and witnessed           the configuration is equal,
    of an earlier epoch)             endpoints, if it trusts the same CAs     or an operator confirms
    differs only in endpoints        everything but those, and their          they are equal or witnessed,
                                     clusters                                 or an operator confirms
    waits (it has no configuration)  nothing                                  the running proxies agree with the log

Endpoints are *witnessed* if proxies have had the time to reconnect, and requests would only go to those that did.
"""

from __future__ import annotations

from collections.abc import Collection, Set
from typing import NamedTuple

from cp.restore.comparison import Difference, described, differences, is_witnessed
from cp.restore.witnesses import DIFFERS, ENDPOINTS, WAITS, Witnesses
from mesh.kinds.observability.insights import HeldChanges
from mesh.resource import ResourceKey
from xds.protocol.clusters import endpoints_of
from xds.protocol.session import Session
from xds.types import CLUSTER, ENDPOINT, SECRET, Snapshot


class Facts(NamedTuple):
    """confirmed: tokens of held changes. has_waited: running proxies have had the time to reconnect.
    has_given_up: those that have not are no longer waited for."""

    witnesses: Witnesses
    confirmed: Set[str]
    has_waited: bool
    has_given_up: bool

    def expects_proxies(self, mesh: str) -> bool:
        """Whether proxies that were connected when the backup was made may still return."""
        return not self.has_given_up and self.witnesses.unreturned(mesh) > 0

    def confirms(self, held: HeldChanges, mesh: str) -> bool:
        """Whether an operator's confirmation applies now. It waits for the proxies that are about to return, so that
        their endpoints are not lost, and a whole mesh changes its CA at once."""
        return held.token in self.confirmed and self.has_waited and not self.expects_proxies(mesh)


class RunningProxy:
    """The hold of a proxy with a configuration of an earlier epoch."""

    def __init__(self, key: ResourceKey, session: Session) -> None:
        self.key = key
        self._session = session
        self._passed: set[tuple[str, str]] = set()  # while the configuration differs
        self._endpoints: set[str] | None = None  # afterwards: the assignments that are still withheld
        self._clusters: set[str] = set()

    def is_withheld(self, type_url: str, name: str) -> bool:
        """See xds.protocol.session.IsWithheld."""
        if self._endpoints is None:
            return (type_url, name) not in self._passed
        return name in (
            self._endpoints if type_url == ENDPOINT else self._clusters if type_url == CLUSTER else ()
        )

    def judge(self, snapshot: Snapshot, certificates: Collection[str], facts: Facts) -> HeldChanges | None:
        """What is still held; None if nothing is. certificates: the names of the proxy's own."""
        found = differences(self._session, snapshot, certificates)
        assignments = snapshot.get(ENDPOINT, {})
        differing = {each.name for each in found if each.type_url == ENDPOINT}
        doubtful = {
            name
            for name in differing
            if not (
                facts.has_waited and is_witnessed(assignments.get(name), facts.witnesses.absent_addresses())
            )
        }
        if self._endpoints is None and any(each.type_url != ENDPOINT for each in found):
            renews = not any(each.type_url == SECRET for each in found)
            passed = [(SECRET, name) for name in certificates]
            passed += [(ENDPOINT, name) for name in differing - doubtful]
            self._passed = set(passed) if renews else set()
            held: HeldChanges | None = described(DIFFERS, found, self._session, renews=renews)
        else:
            held = self._hold_endpoints(doubtful & assignments.keys(), snapshot)
        return None if held is None or facts.confirms(held, self.key.mesh) else held

    def _hold_endpoints(self, doubtful: set[str], snapshot: Snapshot) -> HeldChanges | None:
        """Once an assignment has been equal or witnessed, its changes are news."""
        names = self._endpoints = doubtful if self._endpoints is None else doubtful & self._endpoints
        if not names:
            return None
        # Envoy waits for the endpoints of a cluster that it is sent.
        clusters = snapshot.get(CLUSTER, {})
        self._clusters = {name for name, each in clusters.items() if endpoints_of(each.body) in names}
        left = [Difference(ENDPOINT, name, "replaced") for name in sorted(names)]
        return described(ENDPOINTS, left, self._session, renews=True)


class NewProxy:
    """The hold of a proxy without a configuration. before: what was held when it last ran. has_cache: its runner has a
    configuration of an earlier epoch, with which it starts if it gets no answer."""

    def __init__(self, key: ResourceKey, before: HeldChanges | None, *, has_cache: bool = False) -> None:
        self.key = key
        self._has_cache = has_cache
        self._before = before if before is not None and before.reason == DIFFERS else None

    def is_withheld(self, type_url: str, name: str) -> bool:
        """See xds.protocol.session.IsWithheld."""
        return True

    def judge(self, snapshot: Snapshot, certificates: Collection[str], facts: Facts) -> HeldChanges | None:
        """What it waits for; None if it need not."""
        if self._has_cache:
            return self._before or HeldChanges(WAITS, "", ("starts from the cache of its runner",), 1)
        if self._before is not None:  # a restart is no confirmation
            return None if facts.confirms(self._before, self.key.mesh) else self._before
        if facts.expects_proxies(self.key.mesh):
            doubt = "proxies that were connected before the restore have not returned yet"
        else:
            doubt = facts.witnesses.doubt_about(self.key)
        return HeldChanges(WAITS, "", (f"gets no configuration: {doubt}",), 1) if doubt else None
