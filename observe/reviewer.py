"""The Reviewer that knows the traffic: it predicts failing calls and closed connections, and starts guards.

Commands check before they write, and ask if the result is incomplete. A real write is checked after its commit, within
a time limit, so no check can delay it for long or make it fail. Its response says which checks were skipped.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Collection, Iterable, Iterator, Sequence

from cp.api.context import Context
from cp.limits import (
    CHECK_BURST,
    CHECK_COST_PER_S,
    CHECK_DERIVATIONS_MAX,
    CHECK_LARGE_PROXIES,
    CHECK_PAUSE_S,
    CHECK_S,
    CHECK_WORK_MAX,
)
from cp.runtime.settings.federation import zone_name
from cp.write.analysis import context_of_plan, with_warnings
from cp.write.impact import Impact, may_end_calls
from cp.write.operations import Result
from cp.write.plan import Plan
from cp.write.review import GuardRequest, PreparedGuard, Review, Reviewer, Sees, WriteRequest
from mesh.analysis.registry import Needs, select
from mesh.analysis.runner import Budget
from mesh.resource import ResourceKey
from mesh.view import View
from observe.diagnosis.consequences import Check, impacts_of
from observe.drains.announcements import ANNOUNCEMENTS_MAX
from observe.drains.links import all_links
from observe.guards.preparation import guard_write
from observe.guards.rescues import reverted_rescues
from observe.traffic.edges import Query
from observe.traffic.effects import is_harmless
from observe.traffic.ended_calls import LINK, call_document
from observe.traffic.limits import CALLS_DEFAULT_S
from observe.traffic.service import Traffic
from raftstore.types import Commit

log = logging.getLogger(__name__)

_PLAN = "`raftmesh plan` checks all"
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


class TrafficReviewer(Reviewer):
    """Reviews and guards the writes of one worker. The base class describes the methods."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._rate_limit = _RateLimit()

    async def review_plan(
        self, sees: Sees, plan: Plan, limit_s: float | None, *, with_proxies: bool
    ) -> tuple[Review, Impact | None]:
        analysis = context_of_plan(plan, is_dry_run=True)
        review = Review(with_warnings(plan.results, analysis, Needs.VIEW))
        check = Check(sees, self._context, review, plan, None if with_proxies else limit_s)
        if limit_s != 0:
            await check.match_policies(analysis, Budget())
        if with_proxies:
            return review, await check.of_plan()
        if limit_s:
            is_complete = await _within(limit_s, review, check.of_write(is_asked=True))
            if not is_complete and not is_harmless(plan.base, check.changes):
                review.unverified.append(review.unchecked[-1])
        return review, None

    async def review_write(
        self,
        sees: Sees,
        plan: Plan,
        results: Sequence[Result],
        check_s: float | None = None,
        *,
        is_single: bool,
    ) -> Review:
        analysis = context_of_plan(plan, is_single=is_single)
        review = Review(with_warnings(results, analysis, Needs.VIEW))
        kinds = {result.key.kind for result in review.results} - (set() if check_s else {"Dataplane"})
        if check_s == 0 or not any(select(Needs.PROXIES, kind=kind) or may_end_calls(kind) for kind in kinds):
            return review
        started = time.monotonic()
        limit_s = check_s or CHECK_S
        check = Check(sees, self._context, review, plan, limit_s)

        async def run() -> None:
            await check.match_policies(analysis, Budget(CHECK_WORK_MAX))
            await check.of_write(is_asked=check_s is not None)

        proxies = plan.view.count("Dataplane")
        if check_s:
            await _within(limit_s, review, run())
        elif impacts_of(self._context).requests < CHECK_DERIVATIONS_MAX and self._rate_limit.admit():
            await _within(limit_s, review, run())
            self._rate_limit.charge(
                time.monotonic() - started, is_large=proxies > CHECK_LARGE_PROXIES or bool(review.unchecked)
            )
        elif proxies:
            review.unchecked.append(_BUSY)
        return review

    async def describe_links(self, view: View, mesh: str) -> list[str]:
        traffic = self._context.services.get(Traffic)
        seen = await traffic.summary(Query(traffic.clock() - CALLS_DEFAULT_S, window_s=0))
        zone = zone_name(self._context.config, view)
        edges = await asyncio.to_thread(all_links, view, mesh, seen, zone)
        return [
            call_document(edge, seen.edges[edge], LINK, seen.now, zone)["message"]
            for edge in edges[:ANNOUNCEMENTS_MAX]
        ]

    async def prepare_guard(self, write: WriteRequest, guard: GuardRequest) -> PreparedGuard:
        return await guard_write(self._context, write, guard)

    def reverted_rescues(
        self, commits: Iterable[tuple[View, Commit, View]], then: View, keys: Collection[ResourceKey]
    ) -> Iterator[str]:
        return reverted_rescues(commits, then, keys)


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
