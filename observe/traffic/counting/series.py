"""Maps the name of an Envoy statistic (xds/envoy/messages/traffic_stats.py) to the series that it adds to. Pure.

The name comes from a proxy, and may be anything. The source is always that of the proxy's stored resource, a
destination must exist in the view, and all other facts must have the form of what they claim to be.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import NamedTuple

from mesh.kinds.services.slots import is_placeholder
from mesh.resource import Resource
from observe.traffic.counting import outcomes
from observe.traffic.counting.outcomes import ATTEMPTS, FAILURES, Logged, Outcome
from observe.traffic.edges import INBOUND, PASSTHROUGH, UNROUTED, Source, Target
from observe.traffic.failures import CALLER, DESTINATION, ZONE_PROXY, Failure, Reason
from observe.traffic.names import NamesCache, inbound_at, version_of
from xds import demand_requests
from xds.envoy.messages import traffic_stats as sides
from xds.envoy.resources.redirection.direct_access import address_in, listener_name
from xds.server.load_reports import FailedProbe
from xds.types import STAT_SCOPE

_NAME = re.compile(rf"{STAT_SCOPE}\.(\w+)\.k\.(.*)", re.DOTALL)
_FIELDS = 6
_REASONS = frozenset(Reason)
_PORT = re.compile(r"\d{1,5}", re.ASCII)
_HOLDING_CHAINS = (demand_requests.RANGE, demand_requests.LISTED)
_ADDRESS = re.compile(r"[\w.-]{1,253}(:\d{1,5})?|\[[0-9a-f:.]{2,45}\]:\d{1,5}|[0-9a-f:.]{2,45}", re.ASCII)
_IDENTITY = re.compile(r"spiffe://[!-~]{1,300}")
_VERSION = re.compile(r"\w[\w.:/+-]{0,62}", re.ASCII)
# At an inbound, these depend on who calls, and all others on the instance.
_OF_CALLERS = frozenset({
    Reason.OPA_DENIED, Reason.OPA_FAILED,
    Reason.DENIED, Reason.RATE_LIMITED, Reason.FAULT_INJECTED, Reason.CALLER_NOT_TRUSTED, Reason.CALLER_WITHOUT_MTLS,
    Reason.SERVER_NOT_TRUSTED, Reason.TOKEN_REJECTED, Reason.TOKEN_DENIED, Reason.KEYS_UNAVAILABLE,
    Reason.RATE_LIMITER_FAILED, Reason.UNKNOWN_SIGNING_KEY, Reason.TOKEN_MISMATCH, Reason.DRAINED,
})  # fmt: skip
# The caller's own host can cause these. Only they are counted by calling instance, so successes cost nothing more.
_OF_HOSTS = frozenset({
    Reason.CONNECTION_FAILED, Reason.CONNECTION_REFUSED, Reason.CONNECTION_CLOSED, Reason.TIMEOUT, Reason.CANCELLED,
    Reason.NAME_NOT_RESOLVED, Reason.CERTIFICATE_EXPIRED, Reason.CALLER_NOT_TRUSTED, Reason.SERVER_NOT_TRUSTED,
})  # fmt: skip


class Key(NamedTuple):
    """The labels that identify a series of counts.

    Attributes:
        part: ("instances" or "callers", name) if it counts only for that breakdown of the edge; None if it counts for
            the edge and its version.
        requested: The destination that the caller addressed, if a route led to another one.
    """

    source: Source
    target: Target
    outcome: Outcome
    version: str = ""
    part: tuple[str, str] | None = None
    requested: Target | None = None

    def without_facts(self) -> Key:
        """Return the low-cardinality key that takes the counts if there is no room for this one."""
        part = self.part and (self.part[0], "")
        return Key(self.source, self.target, self.outcome.without_facts(), "", part)


class Reader(NamedTuple):
    """Parses the statistic names of one proxy.

    Attributes:
        service: The proxy's calling service; None for a zone proxy.
        target: Returns the destination for a mesh, a cluster and an endpoint's zone. The mesh is "" for a proxy that
            all meshes share.
    """

    proxy: Resource
    service: Source | None
    zone: str
    target: Callable[[str, str, str], Target | None]
    names: NamesCache

    def keys(self, name: bytes) -> list[Key] | None:
        """Return the series for which a statistic counts; None if its destination is not in the view."""
        match = _NAME.fullmatch(name.decode("ascii", "replace"))
        if match is None:
            return []
        kind, fields = match[1], match[2].split(";", _FIELDS - 1)
        if kind == "time":
            return self._inbound(fields[0], Outcome(counts=False), None, "")
        if kind == "copy":
            return self._sent(sides.OUTBOUND, "", fields[0], "", Outcome(counts=False), "http")
        if kind == "open":
            return self._sent(sides.OUTBOUND, "", fields[0], "", Outcome(counts=False), "tcp")
        if kind == "empty":
            return self._empty(fields[0], fields[-1])
        if len(fields) < _FIELDS:
            return []
        if kind == "tls":
            return self._handshake(fields[0], outcomes.of_gateway_client(*fields[1:]))
        side, named, cluster, endpoint, peer, logged = ("" if field == "-" else field for field in fields)
        listener = (peer if kind == "dial" else named) if side == sides.PASSTHROUGH else ""
        is_held = listener in _HOLDING_CHAINS
        has_upstream = bool(endpoint if side == sides.INBOUND else cluster)
        outcome = _outcome(kind, side, logged, has_upstream=has_upstream, is_named=bool(named))
        if outcome is None or (is_held and cluster):  # once released, its destination's listener counts it
            return []
        if is_held and outcome.failure is not None:
            outcome = outcome._replace(failure=Failure(Reason.NOT_LOADED.value))
        # A certificate of another mesh's own CA has tags after its identity.
        peer = peer.partition(",")[0]
        peer = _valid(_ADDRESS if kind == "reject" else _IDENTITY, peer)
        if side == sides.INBOUND and self._is_refused_by_check(logged):
            return []  # the caller tries another instance, and counts the call
        if side == sides.INBOUND:
            return self._inbound(named, outcome, peer, _valid(_ADDRESS, endpoint))
        address = ""
        if outcome.shares == ATTEMPTS:
            # The placeholder of an instance in another zone would mean nothing to users.
            address = "" if is_placeholder(named) else _valid(_ADDRESS, named)
            named = ""
        elif side == sides.PASSTHROUGH:
            address, peer = peer, ""
        protocol = "http" if kind in ("rq", "timed", "try") else "tcp"
        if address_in(listener) and self.target(self.proxy.mesh, listener, "") is not None:
            return self._sent(sides.OUTBOUND, "", listener, "", outcome, protocol, (address, peer))
        return self._sent(side, named, cluster, endpoint, outcome, protocol, (address, peer))

    def _is_refused_by_check(self, logged: str) -> bool:
        """Return whether an inbound turned a call away at a gate (xds/envoy/resources/gates.py)."""
        networking = self.proxy.spec.networking
        if not getattr(networking, "checks", ()):
            return False
        flags = logged.split(";")[2]
        # Envoy logs a gate's refusal of a connection exactly like that of a rate limit.
        is_closed = flags == "URX" and not self.names.limits_connections(self.proxy)
        return is_closed or (flags == "UH" and bool(networking.roles))

    def direct_keys(self, address: str, port: int) -> list[Key] | None:
        """Return the series of the open connections at a direct-access listener."""
        return self._sent(sides.OUTBOUND, "", listener_name(address, port), "", Outcome(counts=False), "tcp")

    def passthrough_keys(self) -> list[Key] | None:
        """Return the series of the open connections that pass through to their original destination."""
        return self._sent(sides.PASSTHROUGH, "", "", "", Outcome(counts=False), "tcp")

    def probe_keys(self, probe: FailedProbe) -> list[Key]:
        """Return the series of a failed probe, which counts like a failed call with one attempt."""
        target = self.target(self.proxy.mesh, probe.cluster, probe.zone)
        if target is None or probe.reason not in _REASONS:
            return []
        call = Outcome(failure=Failure(probe.reason), shares=FAILURES)
        if probe.reason == Reason.NO_ENDPOINTS:
            return [Key(self.source(target), target, call)]
        attempt = Outcome(
            False, failure=Failure(probe.reason, address=_valid(_ADDRESS, probe.address)), shares=ATTEMPTS
        )
        return [Key(self.source(target), target, outcome) for outcome in (call, attempt)]

    def source(self, target: Target, *, passes_on: bool = False) -> Source:
        """Return the source of the proxy's calls to a destination.

        Args:
            passes_on: Whether the calls arrived at a zone ingress or egress listener.
        """
        kind = self.proxy.kind
        if kind == "Dataplane":
            if not passes_on and self.service is not None:
                return self.service
            kinds = {listener.type for listener in self.proxy.spec.networking.listeners or ()}
            is_egress = "ZoneIngress" not in kinds or target.kind == "MeshExternalService"
            kind = "ZoneEgress" if is_egress else "ZoneIngress"
        return Source(
            self.proxy.mesh or target.mesh, "zone-egress" if kind == "ZoneEgress" else "zone-ingress", kind
        )

    def _sent(
        self,
        side: str,
        named: str,
        cluster: str,
        endpoint: str,
        outcome: Outcome,
        protocol: str,
        ends: tuple[str, str] = ("", ""),
    ) -> list[Key] | None:
        """Return the series of an outgoing call; None if its destination is unknown.

        Args:
            ends: The address and the peer of a failure.
        """
        mesh, failure, is_zone = self.proxy.mesh, outcome.failure, side == sides.ZONE
        if is_zone and self.proxy.kind == "Dataplane" and not self.proxy.spec.networking.listeners:
            return []
        by_tag, by_label, zone = (*endpoint.split(",", 2), "", "", "")[:3]
        version = _valid(_VERSION, by_tag) or _valid(_VERSION, by_label)
        requested = self.target(mesh, named, "") if side == sides.OUTBOUND and named else None
        if side == sides.PASSTHROUGH:
            target: Target | None = Target(PASSTHROUGH, mesh, "passthrough")
        elif cluster:
            target = self.target(mesh, cluster, zone)
        else:
            target = None
        if target is None and failure is not None and outcome.counts:  # no failure is dropped
            target = requested or Target(UNROUTED, mesh, "unrouted")
        elif target is None and not cluster and outcome.counts:  # such as a redirect
            target = requested
        if target is None:
            return None
        if failure is not None:
            failure = failure._replace(
                address=ends[0], peer=ends[1], version=version, seen_by=ZONE_PROXY if is_zone else CALLER
            )
            outcome = outcome._replace(failure=self._refined(failure, target))
        is_rerouted = (
            requested is not None and requested is not target and requested.addressed() != target.addressed()
        )
        source = self.source(target, passes_on=is_zone)
        if target.protocol != protocol:
            target = target._replace(protocol=protocol)
        keys = [Key(source, target, outcome, version, None, requested if is_rerouted else None)]
        if (
            not is_zone
            and outcome.shares == FAILURES
            and outcome.failure
            and outcome.failure.reason in _OF_HOSTS
        ):
            keys.append(Key(source, target, outcome.without_facts(), "", ("instances", self.proxy.name)))
        return keys

    def _empty(self, side: str, named: str) -> list[Key] | None:
        """Return the series of an HTTP connection without a request, given its inbound's port or its destination."""
        outcome = Outcome(counts=False, is_empty=True)
        if side == sides.INBOUND:
            return self._inbound(named, outcome, None, "")
        return self._sent(sides.OUTBOUND, "", named, "", outcome, "http")

    def _handshake(self, port: str, outcome: Outcome | None) -> list[Key]:
        source = self.service
        if outcome is None or source is None or source.kind != "Gateway" or not _PORT.fullmatch(port):
            return []
        target = Target(INBOUND, source.mesh, source.name, "", int(port), self.zone, "tcp")
        return [Key(source, target, outcome)]

    def _refined(self, failure: Failure, target: Target) -> Failure:
        blocked = (Reason.UNKNOWN_DESTINATION, Reason.NO_LISTENER, Reason.NO_ROUTE)
        if target.kind == PASSTHROUGH and failure.reason in blocked:
            return failure._replace(reason=Reason.PASSTHROUGH_BLOCKED)
        if failure.reason == Reason.NO_ENDPOINTS and (host := self.names.host_name(self.proxy, target)):
            return failure._replace(reason=Reason.NAME_NOT_RESOLVED, address=host)
        return failure

    def _inbound(self, port: str, outcome: Outcome, peer: str | None, address: str) -> list[Key] | None:
        """Return the series of an inbound call: its total, by instance, and by caller if a peer is given.

        Their number thus grows with the sum of callers and instances, and not with their product.
        """
        source = self.service
        target = None if source is None else inbound_at(self.proxy, source, port, self.zone)
        if source is None or target is None:
            return []
        version, instance = version_of(self.proxy, target.port), self.proxy.name
        total = of_instance = of_caller = outcome
        if (failure := outcome.failure) is not None:
            failure = failure._replace(seen_by=DESTINATION)
            if failure.reason in _OF_CALLERS or outcome.shares != FAILURES:
                total = of_caller = outcome._replace(
                    failure=failure._replace(peer=peer or "", version=version)
                )
                of_instance = outcome._replace(failure=failure._replace(instance=instance))
            else:
                known = failure._replace(instance=instance, address=address, version=version)
                total = of_instance = outcome._replace(failure=known)
                of_caller = outcome._replace(failure=failure)
        keys = [
            Key(source, target, total, version),
            Key(source, target, of_instance, "", ("instances", instance)),
        ]
        if peer is not None:
            keys.append(Key(source, target, of_caller, "", ("callers", _valid(_IDENTITY, peer))))
        return keys


@lru_cache(maxsize=1_000)
def _outcome(kind: str, side: str, text: str, *, has_upstream: bool, is_named: bool) -> Outcome | None:
    """Return a statistic's outcome; None if it is malformed, or other statistics already count it.

    Args:
        text: The fields of Logged, separated by semicolons.
    """
    if len(fields := text.split(";", len(Logged._fields) - 1)) < len(Logged._fields):
        return None
    logged, is_inbound = Logged.parse(*fields), side == sides.INBOUND
    if kind == "reject":
        reason = outcomes.of_handshake(logged, logged.details)
        return None if reason is None else Outcome(failure=Failure(reason.value), shares=FAILURES)
    if kind in ("rq", "timed", "try"):
        outcome = outcomes.of_request(logged, is_last_hop=side != sides.OUTBOUND, is_inbound=is_inbound)
    elif kind in ("cx", "dial"):
        if side != sides.OUTBOUND and outcomes.of_handshake(
            logged, logged.details.partition("downstream:")[2]
        ):
            return None
        if logged.is_drained and not has_upstream:
            return None  # an HTTP connection, whose open streams are counted as requests
        outcome = outcomes.of_connection(logged, is_inbound=is_inbound)
        if not has_upstream and not is_inbound and outcome.shares != FAILURES:  # it had no TCP proxy
            failure = Failure(Reason.UNKNOWN_DESTINATION.value)
            return Outcome(failure=failure, shares=FAILURES) if side == sides.OUTBOUND and is_named else None
    else:
        return None
    if kind in ("try", "dial"):
        is_failed = outcome.shares == FAILURES and not is_inbound
        return Outcome(False, failure=outcome.failure, shares=ATTEMPTS) if is_failed else None
    return outcome


def _valid(form: re.Pattern[str], text: str) -> str:
    return text if form.fullmatch(text) else ""
