"""Finds the calls that a change on Global would break.

Only zones derive configuration, so each checks its own copies.

A zone checks the calls that it makes, as for a change of its own. Global adds the calls that it receives from other
zones, with the names in their certificates, which the zone checks against the permissions of its inbounds.
"""

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Annotated, Any, Literal

from msgspec import Meta, Struct
from msgspec.structs import replace

from cp.limits import CHECK_DERIVATIONS_MAX
from cp.runtime import queries
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.write.impact import Impacts
from cp.write.review import Review
from cp.zones.queries.sending import ZoneQueries, runs_kuma
from kds.kuma.proxy_requests import CannotInspect
from kds.rules.incoming import FromGlobal
from kds.rules.outgoing import ToZone
from kds.rules.receiver import Receiver
from kds.rules.sent import changed_copies
from mesh.analysis.analyzers.service_modes import doomed_services
from mesh.documents.codec import decode_value, encode_value
from mesh.errors import BadRequest
from mesh.proxies.identity import identities_selecting, valid_id
from mesh.redaction import redact_resource
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import Change, Changes, View
from observe.drains.announcements import ANNOUNCEMENTS_MAX, Announcement
from observe.drains.proxies import online_dataplanes
from observe.traffic.edges import Edge, Query, Source, Target, Values
from observe.traffic.effects import Effects, is_harmless
from observe.traffic.ended_calls import LINK, Denials, call_document
from observe.traffic.limits import CALLS_DEFAULT_S
from observe.traffic.names import Names, source_of
from observe.traffic.plaintext.needs import rejection_document
from observe.traffic.service import DISABLED, Traffic
from observe.traffic.summary import Summary
from observe.zones.traffic_reports import ROWS_MAX
from raftmesh_api.traffic import PlaintextCaller
from xds.envoy.explain.paths import DENIED
from xds.model.identity.provider import Identity
from xds.model.inputs.dataplanes import dataplane_facts

_CERTIFICATES_MAX = 10  # of one caller

_Copies = list[tuple[ResourceKey, bytes | None]]
# A plan waits this long for a zone, which may have to derive all its services.
PLAN_TIMEOUT_S = 30.0
_Call = tuple[Source, Target, Literal["denied", "no-endpoints", "unreachable"]]


class _Check(Struct):
    """Global's request that a zone check a change for calls that would break.

    Attributes:
        forward: The zone's copies after the change; None for one that is absent.
        back: Its copies before the change.
        received: The calls from other zones, each with the URIs in its caller's certificates.
        is_quick: Unused, but a zone of release 0.6.0 rejects a request without it.
        is_partial: Whether another zone has reported only some of its traffic, so that `received` may lack calls.
    """

    meshes: list[str]
    forward: _Copies
    back: _Copies
    received: list[tuple[Target, list[tuple[str, ...]]]]
    is_partial: bool = False
    is_quick: bool = False


class _Result(Struct):
    """A zone's response to Global's check of a change.

    Attributes:
        denied: The positions in `_Check.received` of the calls that would be denied.
        links: The calls between instances of one workload whose open connections would be closed.
        unverified: Whether the change takes something away, and some of the calls from or to the zone may be missing.
    """

    ended: Annotated[list[_Call], Meta(max_length=ROWS_MAX)] = []
    denied: Annotated[set[int], Meta(max_length=ROWS_MAX)] = set()
    drains: Annotated[list[Announcement], Meta(max_length=ANNOUNCEMENTS_MAX)] = []
    rejected: Annotated[list[PlaintextCaller], Meta(max_length=ANNOUNCEMENTS_MAX)] = []
    links: Annotated[list[Edge], Meta(max_length=ROWS_MAX)] = []
    unverified: bool = False


ENDED_CALLS = queries.Query("ended-calls", _Check, _Result)


# --- Global --------------------------------------------------------------------------------------


async def ended_in_zones(
    zones: ZoneQueries,
    seen: Summary,
    view: View,
    changes: Sequence[Change],
    meshes: Collection[str],
    within_s: float | None = None,
) -> Review:
    """Have the zones check a change on Global, and return the sum of their findings.

    Args:
        seen: Global's traffic summary.
    """
    calls = [(zone, edge, values) for zone, traffic in seen.zones.items() for edge, values in traffic.calls()]
    received = {zone: [call for call in calls if call[0] != zone == call[1][1].zone] for zone in seen.zones}
    relevant = {zone for zone in (*seen.zones, *seen.unknown_zones) if _has_proxies(view, zone, meshes)}
    partial = {zone for zone, summary in seen.zones.items() if summary.warnings} & relevant

    def checks() -> Iterator[tuple[str, _Check]]:
        (after, differing), certificates = view.with_changes(view.index, changes), _certificates(view, meshes)
        running = {(dataplane.zone, dataplane.mesh) for dataplane in online_dataplanes(view, meshes)}
        for zone, summary in seen.zones.items():
            with_calls = {source.mesh for source, _ in summary.edges}
            own = sorted(mesh for mesh in meshes if mesh in with_calls or (zone, mesh) in running)
            rules = ToZone(Receiver(name=zone, is_kuma=False))
            if own and (forward := _copies(rules, view, after, differing)):
                back = _copies(rules, after, view, differing)
                callers = [
                    (
                        target.addressed(),
                        list(islice(certificates.get((origin, source), ()), _CERTIFICATES_MAX)),
                    )
                    for origin, (source, target), _ in received[zone]
                ]
                yield zone, _Check(own, forward, back, callers, bool(partial - {zone}))

    requests = dict(await asyncio.to_thread(list, checks()))
    known, unknown = await zones.ask_all(
        ENDED_CALLS, requests, lambda _, result: result, within_s or PLAN_TIMEOUT_S
    )
    reasons = _reasons_of(known, received)
    ended = [
        call_document(edge, values, reasons[zone, edge], seen.now, zone, names_zone=True)
        for zone, edge, values in sorted(calls, key=lambda call: (-call[2].rate, -call[2].last_seen))
        if (zone, edge) in reasons
    ]
    failures = {zone: f"zone {zone} has not checked its calls: {reason}" for zone, reason in unknown.items()}
    doubtful = {zone for zone, result in known.items() if result.unverified}
    unverified = [
        f"some traffic of zone {zone} is missing" for zone in sorted(doubtful and (partial or doubtful))
    ]
    if not is_harmless(view, changes):
        missing = {
            zone: f"the traffic of zone {zone} is unknown: {why}" for zone, why in seen.unknown_zones.items()
        }
        # Some zones never report traffic, so asking each time would only teach users to add --yes.
        unverified += [
            reason
            for zone, reason in (missing | failures).items()
            if zone in relevant and not runs_kuma(view, zone) and not reason.endswith(DISABLED)
        ]
    drains = list(_drains_of(known, meshes))
    ended = [*_rejections_of(known, meshes), *ended]
    return Review([], ended, unchecked=list(failures.values()), drains=drains, unverified=unverified)


def _reasons_of(
    known: Mapping[str, _Result], received: Mapping[str, Sequence[tuple[str, Edge, Values]]]
) -> dict[tuple[str, Edge], str]:
    """Return why each call would fail, by the caller's zone and the edge."""
    reasons: dict[tuple[str, Edge], str] = {
        (zone, (source, target)): why
        for zone, response in known.items()
        for source, target, why in response.ended
    }
    for zone, result in known.items():
        reasons = {(zone, edge): LINK for edge in result.links} | reasons
        reasons |= {
            call[:2]: DENIED for position, call in enumerate(received[zone]) if position in result.denied
        }
    return reasons


def _has_proxies(view: View, zone: str, meshes: Collection[str]) -> bool:
    return any(key.mesh in meshes for key in view.lookup("by_zone", "Dataplane", zone))


def _rejections_of(results: Mapping[str, _Result], meshes: Collection[str]) -> Iterator[dict[str, Any]]:
    for zone, result in results.items():
        for caller in result.rejected:
            if caller.mesh in meshes:
                yield rejection_document(caller, zone, names_zone=True)


def _drains_of(results: Mapping[str, _Result], meshes: Collection[str]) -> Iterator[Announcement]:
    for zone, result in results.items():
        for drain in result.drains:
            if not drain.mesh or drain.mesh in meshes:
                yield replace(drain, message=f"in zone {zone}, {drain.message}")


def _copies(rules: ToZone, before: View, after: View, differing: Changes) -> _Copies:
    """Return the copies that a change would send to a zone, without secrets: the change may never be written."""
    sent = changed_copies(rules, before, after, differing)
    copies: _Copies = [
        (resource.key, encode_value(redact_resource(resource, stays_valid=True))) for resource in sent.copies
    ]
    return [
        entry
        for entry in (*copies, *((key, None) for key in sent.removed))
        if not KINDS[entry[0].kind].admin_only
    ]


def _certificates(view: View, meshes: Collection[str]) -> dict[tuple[str, Source], set[tuple[str, ...]]]:
    """By zone and caller, the URIs in the certificates of its proxies. Global does not know which identity is ready."""
    found: dict[tuple[str, Source], set[tuple[str, ...]]] = {}
    for proxy in (dataplane for mesh in meshes for dataplane in view.list("Dataplane", mesh)):
        source, facts = source_of(proxy), dataplane_facts.fn(Names(view, proxy.zone), proxy.mesh, proxy.name)
        if source is not None and facts is not None:
            identities = (
                candidate
                for candidate in identities_selecting(view, proxy)
                if candidate.zone in ("", proxy.zone)
            )
            spiffe_id = next(
                (
                    valid_id(candidate, proxy, proxy.zone)
                    for candidate in identities
                    if candidate.spec.provider
                ),
                "",
            )
            identity = Identity(
                proxy.mesh, proxy.name, "", "", facts.services, facts.certificate_tags, spiffe_id=spiffe_id
            )
            found.setdefault((proxy.zone, source), set()).add(tuple(identity.uris))
    return found


# --- a zone --------------------------------------------------------------------------------------


class ZoneChecks:
    """Answers Global's checks. A derivation goes on when Global gives up, so that the next check is quick."""

    def __init__(self, config: Config, live: LiveView, traffic: Traffic) -> None:
        self._config = config
        self._live = live
        self._traffic = traffic
        self._impacts = Impacts(live, config)

    @property
    def _zone(self) -> str:
        return zone_name(self._config, self._live.view)

    async def respond(self, check: _Check) -> _Result:
        """Return the calls that Global's change would break in this zone, and its drains. Raises CannotInspect."""
        view = self._live.view
        # The copies of a write may have arrived before its check.
        is_applied = not (changes := _changes(view, check.forward))
        if is_applied and not (changes := _changes(view, check.back)):
            return _Result()
        if self._impacts.requests >= CHECK_DERIVATIONS_MAX:
            raise CannotInspect("it is busy with other checks")
        impact = await self._impacts.of(view, changes)
        if impact.paths is None:
            return _Result()
        effects = Effects(view, changes, impact, self._zone, is_reversed=is_applied)
        if not await asyncio.to_thread(effects.needs_traffic):
            return _Result()
        seen = await self._traffic.summary(Query(self._traffic.clock() - CALLS_DEFAULT_S, window_s=0))
        seen.keep_meshes(check.meshes.__contains__)
        return await asyncio.to_thread(self._result, check, seen, effects)

    def _result(self, check: _Check, seen: Summary, effects: Effects) -> _Result:
        is_missing = check.is_partial or (bool(seen.warnings) and not self._traffic.unavailable)
        return _Result(
            ended=[(*edge, reason) for edge, _, reason, _ in islice(effects.ended(seen), ROWS_MAX)],  # type: ignore[misc]
            denied=_denied(check, Denials(effects.before, effects.after)),
            drains=effects.drains(seen, check.meshes),
            rejected=list(islice(effects.rejected(seen), ANNOUNCEMENTS_MAX)),
            links=effects.links(seen)[:ROWS_MAX],
            unverified=is_missing and effects.takes_away(),
        )


def _denied(check: _Check, denials: Denials) -> set[int]:
    """Return the positions of the calls from other zones that would be denied."""
    return {
        position
        for position, (target, certificates) in enumerate(check.received)
        if any(denials.affect(target, uris) for uris in certificates)
    }


def _changes(view: View, copies: _Copies) -> list[Change]:
    """Return the changes that storing Global's copies would make. Raises CannotInspect."""
    rules, changes = FromGlobal(), list[Change]()
    for key, value in copies:
        if key.kind not in KINDS:
            raise CannotInspect(f"its release does not know the kind {key.kind[:80]}")
        stored = view.get(*key)
        if value is None:
            changes += [(key, None)] if stored is not None and rules.owns(stored) else []
            continue
        try:
            copy = decode_value(key, value, view.index, 0, 0)
        except BadRequest as error:
            raise CannotInspect(
                f"it cannot decode {key.kind} {key.name[:253]} to check Global's change: {error.detail}"
            ) from None
        known = stored and redact_resource(stored, stays_valid=True)
        if isinstance(new := rules.stored_as(copy, known), Resource):
            changes.append((key, new))
    after, meshes = (
        view.with_changes(view.index, changes)[0],
        (new for key, new in changes if key.kind == "Mesh"),
    )
    return changes + [
        (service.key, None) for mesh in meshes if mesh for service in doomed_services(after, mesh)
    ]
