"""Passes a request's parameters and rights to the review of its write (ADR 98)."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.kinds import may_see_proxies
from cp.api.requests.parameters import seconds
from cp.api.schemas import TEXT, query
from cp.limits import (
    CHECK_S_MAX,
)
from cp.write.impact import Impact
from cp.write.operations import Result
from cp.write.plan import Plan
from observe.diagnosis import consequences
from observe.diagnosis.consequences import Review

CHECK = query(
    "check",
    TEXT,
    "how long to check which calls this ends and which policies have no effect, also for Dataplanes; 0s: not at all",
)


def check_time_s(request: web.Request) -> float | None:
    """Return the parameter `check`, or None. Raises Problem, so call it before writing."""
    return seconds(request, "check", otherwise=0, at_most=CHECK_S_MAX) if request.query.get("check") else None


async def review_plan(
    request: web.Request, context: Context, plan: Plan, *, with_proxies: bool
) -> tuple[Review, Impact | None]:
    """Return the warnings of a dry run, and its impact on proxies if `with_proxies` is set."""
    sees = partial(may_see_proxies, request, context)
    limit_s = None if with_proxies else check_time_s(request)
    return await consequences.review_plan(sees, context, plan, limit_s, with_proxies=with_proxies)


async def review_write(
    request: web.Request, context: Context, plan: Plan, results: Sequence[Result], asked_s: float | None
) -> Review:
    """Return the warnings of a committed write. `asked_s` is the result of `check_time_s`."""
    sees = partial(may_see_proxies, request, context)
    return await consequences.review_write(
        sees, context, plan, results, asked_s, is_single=request.method != "POST"
    )
