"""Warn about the consequences of a write: ineffective policies, calls that would fail, and drains (ADR 98).

A dry run and a real write use the same code. `raftmesh plan` waits for a complete result. A real write is checked after
its commit, within limits of time and size, so no check can delay it for long or make it fail. Its response says which
checks were skipped.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Iterable, Iterator, Sequence
from typing import Any

from cp.limits import (
    CHECK_BURST,
    CHECK_COST_PER_S,
    CHECK_DERIVATIONS_MAX,
    CHECK_PAUSE_S,
    CHECK_PROXIES_MAX,
    CHECK_S,
    CHECK_WORK_MAX,
)
from cp.restore.reconnections import held_proxies
from cp.runtime.settings.federation import zone_name
from cp.write.analysis import add_warnings, context_of_plan, with_warnings
from cp.write.impact import Impact, Impacts, effective_changes, may_change_listeners, may_end_calls, meshes_of
from cp.write.operations import Result
from cp.write.plan import Plan
from cp.write.review import Review, Sees
from cp.zones.queries.sending import TIMEOUT_S as ZONE_TIMEOUT_S
from cp.zones.queries.sending import ZoneQueries
from mesh.analysis.context import AnalysisContext
from mesh.analysis.registry import Needs, select
from mesh.analysis.runner import Budget, resource_warnings
from mesh.resource import ResourceKey
from mesh.view import Change, View
from observe.diagnosis.worker import Worker
from observe.drains.announcements import ANNOUNCEMENTS_MAX, Announcement, announce_drains
from observe.drains.links import all_links, closed_links
from observe.drains.proxies import is_likely_to_drain, online_dataplanes, online_zone_proxies
from observe.traffic.coverage import gaps
from observe.traffic.edges import Query
from observe.traffic.ended_calls import LINK, call_document, ended_calls, proxies_to_examine
from observe.traffic.limits import CALLS_DEFAULT_S
from observe.traffic.plaintext.needs import rejected_callers, rejection_document
from observe.traffic.reachability import Reachability
from observe.traffic.service import Traffic
from observe.traffic.summary import Summary
from observe.zones.ended_calls import ended_in_zones

log = logging.getLogger(__name__)

Json = dict[str, Any]
_PLAN = "`raftmesh plan` checks all"
_HELD = "proxies that are held after a restore do not get this change yet; see `raftmesh confirm --list`"
_BUSY = f"this replica is busy with other writes; {_PLAN}"


class _Checks:
    """Rate-limits a worker's checks of committed writes, and computes the proxy configurations that they need."""

    def __init__(self, worker: Worker) -> None:
        self._impacts = Impacts(worker.live, worker.config)
        self._left, self._counted_at = CHECK_BURST, time.monotonic()
        self.derivations = 0

    def admit(self) -> bool:
        """Take a token from the bucket for one check, and return whether one was available.

        The bucket gains one token per second, and is refilled completely after CHECK_PAUSE_S without any attempt.
        """
        now = time.monotonic()
        elapsed_s, self._counted_at = now - self._counted_at, now
        self._left = CHECK_BURST if elapsed_s > CHECK_PAUSE_S else min(CHECK_BURST, self._left + elapsed_s)
        if self._left < 1:
            return False
        self._left -= 1
        return True

    def charge(self, duration_s: float, *, is_large: bool) -> None:
        """Take further tokens from the bucket in proportion to the duration of a finished check.

        Args:
            is_large: Whether there were many proxies, or the check was incomplete. Other checks cost nothing extra,
                since they are slow only if the machine is busy.
        """
        self._left -= duration_s * CHECK_COST_PER_S if is_large else 0
        self._counted_at = time.monotonic()

    async def impact(self, view: View, changes: Sequence[Change], proxies: Sequence[ResourceKey]) -> Impact:
        """Compute how the changes affect the configuration of these proxies, and the destinations they can reach.

        The computation continues if the caller is cancelled, so that the next check finds its results cached.
        """

        async def derive() -> Impact:
            self.derivations += 1
            try:
                return await self._impacts.of(view, changes, with_paths=True, only=proxies)
            finally:
                self.derivations -= 1

        return await asyncio.shield(derive())


async def review_plan(
    sees: Sees, worker: Worker, plan: Plan, limit_s: float | None, *, with_proxies: bool
) -> tuple[Review, Impact | None]:
    """Return all warnings of a dry run, and its impact on the proxies of this zone if that was derived.

    Args:
        sees: Tells whether the author may see the proxies of a mesh.
        limit_s: Without `with_proxies`, how long to look for calls that would fail; None to skip that.
        with_proxies: Whether to derive the configuration of all affected proxies.
    """
    context = context_of_plan(plan, is_dry_run=True)
    review = Review(with_warnings(plan.results, context, Needs.VIEW))
    await _match_policies(sees, plan, context, review, Budget())
    if not with_proxies and limit_s:
        await _within(limit_s, review, _add_calls(sees, worker, review, plan, limit_s, is_asked=True))
    if not with_proxies or not (changes := effective_changes(plan)):
        return review, None
    if worker.config.mode == "global":
        if plan.base.count("Dataplane") and any(may_change_listeners(key.kind) for key, _ in changes):
            seen, meshes = await _seen(sees, worker, plan.base, changes)
            review.ended, review.drains, review.unchecked = await ended_in_zones(
                worker.services.get(ZoneQueries), seen, plan.base, changes, meshes
            )
            if any(may_end_calls(key.kind) for key, _ in changes):
                review.unchecked += await asyncio.to_thread(lambda: list(gaps(seen, plan.base, meshes, "")))
        return review, None
    seen, meshes = await _seen(sees, worker, plan.base, changes)
    impacts = worker.services.get_or_create(Impacts, worker.live, worker.config)
    has_traffic = bool(seen.edges) or any(online_dataplanes(plan.base, meshes))
    impact = await impacts.of(plan.base, changes, with_paths=has_traffic)
    review.ended, review.drains = await asyncio.to_thread(
        _effects, worker, seen, impact, plan.base, changes, meshes
    )
    if any(proxy.op != "add" for proxy in impact.proxies):
        zone = zone_name(worker.config, plan.base)
        review.unchecked = await asyncio.to_thread(lambda: list(gaps(seen, plan.base, meshes, zone)))
    return review, impact


async def review_write(
    sees: Sees,
    worker: Worker,
    plan: Plan,
    results: Sequence[Result],
    asked_s: float | None = None,
    *,
    is_single: bool,
) -> Review:
    """Return the warnings about a committed write and the calls that it breaks, as far as they are found in time.

    Args:
        sees: Tells whether the author may see the proxies of a mesh.
        asked_s: The time limit that the client has chosen; None for the default, and 0 to skip the slow checks.
        is_single: Whether the client can write only one resource at a time.
    """
    context = context_of_plan(plan, is_single=is_single)
    review = Review(with_warnings(results, context, Needs.VIEW))
    kinds = {result.key.kind for result in review.results} - (set() if asked_s else {"Dataplane"})
    if asked_s == 0 or not any(select(Needs.PROXIES, kind=kind) or may_end_calls(kind) for kind in kinds):
        return review
    checks = worker.services.get_or_create(_Checks, worker)
    started = time.monotonic()
    limit_s = asked_s or CHECK_S

    async def check() -> None:
        await _match_policies(sees, plan, context, review, Budget(CHECK_WORK_MAX))
        await _add_calls(sees, worker, review, plan, limit_s, is_asked=asked_s is not None)

    proxies = plan.view.count("Dataplane")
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


async def _match_policies(
    sees: Sees, plan: Plan, context: AnalysisContext, review: Review, budget: Budget
) -> None:
    """Add the warnings of the analyzers that match the written policies against proxies."""
    written = (result.key for result in review.results if result.resource is not None)
    meshes = {key.mesh for key in written if select(Needs.PROXIES, kind=key.kind)}
    # These warnings name proxies and services, which the author may not be allowed to see.
    meshes = set(filter(sees, meshes))
    if not meshes:
        return
    results = _with_matching_warnings(review.results, meshes, context, budget)
    is_quick = len(review.results) == 1 and not plan.view.count("Dataplane")
    review.results = list(results) if is_quick else await asyncio.to_thread(list, results)


def _with_matching_warnings(
    results: Sequence[Result], meshes: set[str], context: AnalysisContext, budget: Budget
) -> Iterator[Result]:
    is_complete = True
    for result in results:
        resource = context.view.get(*result.key)
        if resource is None or resource.mesh not in meshes or not select(Needs.PROXIES, kind=resource.kind):
            yield result
            continue
        warnings = budget.run(resource_warnings, resource, context, Needs.PROXIES)
        if warnings is None and is_complete:
            is_complete = False
            name = f'{resource.kind} "{resource.display_name}"'
            warnings = [
                f"not checked whether {name} and the policies after it have an effect; see `raftmesh doctor`"
            ]
        yield add_warnings(result, warnings or ())


# --- calls that end ------------------------------------------------------------------------------


async def _add_calls(
    sees: Sees, worker: Worker, review: Review, plan: Plan, limit_s: float, *, is_asked: bool
) -> None:
    """Add to `review` the calls that a write breaks and the listeners that it drains, for a sample of the proxies.

    Args:
        is_asked: Whether the client requested the check explicitly, which makes it cover more kinds of changes.
    """
    view = plan.base
    if not view.count("Dataplane"):
        return
    # This comes first because it is cheaper than comparing the resources.
    if not any(_needed_checks(worker, view, (result.key for result in review.results), is_asked=is_asked)):
        return
    changes = effective_changes(plan)
    checks_calls, checks_drains = _needed_checks(worker, view, (key for key, _ in changes), is_asked=is_asked)
    if not checks_calls and not checks_drains:
        return
    if worker.config.mode == "global":
        seen, meshes = await _seen(sees, worker, view, changes, min(limit_s / 2, ZONE_TIMEOUT_S))
        # A write to a mesh with a zone of Kuma would always have a warning.
        review.unchecked += seen.warnings if is_asked and checks_calls else ()
        if not seen.edges and not checks_drains:
            return
        review.ended, review.drains, unchecked = await ended_in_zones(
            worker.services.get(ZoneQueries), seen, view, changes, meshes, limit_s / 2
        )
        review.unchecked += unchecked if checks_calls or review.drains else ()
        return
    seen, meshes = await _seen(sees, worker, view, changes, min(limit_s, CHECK_S) / 2)
    review.unchecked += seen.warnings if checks_calls else ()
    checks = worker.services.get_or_create(_Checks, worker)
    if not seen.edges and not checks_drains:
        return
    if checks.derivations >= CHECK_DERIVATIONS_MAX:
        review.unchecked.append(_BUSY)
        return
    proxies = await asyncio.to_thread(proxies_to_examine, view, meshes, changes, seen, CHECK_PROXIES_MAX)
    impact = await checks.impact(view, changes, [*proxies, *online_zone_proxies(view)])
    review.ended, review.drains = await asyncio.to_thread(
        _effects, worker, seen, impact, view, changes, meshes
    )
    if (review.ended or review.drains) and any(key.mesh in meshes for key, _ in held_proxies(view)):
        review.unchecked.append(_HELD)
    total = sum(view.count("Dataplane", mesh) for mesh in meshes)
    # Without this condition, every write of a policy to a large mesh would have a warning.
    if total > len(proxies) and (checks_calls or review.drains):
        review.unchecked.append(f"only {len(proxies)} of {total} proxies were examined; {_PLAN}")


def _needed_checks(
    worker: Worker, view: View, keys: Iterable[ResourceKey], *, is_asked: bool
) -> tuple[bool, bool]:
    """Return whether to check a write of these resources for broken calls, and whether to check it for drains."""
    checked = [key for key in keys if key.kind != "Dataplane" or (is_asked and view.get(*key))]
    checks_calls = not worker.services.get(Traffic).unavailable and any(
        may_end_calls(key.kind) for key in checked
    )
    if is_asked:
        draining = [key for key in checked if may_change_listeners(key.kind)]
    else:
        draining = [key for key in checked if is_likely_to_drain(view, key)]
    return checks_calls, any(online_dataplanes(view, meshes_of(view, draining)))


async def _seen(
    sees: Sees,
    worker: Worker,
    view: View,
    changes: Sequence[Change],
    within_s: float | None = None,
) -> tuple[Summary, set[str]]:
    """Return the recent traffic and the names of the changed meshes, limited to meshes that the user may see.

    Args:
        within_s: How long to wait for the traffic reports of other workers or zones.
    """
    traffic = worker.services.get(Traffic)
    seen = await traffic.summary(Query(traffic.clock() - CALLS_DEFAULT_S, window_s=0), within_s)
    meshes = meshes_of(view, (key for key, _ in changes))
    meshes = {mesh for mesh in meshes if sees(mesh)}
    seen.keep_meshes(meshes.__contains__)
    return seen, meshes


async def describe_links(worker: Worker, view: View, mesh: str) -> list[str]:
    """Return the warnings about the open connections between instances of one workload, for a drain of a mesh."""
    traffic = worker.services.get(Traffic)
    seen = await traffic.summary(Query(traffic.clock() - CALLS_DEFAULT_S, window_s=0))
    zone = zone_name(worker.config, view)
    edges = await asyncio.to_thread(all_links, view, mesh, seen, zone)
    return [
        call_document(edge, seen.edges[edge], LINK, seen.now, zone)["message"]
        for edge in edges[:ANNOUNCEMENTS_MAX]
    ]


def _effects(
    worker: Worker, seen: Summary, impact: Impact, view: View, changes: Sequence[Change], meshes: set[str]
) -> tuple[list[Json], list[Announcement]]:
    """Return the calls that would fail, and the drains in some meshes."""
    zone = zone_name(worker.config, view)
    changed = view.with_changes(view.index, changes)[0]
    # This needs no derived proxies, so it also covers those outside a sample.
    ended = [rejection_document(caller, zone) for caller in rejected_callers(seen, view, changed)]
    if impact.paths is None:
        return ended, []
    before = Reachability(view, impact.paths[0], zone)
    after = Reachability(changed, impact.paths[1], zone)
    ended += ended_calls(seen, before, after, zone)
    links = closed_links(before, *impact.resources, seen, zone)
    ended += [call_document(edge, seen.edges[edge], LINK, seen.now, zone) for edge in links]
    return ended, announce_drains(before, *impact.resources, seen, meshes, zone)
