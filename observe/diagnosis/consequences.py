"""Warn about the consequences of a write: ineffective policies, calls that would fail, and drains.

A dry run and a real write use the same code, which covers every proxy that the change can reach.
"""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property

from cp.api.context import Context
from cp.limits import DRY_RUN_PROXIES_MAX
from cp.restore.reconnections import held_proxies
from cp.runtime.settings.federation import zone_name
from cp.runtime.view.background import in_background
from cp.write.analysis import add_warnings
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
from mesh.view import Change
from observe.drains.proxies import is_likely_to_drain, online_dataplanes
from observe.traffic.coverage import gaps
from observe.traffic.edges import Query
from observe.traffic.effects import Effects, drains_or_denies
from observe.traffic.ended_calls import LINK, call_document
from observe.traffic.limits import CALLS_DEFAULT_S
from observe.traffic.plaintext.needs import rejection_document
from observe.traffic.service import Traffic
from observe.traffic.summary import Summary
from observe.zones.ended_calls import ended_in_zones

_HELD = "proxies that are held after a restore do not get this change yet; see `raftmesh confirm --list`"


class Check:
    """Compares one change with the proxies and the observed traffic, and adds the result to a review.

    Args:
        sees: Tells whether the author may see the proxies of a mesh.
        limit_s: The time after which the caller gives up; None if it waits.
    """

    def __init__(
        self, sees: Sees, context: Context, review: Review, plan: Plan, limit_s: float | None
    ) -> None:
        self._sees = sees
        self._context = context
        self._review = review
        self._plan = plan
        self._view = plan.base
        self._limit_s = limit_s
        self._zone = "" if context.config.mode == "global" else zone_name(context.config, plan.base)
        self._seen: Summary | None = None

    @cached_property
    def changes(self) -> Sequence[Change]:
        return effective_changes(self._plan)

    @cached_property
    def _meshes(self) -> set[str]:
        return set(filter(self._sees, meshes_of(self._view, (key for key, _ in self.changes))))

    async def match_policies(self, analysis: AnalysisContext, budget: Budget) -> None:
        """Add the warnings of the analyzers that match the written policies against proxies."""
        review = self._review
        written = (result.key for result in review.results if result.resource is not None)
        meshes = {key.mesh for key in written if select(Needs.PROXIES, kind=key.kind)}
        # These warnings name proxies and services, which the author may not be allowed to see.
        meshes = set(filter(self._sees, meshes))
        if not meshes:
            return
        results = _with_matching_warnings(review.results, meshes, analysis, budget)
        is_quick = len(review.results) == 1 and not self._plan.view.count("Dataplane")
        review.results = list(results) if is_quick else await in_background(self._context.live, list, results)

    async def of_plan(self) -> Impact | None:
        """Check a plan, with all reasons why calls may be unknown. Returns its impact, except on Global."""
        if not self.changes:
            return None
        kinds = {key.kind for key, _ in self.changes}
        impact = None
        if self._zone:
            impact = await self._in_zone(DRY_RUN_PROXIES_MAX)
            impacts_of(self._context).release()
        elif self._view.count("Dataplane") and any(map(may_change_listeners, kinds)):
            await self._on_global()
        if self._seen is not None and any(map(may_end_calls, kinds)):
            found = gaps(self._seen, self._view, self._meshes, self._zone)
            self._review.unchecked += await asyncio.to_thread(list, found)
        return impact

    async def of_write(self, *, is_asked: bool) -> None:
        """Check a write. Only what went wrong during the check is reported, not how long traffic was observed.

        Args:
            is_asked: Whether the client requested the check explicitly, which makes it cover more kinds of changes.
        """
        review = self._review
        if not self._view.count("Dataplane"):
            return
        # This comes first because it is cheaper than comparing the resources.
        if not any(self._needed((result.key for result in review.results), is_asked=is_asked)):
            return
        checks_calls, checks_drains = self._needed((key for key, _ in self.changes), is_asked=is_asked)
        if not checks_calls and not checks_drains:
            return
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

    def _needed(self, keys: Iterable[ResourceKey], *, is_asked: bool) -> tuple[bool, bool]:
        """Return whether to check a write of these resources for broken calls, and whether to check it for drains."""
        view = self._view
        checked = [key for key in keys if key.kind != "Dataplane" or (is_asked and view.get(*key))]
        has_traffic = not self._context.services.get(Traffic).unavailable
        checks_calls = has_traffic and any(may_end_calls(key.kind) for key in checked)
        if is_asked:
            draining = [key for key in checked if may_change_listeners(key.kind)]
        else:
            draining = [key for key in checked if is_likely_to_drain(view, key)]
        return checks_calls, any(online_dataplanes(view, meshes_of(view, draining)))

    async def _traffic(self) -> Summary:
        """Return the recent traffic of the changed meshes that the user may see."""
        if self._seen is None:
            traffic = self._context.services.get(Traffic)
            within_s = self._limit_s and min(self._limit_s / 2, ZONE_TIMEOUT_S)
            seen = await traffic.summary(Query(traffic.clock() - CALLS_DEFAULT_S, window_s=0), within_s)
            seen.keep_meshes(self._meshes.__contains__)
            self._seen = seen
        return self._seen

    async def _in_zone(self, listed_max: int) -> Impact:
        """Add the calls and connections that would end. Returns the impact, with so many proxies listed in detail."""
        impacts = impacts_of(self._context)
        # Fewer proxies may all be listed, and then a sample saves nothing.
        impact = await impacts.of(self._view, self.changes, listed_max, sample_above=DRY_RUN_PROXIES_MAX)
        if impact.is_sampled and await asyncio.to_thread(drains_or_denies, self._view, *impact.resources):
            # The warnings have to name all services.
            impact = await impacts.of(self._view, self.changes, listed_max)
        if impact.paths is not None:
            effects = Effects(self._view, self.changes, impact, self._zone)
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
        is_missing = seen.warnings and not self._context.services.get(Traffic).unavailable
        if is_missing and effects.takes_away():
            self._review.unverified += seen.warnings

    async def _on_global(self) -> None:
        zones = self._context.services.get(ZoneQueries)
        within_s = self._limit_s and self._limit_s / 2
        found = await ended_in_zones(
            zones, await self._traffic(), self._view, self.changes, self._meshes, within_s
        )
        self._review.ended = found.ended
        self._review.drains = found.drains
        self._review.unchecked += found.unchecked
        self._review.unverified += found.unverified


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


def impacts_of(context: Context) -> Impacts:
    """Return the worker's derivations of changes."""
    return context.services.get_or_create(Impacts, context.live, context.config)
