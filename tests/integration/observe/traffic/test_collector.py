"""From reports to rates, series, metrics and coverage."""

from __future__ import annotations

import pytest

from tests.support.observe.traffic.zone import Zone


@pytest.mark.parametrize(("proxies", "interval_s"), [(3, 15), (500, 50)])
def test_many_proxies_send_load_reports_less_often(proxies: int, interval_s: float) -> None:
    zone = Zone()
    for _ in range(proxies):
        zone.collector.connect("default.web")
    assert zone.collector.load_interval_s() == interval_s
