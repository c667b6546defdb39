"""Seeds run in several processes."""

from __future__ import annotations

import os
from concurrent.futures.process import BrokenProcessPool
from itertools import islice

import pytest

from chaos.sim.runner import in_order

pytestmark = pytest.mark.slow


def test_results_are_in_the_order_of_seeds() -> None:
    assert list(islice(in_order(abs, 5, jobs=2), 20)) == list(range(5, 25))


def test_a_crashed_worker_process_ends_the_run() -> None:
    with pytest.raises(BrokenProcessPool):
        next(in_order(os._exit, 1, jobs=2))
