"""The token bucket, in virtual time."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.tasks.token_bucket import TokenBucket


def test_bucket_allows_a_burst_and_then_refills_at_its_rate() -> None:
    bucket = TokenBucket(rate=10, burst=3)
    assert [bucket.take(0.0) for _ in range(4)] == [True, True, True, False]
    assert bucket.wait(0.0) == 0.1
    assert not bucket.take(0.05)
    assert bucket.take(0.1)
    assert not bucket.take(0.1)


def test_unused_tokens_accumulate_up_to_the_burst() -> None:
    bucket = TokenBucket(rate=10, burst=2)
    assert bucket.take(0.0)
    assert [bucket.take(100.0) for _ in range(3)] == [True, True, False]


def test_a_bucket_with_rate_zero_never_limits() -> None:
    bucket = TokenBucket(rate=0, burst=1)
    assert all(bucket.take(0.0) for _ in range(1000))
    assert bucket.wait(0.0) == 0


@pytest.mark.slow
@given(st.lists(st.floats(0, 10), max_size=60), st.integers(1, 5), st.integers(1, 50))
def test_tokens_taken_in_any_interval_never_exceed_burst_plus_refill(
    times: list[float], burst: int, rate: int
) -> None:
    bucket = TokenBucket(rate, burst)
    taken = [at for at in sorted(times) if bucket.take(at)]
    for first in range(len(taken)):
        for last in range(first, len(taken)):
            assert last - first + 1 <= burst + (taken[last] - taken[first]) * rate + 1e-6
