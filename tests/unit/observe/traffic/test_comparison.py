"""The comparisons against reference values, and their error rates in seeded simulations."""

import bisect
import itertools
import random
from collections.abc import Iterable

import pytest

from observe.traffic.comparison import (
    Margin,
    Proportion,
    Rate,
    Result,
    Sample,
    compare_latencies,
    compare_proportions,
    compare_rates,
    compare_samples,
    compare_statuses,
    pool,
)
from observe.traffic.edges import LATENCY_BOUNDS_MS


def histogram(latencies_ms: Iterable[float]) -> list[float]:
    buckets = [0.0] * (len(LATENCY_BOUNDS_MS) + 1)
    for latency_ms in latencies_ms:
        buckets[bisect.bisect_left(LATENCY_BOUNDS_MS, latency_ms)] += 1
    return buckets


def sample(calls: int, failures: int = 0, latency_ms: float = 10) -> Sample:
    return Sample(calls, failures, {}, histogram([latency_ms] * calls), 30)


@pytest.mark.parametrize(
    ("observed", "reference", "p_value"),
    [
        (Proportion(3, 4), Proportion(1, 4), 0.23858089),  # Fisher's tea tasting; exactly 17/70 = 0.243
        (Proportion(10, 13), Proportion(2, 17), 0.00044621625),  # Fisher's twins; exactly 0.000465
        (Proportion(189, 11_034), Proportion(104, 11_037), 3.2292645e-07),  # the Physicians' Health Study
        (Proportion(4.5, 6.75), Proportion(1.5, 301.5), 1.7262868e-07),
    ],
)
def test_p_values_are_those_of_scipy(observed: Proportion, reference: Proportion, p_value: float) -> None:
    """The reference is half the p-value of SciPy 1.17's `chi2_contingency(table, lambda_="log-likelihood")`."""
    assert compare_proportions(observed, reference, Margin(0, 0.1)).p_value == pytest.approx(
        p_value, rel=1e-5
    )


def test_the_rate_comparison_p_value_is_close_to_the_exact_binomial_test() -> None:
    """The reference is SciPy's `binomtest(60, 70, 2 / 3, "greater")`."""
    assert compare_rates(Rate(10, 30), Rate(60, 30)).p_value == pytest.approx(0.0002656, rel=0.1)


def test_the_p_value_stays_between_0_and_1_for_extreme_counts() -> None:
    proportions = [
        Proportion(share * n, n) for n in (0, 0.3, 0.6, 1, 7.5, 1e9) for share in (0, 0.5, 1, 1.001)
    ]
    margins = (Margin(0, 0), Margin(0.005, 0.15), Margin(0.5, 1))
    for observed, reference, margin in itertools.product(proportions, proportions, margins):
        assert 0 <= compare_proportions(observed, reference, margin).p_value <= 1


@pytest.mark.parametrize(
    ("now", "before", "result"),
    [
        (sample(300), sample(300), Result.NO_WORSE),
        (sample(300), sample(300, 300), Result.NO_WORSE),
        (sample(300), Sample(), Result.INCONCLUSIVE),
        (sample(5), sample(5), Result.INCONCLUSIVE),
        (sample(1, 1), sample(2), Result.INCONCLUSIVE),
        (sample(300, 30), sample(300), Result.WORSE),
        (sample(300, latency_ms=100), sample(300), Result.WORSE),
    ],
)
def test_current_traffic_is_classified_against_its_baseline(
    now: Sample, before: Sample, result: Result
) -> None:
    assert compare_samples(now, before).result is result


def test_a_statistically_significant_but_tiny_error_increase_is_judged_no_worse() -> None:
    assert compare_proportions(Proportion(3e6, 1e9), Proportion(1e6, 1e9)).is_no_worse


def test_an_instance_is_judged_worse_only_if_it_fails_more_than_existing_peers() -> None:
    assert compare_samples(sample(40, 20), pool([sample(400), sample(400)])).is_worse
    assert compare_samples(sample(40), pool([sample(400), sample(400)])).result is Result.NO_WORSE
    assert compare_samples(sample(40, 40), pool([])).result is Result.INCONCLUSIVE


def test_a_4xx_in_place_of_a_redirect_is_worse_but_not_the_reverse() -> None:
    redirected = Sample(100, statuses={"3xx": 60})
    rejected = Sample(100, statuses={"4xx": 60})
    found = compare_statuses(rejected, redirected)
    assert found.is_worse and found.subject == "4xx"
    assert compare_statuses(redirected, rejected).is_no_worse


def count_alarms(usual_share: float, share: float, runs: int) -> int:
    """Count the runs in which any of 24 looks at a growing sample finds harm."""
    chance = random.Random(1)
    alarms = 0
    for _ in range(runs):
        before = Proportion(sum(chance.random() < usual_share for _ in range(600)), 600)
        failures = list(itertools.accumulate(chance.random() < share for _ in range(240)))
        looks = (Proportion(failures[calls - 1], calls) for calls in range(10, 241, 10))
        alarms += any(compare_proportions(look, before).is_worse for look in looks)
    return alarms


@pytest.mark.parametrize("share", [0.002, 0.05, 0.5])
def test_repeated_comparisons_at_an_unchanged_error_rate_rarely_raise_a_false_alarm(share: float) -> None:
    assert count_alarms(share, share, 300) <= 1


@pytest.mark.parametrize(("usual_share", "share"), [(0, 0.08), (0.05, 0.2), (0.3, 0.55)])
def test_a_real_rise_in_errors_is_detected_in_95_percent_of_runs(usual_share: float, share: float) -> None:
    assert count_alarms(usual_share, share, 100) >= 95


def test_long_polls_neither_raise_an_alarm_nor_hide_a_delay() -> None:
    chance = random.Random(1)

    def draw(delay_ms: float) -> list[float]:
        scales = chance.choices((10, 15_000), (7, 3), k=200)
        return histogram(delay_ms + scale * chance.lognormvariate(0, 0.5) for scale in scales)

    for _ in range(50):
        assert not compare_latencies(draw(0), draw(0)).is_worse
        assert compare_latencies(draw(100), draw(0)).is_worse
