"""Callers are told the truth under faults. `make sim` runs more schedules, and `make judges` the broken builds."""

from __future__ import annotations

import subprocess
import sys

import pytest

from chaos.proxies.schedule import Schedule


def test_a_dead_stream_does_not_undo_the_goodbye_of_its_successor() -> None:
    schedule = Schedule(4)
    assert schedule.violation() is None
    assert all(
        schedule.counts[each] for each in ("proxy lost power", "proxy restarted", "proxy said goodbye")
    )


def test_the_last_proxy_to_return_from_a_long_outage_is_not_deleted() -> None:
    schedule = Schedule(27667282)
    assert schedule.violation() is None
    assert schedule.counts["replica cut from all proxies (dropped)"]


def test_the_hold_of_many_ends_with_the_clean_up_age() -> None:
    assert Schedule(27667375).violation() is None


@pytest.mark.slow
@pytest.mark.long
def test_the_trace_of_a_seed_repeats() -> None:
    command = [sys.executable, "-m", "chaos.proxies", "--seed", "3"]
    first, second = (
        subprocess.run(command, capture_output=True, text=True, check=True).stdout for _ in range(2)
    )
    assert "restored from a backup" in first
    assert first == second
