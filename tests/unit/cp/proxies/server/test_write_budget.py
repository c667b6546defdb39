"""The limits on the writes that runners cause."""

from cp.proxies.server.runner_reports import CONDITION_WRITES_PER_S, PROXY_WRITES_AT_ONCE, WriteBudget
from mesh.resource import ResourceKey


def test_one_proxy_flooding_condition_reports_cannot_exhaust_the_shared_write_rate_limit() -> None:
    budget = WriteBudget()
    flooding, *others = (ResourceKey("DataplaneInsight", "default", f"web-{number}") for number in range(100))
    assert sum(budget.take(flooding, 0) for _ in range(100)) == PROXY_WRITES_AT_ONCE
    assert sum(budget.take(key, 0) for key in others) == CONDITION_WRITES_PER_S - PROXY_WRITES_AT_ONCE
