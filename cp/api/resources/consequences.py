"""The warnings of a write, which a dry run and the write itself get from the same code (ADR 98).

`plan` waits for a complete result. A write is checked after its commit, within limits of time and size, so no check can
delay it for long or make it fail; its response says what was left out.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.kinds import may_see_proxies
from cp.api.requests.parameters import seconds
from cp.api.schemas import TEXT, query
from cp.limits import (
    CHECK_BURST,
    CHECK_COST_PER_S,
    CHECK_DERIVATIONS_MAX,
    CHECK_PAUSE_S,
    CHECK_PROXIES_MAX,
    CHECK_S,
    CHECK_S_MAX,
    CHECK_WORK_MAX,
)
from cp.observability.drains.announcements import Announcement, announce_drains
from cp.observability.drains.proxies import is_likely_to_drain, online_dataplanes, online_zone_proxies
from cp.observability.traffic.coverage import gaps
from cp.observability.traffic.edges import Query
from cp.observability.traffic.ended_calls import ended_calls, proxies_to_examine
from cp.observability.traffic.limits import CALLS_DEFAULT_S, ENDED_CALLS_MAX
from cp.observability.traffic.reachability import Reachability
from cp.observability.traffic.summary import Summary
from cp.restore.reconnections import held_proxies
from cp.write.hooks import with_warnings
from cp.write.impact import Impact, Impacts, effective_changes, may_change_listeners, may_end_calls, meshes_of
from cp.write.operations import Result
from cp.write.plan import Plan
from cp.zones.queries.ended_calls import ended_in_zones
from cp.zones.queries.sending import TIMEOUT_S as ZONE_TIMEOUT_S
from mesh.admission.effects import selecting_by_tags
from mesh.analysis.status import statuses
from mesh.analysis.status.hazards import HAZARD_CODES
from mesh.limits import STATUSES_WORK_MAX
from mesh.resource import ResourceKey
from mesh.view import Change, View

log = logging.getLogger(__name__)

Json = dict[str, Any]
Sees = Callable[[str], bool]
"""Whether the author of a write may see the proxies of a mesh."""
CHECK = query(
    "check",
    TEXT,
    "how long to check which calls this ends and which policies have no effect, also for Dataplanes; 0s: not at all",
)
_PLAN = "`raftmesh plan` checks all"
_HELD = "proxies that are held after a restore do not get this change yet; see `raftmesh cluster held`"
_BUSY = f"this replica is busy with other writes; {_PLAN}"


@dataclass
class Review:
    """The results of a write with their warnings, and the calls that it ends.

    Attributes:
        unchecked: Why more calls may end.
        drains: The open connections that it closes.
    """

    results: list[Result]
    ended: list[Json] = field(default_factory=list)
    unchecked: list[str] = field(default_factory=list)
    drains: list[Announcement] = field(default_factory=list)

    @property
    def concerns_calls(self) -> bool:
        """Whether `calls_document` has anything to say."""
        return bool(self.ended or self.unchecked or self.drains)

    def calls_document(self) -> Json:
        """Return the members of a response that are about calls."""
        body: Json = {"endedCalls": self.ended[:ENDED_CALLS_MAX], "endedCallsTotal": len(self.ended)}
        if self.drains:
            body["drains"] = msgspec.to_builtins(self.drains)
        return body | ({"endedCallsReason": "; ".join(self.unchecked)} if self.unchecked else {})

    def warnings_document(self) -> Json:
        """Return the response to a PUT or DELETE, in which Kuma has only `warnings`."""
        warnings = [text for each in self.results for text in each.warnings]
        warnings += [each["message"] for each in self.ended[:ENDED_CALLS_MAX]]
        if (more := len(self.ended) - ENDED_CALLS_MAX) > 0:
            warnings.append(f"{more} more calls would fail")
        warnings += [drain.message for drain in self.drains]
        if self.unchecked:
            warnings.append(f"not everything was checked: {'; '.join(self.unchecked)}")
        return {"warnings": warnings} if warnings else {}


class _Checks:
    """What the checks of one worker share: a derivation of few proxies, and the allowance of a series of writes."""

    def __init__(self, context: Context) -> None:
        self._impacts = Impacts(context.live, context.config)
        self._left, self._counted_at = CHECK_BURST, time.monotonic()
        self.derivations = 0

    def admit(self) -> bool:
        """Return whether the allowance has room for another check, and count it. A pause restores the allowance."""
        now = time.monotonic()
        elapsed_s, self._counted_at = now - self._counted_at, now
        self._left = CHECK_BURST if elapsed_s > CHECK_PAUSE_S else min(CHECK_BURST, self._left + elapsed_s)
        if self._left < 1:
            return False
        self._left -= 1
        return True

    def charge(self, duration_s: float, *, is_large: bool) -> None:
        """Count the time that a check took. In a small mesh it is short, unless the machine is busy."""
        self._left -= duration_s * CHECK_COST_PER_S if is_large else 0
        self._counted_at = time.monotonic()

    async def impact(self, view: View, changes: Sequence[Change], proxies: Sequence[ResourceKey]) -> Impact:
        """Derive the paths of some proxies. If the caller gives up, this goes on, so that the next check is quick."""

        async def derive() -> Impact:
            self.derivations += 1
            try:
                return await self._impacts.of(view, changes, with_paths=True, only=proxies)
            finally:
                self.derivations -= 1

        return await asyncio.shield(derive())


def check_time_s(request: web.Request) -> float | None:
    """Return the parameter `check`, or None. Raises Problem, so call it before writing."""
    return seconds(request, "check", otherwise=0, at_most=CHECK_S_MAX) if request.query.get("check") else None


async def review_plan(
    request: web.Request, context: Context, made: Plan, *, with_proxies: bool
) -> tuple[Review, Impact | None]:
    """Return all warnings of a dry run, and with_proxies the impact on proxies, unless nothing changes here."""
    review = Review(list(with_warnings(made.results, made.view)))
    sees = partial(may_see_proxies, request, context)
    await _add_statuses(sees, context, review, made, STATUSES_WORK_MAX, is_plan=True)
    if not with_proxies and (limit_s := check_time_s(request)):
        await _within(limit_s, review, _add_calls(sees, context, review, made, limit_s, is_asked=True))
    if not with_proxies or not (changes := effective_changes(made)):
        return review, None
    if context.config.mode == "global":
        if made.base.count("Dataplane") and any(may_change_listeners(key.kind) for key, _ in changes):
            seen, meshes = await _seen(sees, context, made.base, changes)
            review.ended, review.drains, review.unchecked = await ended_in_zones(
                context.zones, seen, made.base, changes, meshes
            )
            if any(may_end_calls(key.kind) for key, _ in changes):
                review.unchecked += await asyncio.to_thread(lambda: list(gaps(seen, made.base, meshes, "")))
        return review, None
    seen, meshes = await _seen(sees, context, made.base, changes)
    impacts = context.state(Impacts, context.live, context.config)
    has_traffic = bool(seen.edges) or any(online_dataplanes(made.base, meshes))
    impact = await impacts.of(made.base, changes, with_paths=has_traffic)
    review.ended, review.drains = await asyncio.to_thread(
        _effects, context, seen, impact, made.base, changes, meshes
    )
    if any(each.op != "add" for each in impact.proxies):
        zone = context.config.multizone.zone.name
        review.unchecked = await asyncio.to_thread(lambda: list(gaps(seen, made.base, meshes, zone)))
    return review, impact


async def review_write(
    request: web.Request, context: Context, made: Plan, results: Iterable[Result], asked_s: float | None
) -> Review:
    """Return the warnings of a committed write, as far as they are found in time. asked_s: see `check_time_s`."""
    review = Review(list(with_warnings(results, made.view, is_single=request.method != "POST")))
    return await complete_review(partial(may_see_proxies, request, context), context, made, review, asked_s)


async def complete_review(
    sees: Sees, context: Context, made: Plan, review: Review, asked_s: float | None = None
) -> Review:
    """Add the policies without effect and the calls that end, within the limits for a write."""
    kinds = {each.key.kind for each in review.results} - (set() if asked_s else {"Dataplane"})
    if asked_s == 0 or not any(kind in statuses.KINDS or may_end_calls(kind) for kind in kinds):
        return review
    checks, started, limit_s = context.state(_Checks, context), time.monotonic(), asked_s or CHECK_S

    async def check() -> None:
        await _add_statuses(sees, context, review, made, CHECK_WORK_MAX, is_plan=False)
        await _add_calls(sees, context, review, made, limit_s, is_asked=asked_s is not None)

    proxies = made.view.count("Dataplane")
    if asked_s:
        await _within(limit_s, review, check())
    elif checks.admit():
        await _within(limit_s, review, check())
        checks.charge(
            time.monotonic() - started, is_large=proxies > CHECK_PROXIES_MAX or bool(review.unchecked)
        )
    elif proxies:
        review.unchecked.append(_BUSY)
    return review


async def _within(limit_s: float, review: Review, check: Awaitable[None]) -> None:
    try:
        async with asyncio.timeout(limit_s):
            await check
    except TimeoutError:
        review.unchecked.append(f"the check did not finish within {limit_s:g} s; {_PLAN}")
    except Exception:  # the write is committed, or can be
        log.exception("checking the consequences of a write failed")
        review.unchecked.append("the check failed; see the control plane's log")


# --- policies without effect -----------------------------------------------------------------------


async def _add_statuses(
    sees: Sees, context: Context, review: Review, plan: Plan, work_max: int, *, is_plan: bool
) -> None:
    """Add the warnings in the statuses of the written resources. Only for users who may see the proxies."""
    meshes = {each.key.mesh for each in review.results if each.resource and each.key.kind in statuses.KINDS}
    if not (meshes := {mesh for mesh in meshes if sees(mesh)}):
        return
    zone = "" if context.config.mode == "global" else context.config.multizone.zone.name
    after = plan.view
    results = _with_statuses(
        review.results, meshes, plan, statuses.Statuses(after, zone, work_max), is_plan=is_plan
    )
    is_quick = len(review.results) == 1 and not after.count("Dataplane")
    review.results = list(results) if is_quick else await asyncio.to_thread(list, results)


def _with_statuses(
    results: Sequence[Result], meshes: set[str], plan: Plan, computed: statuses.Statuses, *, is_plan: bool
) -> Iterator[Result]:
    after = plan.view
    is_complete = True
    for result in results:
        resource = after.get(*result.key) if result.key.kind in statuses.KINDS else None
        if resource is None or resource.mesh not in meshes:
            yield result
            continue
        name = f'{resource.kind} "{resource.display_name}"'
        previous = plan.base.get(*result.key)
        findings = computed.warnings(resource, is_written=previous is None or previous.spec != resource.spec)
        # Until a mesh has proxies, the response to a write is that of Kuma.
        if findings and not is_plan and not after.count("Dataplane", resource.mesh):
            findings = [finding for finding in findings if finding.code not in HAZARD_CODES]
        if findings and any(selecting_by_tags(resource, after)):  # admission has said so
            findings = [each for each in findings if each.code != "selects-no-proxy"]
        added = [f"{name} {each.message}; {each.remedy}" for each in findings or ()]
        if findings is None and is_complete:
            is_complete = False
            added = [
                f"not checked whether {name} and the policies after it have an effect; see `raftmesh doctor`"
            ]
        yield replace(result, warnings=(*result.warnings, *added))


# --- calls that end ------------------------------------------------------------------------------


async def _add_calls(
    sees: Sees, context: Context, review: Review, made: Plan, limit_s: float, *, is_asked: bool
) -> None:
    """Add the ended calls and the drains of a limited number of proxies. is_asked: by the client, not by default."""
    view = made.base
    if not view.count("Dataplane"):
        return
    # This comes first because it is cheaper than comparing the resources.
    if not any(_needed_checks(context, view, (result.key for result in review.results), is_asked=is_asked)):
        return
    changes = effective_changes(made)
    checks_calls, checks_drains = _needed_checks(
        context, view, (key for key, _ in changes), is_asked=is_asked
    )
    if not checks_calls and not checks_drains:
        return
    if context.config.mode == "global":
        seen, meshes = await _seen(sees, context, view, changes, min(limit_s / 2, ZONE_TIMEOUT_S))
        # A write to a mesh with a zone of Kuma would always have a warning.
        review.unchecked += seen.warnings if is_asked and checks_calls else ()
        if not seen.edges and not checks_drains:
            return
        review.ended, review.drains, unchecked = await ended_in_zones(
            context.zones, seen, view, changes, meshes, limit_s / 2
        )
        review.unchecked += unchecked if checks_calls or review.drains else ()
        return
    seen, meshes = await _seen(sees, context, view, changes, min(limit_s, CHECK_S) / 2)
    review.unchecked += seen.warnings if checks_calls else ()
    checks = context.state(_Checks, context)
    if not seen.edges and not checks_drains:
        return
    if checks.derivations >= CHECK_DERIVATIONS_MAX:
        review.unchecked.append(_BUSY)
        return
    proxies = await asyncio.to_thread(proxies_to_examine, view, meshes, changes, seen, CHECK_PROXIES_MAX)
    impact = await checks.impact(view, changes, [*proxies, *online_zone_proxies(view)])
    review.ended, review.drains = await asyncio.to_thread(
        _effects, context, seen, impact, view, changes, meshes
    )
    if (review.ended or review.drains) and any(key.mesh in meshes for key, _ in held_proxies(view)):
        review.unchecked.append(_HELD)
    total = sum(view.count("Dataplane", mesh) for mesh in meshes)
    # Without this condition, every write of a policy to a large mesh would have a warning.
    if total > len(proxies) and (checks_calls or review.drains):
        review.unchecked.append(f"only {len(proxies)} of {total} proxies were examined; {_PLAN}")


def _needed_checks(
    context: Context, view: View, keys: Iterable[ResourceKey], *, is_asked: bool
) -> tuple[bool, bool]:
    """Return whether a write of some resources is checked for calls that end, and whether for drains."""
    checked = [key for key in keys if key.kind != "Dataplane" or (is_asked and view.get(*key))]
    checks_calls = not context.traffic.unavailable and any(may_end_calls(key.kind) for key in checked)
    if is_asked:
        draining = [key for key in checked if may_change_listeners(key.kind)]
    else:
        draining = [key for key in checked if is_likely_to_drain(view, key)]
    return checks_calls, any(online_dataplanes(view, meshes_of(view, draining)))


async def _seen(
    sees: Sees,
    context: Context,
    view: View,
    changes: Sequence[Change],
    within_s: float | None = None,
) -> tuple[Summary, set[str]]:
    """The calls of the last days in the changed meshes whose proxies the user may see, and these meshes."""
    traffic = context.traffic
    seen = await traffic.summary(Query(traffic.clock() - CALLS_DEFAULT_S, window_s=0), within_s)
    meshes = meshes_of(view, (key for key, _ in changes))
    meshes = {mesh for mesh in meshes if sees(mesh)}
    seen.keep_meshes(meshes.__contains__)
    return seen, meshes


def _effects(
    context: Context, seen: Summary, impact: Impact, view: View, changes: Sequence[Change], meshes: set[str]
) -> tuple[list[Json], list[Announcement]]:
    """Return the calls that would fail, and the drains in some meshes."""
    if impact.paths is None:
        return [], []
    zone = context.config.multizone.zone.name
    before = Reachability(view, impact.paths[0], zone)
    after = Reachability(view.with_changes(view.index, changes)[0], impact.paths[1], zone)
    return ended_calls(seen, before, after, zone), announce_drains(
        before, *impact.resources, seen, meshes, zone
    )
