"""Warn about the consequences of a write: ineffective policies, calls that would fail, and drains.

A dry run and a real write use the same code, which covers every proxy that the change can reach. Commands check before
they write, and ask if the result is incomplete. A real write is checked after its commit, within a time limit, so no
check can delay it for long or make it fail. Its response says which checks were skipped.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Iterable, Iterator, Sequence

from cp.limits import (
    CHECK_BURST,
    CHECK_COST_PER_S,
    CHECK_DERIVATIONS_MAX,
    CHECK_LARGE_PROXIES,
    CHECK_PAUSE_S,
    CHECK_S,
    CHECK_WORK_MAX,
    DRY_RUN_PROXIES_MAX,
)
from cp.restore.reconnections import held_proxies
from cp.runtime.settings.federation import zone_name
from cp.runtime.view.background import in_background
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
from observe.drains.announcements import ANNOUNCEMENTS_MAX
from observe.drains.links import all_links
from observe.drains.proxies import is_likely_to_drain, online_dataplanes
from observe.traffic.coverage import gaps
from observe.traffic.edges import Query
from observe.traffic.effects import Effects, drains_or_denies, is_harmless
from observe.traffic.ended_calls import LINK, call_document
from observe.traffic.limits import CALLS_DEFAULT_S
from observe.traffic.plaintext.needs import rejection_document
from observe.traffic.service import Traffic
from observe.traffic.summary import Summary
from observe.zones.ended_calls import ended_in_zones

log = logging.getLogger(__name__)

_PLAN = "`raftmesh plan` checks all"
_HELD = "proxies that are held after a restore do not get this change yet; see `raftmesh confirm --list`"
_BUSY = f"this replica is busy with other writes; {_PLAN}"


class _RateLimit:
    """Rate-limits a worker's checks of committed writes."""

    def __init__(self) -> None:
        self._left, self._counted_at = CHECK_BURST, time.monotonic()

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


async def review_plan(
    sees: Sees, worker: Worker, plan: Plan, limit_s: float | None, *, with_proxies: bool
) -> tuple[Review, Impact | None]:
    """Return all warnings of a dry run, and its impact on the proxies of this zone if that was derived.

    Args:
        sees: Tells whether the author may see the proxies of a mesh.
        limit_s: Without `with_proxies`, how long to look for calls that would fail; None to skip that, and 0 to
            skip the matching of policies, too.
        with_proxies: Whether to derive the configuration of all affected proxies.
    """
    context = context_of_plan(plan, is_dry_run=True)
    review = Review(with_warnings(plan.results, context, Needs.VIEW))
    if limit_s != 0:
        await _match_policies(sees, worker, plan, context, review, Budget())
    if with_proxies:
        if not (changes := effective_changes(plan)):
            return review, None
        return review, await _Check(sees, worker, review, plan.base, changes, None).of_plan()
    if limit_s:
        is_complete = await _within(
            limit_s, review, _add_calls(sees, worker, review, plan, limit_s, is_asked=True)
        )
        if not is_complete and not is_harmless(plan.base, effective_changes(plan)):
            review.unverified.append(review.unchecked[-1])
    return review, None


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
    checks = worker.services.get_or_create(_RateLimit)
    started = time.monotonic()
    limit_s = asked_s or CHECK_S

    async def check() -> None:
        await _match_policies(sees, worker, plan, context, review, Budget(CHECK_WORK_MAX))
        await _add_calls(sees, worker, review, plan, limit_s, is_asked=asked_s is not None)

    proxies = plan.view.count("Dataplane")
    if asked_s:
        await _within(limit_s, review, check())
    elif _impacts(worker).requests < CHECK_DERIVATIONS_MAX and checks.admit():
        await _within(limit_s, review, check())
        checks.charge(
            time.monotonic() - started, is_large=proxies > CHECK_LARGE_PROXIES or bool(review.unchecked)
        )
    elif proxies:
        review.unchecked.append(_BUSY)
    return review


async def _within(limit_s: float, review: Review, check: Awaitable[None]) -> bool:
    """Run a check, and return whether it has finished. Otherwise, the reason is added to the review."""
    try:
        async with asyncio.timeout(limit_s):
            await check
        return True
    except TimeoutError:
        review.unchecked.append(f"the check did not finish within {limit_s:g} s; {_PLAN}")
    except Exception:  # the write is committed, or can be
        log.exception("checking the consequences of a write failed")
        review.unchecked.append("the check failed; see the control plane's log")
    return False


# --- policies without effect -----------------------------------------------------------------------


async def _match_policies(
    sees: Sees, worker: Worker, plan: Plan, context: AnalysisContext, review: Review, budget: Budget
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
    review.results = list(results) if is_quick else await in_background(worker.live, list, results)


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
    """Add to `review` the calls that a write breaks and the listeners that it drains.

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
    if checks_calls or checks_drains:
        check = _Check(sees, worker, review, view, changes, limit_s)
        await check.of_write(checks_calls=checks_calls, checks_drains=checks_drains, is_asked=is_asked)


class _Check:
    """Compares one change with the observed traffic, and adds the result to a review.

    Args:
        limit_s: The time after which the caller gives up; None if it waits.
    """

    def __init__(
        self,
        sees: Sees,
        worker: Worker,
        review: Review,
        view: View,
        changes: Sequence[Change],
        limit_s: float | None,
    ) -> None:
        self._worker = worker
        self._review = review
        self._view = view
        self._changes = changes
        self._limit_s = limit_s
        self._meshes = set(filter(sees, meshes_of(view, (key for key, _ in changes))))
        self._zone = "" if worker.config.mode == "global" else zone_name(worker.config, view)
        self._seen: Summary | None = None

    async def of_plan(self) -> Impact | None:
        """Check a plan, with all reasons why calls may be unknown. Returns its impact, except on Global."""
        kinds = {key.kind for key, _ in self._changes}
        impact = None
        if self._zone:
            impact = await self._in_zone(DRY_RUN_PROXIES_MAX)
            _impacts(self._worker).release()
        elif self._view.count("Dataplane") and any(map(may_change_listeners, kinds)):
            await self._on_global()
        if self._seen is not None and any(map(may_end_calls, kinds)):
            found = gaps(self._seen, self._view, self._meshes, self._zone)
            self._review.unchecked += await asyncio.to_thread(list, found)
        return impact

    async def of_write(self, *, checks_calls: bool, checks_drains: bool, is_asked: bool) -> None:
        """Check a write. Only what went wrong during the check is reported, not how long traffic was observed."""
        review = self._review
        # A series of writes to a mesh without traffic need not be derived.
        is_needed = is_asked or checks_drains or bool((await self._traffic()).edges)
        if is_needed and self._zone:
            await self._in_zone(0)
            is_held = any(key.mesh in self._meshes for key, _ in held_proxies(self._view))
            review.unchecked += [_HELD] if is_held and (review.ended or review.drains) else []
        elif is_needed:
            await self._on_global()
            if not checks_calls and not review.drains:
                review.unchecked.clear()
        # On Global, each write to a mesh with a zone of Kuma would have a warning.
        if self._seen is not None and checks_calls and (self._zone or is_asked):
            review.unchecked += self._seen.warnings

    async def _traffic(self) -> Summary:
        """Return the recent traffic of the changed meshes that the user may see."""
        if self._seen is None:
            traffic = self._worker.services.get(Traffic)
            within_s = self._limit_s and min(self._limit_s / 2, ZONE_TIMEOUT_S)
            seen = await traffic.summary(Query(traffic.clock() - CALLS_DEFAULT_S, window_s=0), within_s)
            seen.keep_meshes(self._meshes.__contains__)
            self._seen = seen
        return self._seen

    async def _in_zone(self, listed_max: int) -> Impact:
        """Add the calls and connections that would end. Returns the impact, with so many proxies listed in detail."""
        impacts = _impacts(self._worker)
        # Fewer proxies may all be listed, and then a sample saves nothing.
        impact = await impacts.of(self._view, self._changes, listed_max, sample_above=DRY_RUN_PROXIES_MAX)
        if impact.is_sampled and await asyncio.to_thread(drains_or_denies, self._view, *impact.resources):
            # The warnings have to name all services.
            impact = await impacts.of(self._view, self._changes, listed_max)
        if impact.paths is not None:
            effects = Effects(self._view, self._changes, impact, self._zone)
            if await asyncio.to_thread(effects.needs_traffic):
                await asyncio.to_thread(self._compare, effects, await self._traffic())
        return impact

    def _compare(self, effects: Effects, seen: Summary) -> None:
        zone = self._zone
        ended = [rejection_document(caller, zone) for caller in effects.rejected(seen)]
        ended += [
            call_document(edge, values, reason, seen.now, zone, denier=denier)
            for edge, values, reason, denier in effects.ended(seen)
        ]
        ended += [call_document(edge, seen.edges[edge], LINK, seen.now, zone) for edge in effects.links(seen)]
        self._review.ended = ended
        self._review.drains = effects.drains(seen, self._meshes)
        is_missing = seen.warnings and not self._worker.services.get(Traffic).unavailable
        if is_missing and effects.takes_away():
            self._review.unverified += seen.warnings

    async def _on_global(self) -> None:
        zones = self._worker.services.get(ZoneQueries)
        within_s = self._limit_s and self._limit_s / 2
        found = await ended_in_zones(
            zones, await self._traffic(), self._view, self._changes, self._meshes, within_s
        )
        self._review.ended = found.ended
        self._review.drains = found.drains
        self._review.unchecked += found.unchecked
        self._review.unverified += found.unverified


def _impacts(worker: Worker) -> Impacts:
    return worker.services.get_or_create(Impacts, worker.live, worker.config)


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
