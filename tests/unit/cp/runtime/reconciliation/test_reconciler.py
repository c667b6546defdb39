"""What is missing is written until it is there; alone, with the time and the store's answers of the test's choice."""

from __future__ import annotations

import itertools

import pytest

from cp.runtime.reconciliation.reconciler import (
    BATCH_MAX,
    FREE_WRITES,
    PAUSE_S_MAX,
    Attempt,
    Missing,
    Reconciler,
)
from mesh.resource import ResourceKey
from mesh.view import View
from raftstore.errors import Overloaded, StoreError, TooLarge, Unavailable, UnknownOutcome
from raftstore.types import Absent, Key, Outcome, Put

VIEW = View.empty()


def key(name: str) -> ResourceKey:
    return ResourceKey("Dataplane", "default", name)


class Judge:
    """Everything in `missing` is to be written."""

    def __init__(self) -> None:
        self.missing: set[str] = set()
        self.broken: set[str] = set()
        numbers = itertools.count()
        self.reconciler = Reconciler(self, lambda: str(next(numbers)))

    def judge(self, asked: ResourceKey, view: View, now: float) -> Missing | float | None:
        if asked.name in self.broken:
            raise ValueError(asked.name)
        if asked.name not in self.missing:
            return None
        return Missing((Put(Key(*asked), b""),), (Absent(Key(*asked)), Absent(Key(*asked))), "actor", "cause")

    def want(self, *names: str) -> None:
        self.missing.update(names)
        for name in names:
            self.reconciler.enqueue(key(name))

    def step(self, now: float = 0.0) -> list[Attempt]:
        return self.reconciler.step(VIEW, now)


def names(attempt: Attempt) -> list[str]:
    return [write.key.name for write in attempt.txn.writes]


def test_what_is_missing_shares_a_transaction_and_is_written_once() -> None:
    judge = Judge()
    judge.want("a", "b")
    (attempt,) = judge.step()
    assert names(attempt) == ["a", "b"]
    assert judge.step() == []  # it is under way
    judge.missing.clear()
    judge.reconciler.decided(attempt, Outcome(1), 0.0)
    assert judge.step() == []
    assert judge.reconciler.idle
    assert judge.reconciler.deadline() is None


def test_what_happens_while_a_write_is_under_way_is_looked_at_afterwards() -> None:
    judge = Judge()
    judge.want("a")
    (attempt,) = judge.step()
    judge.want("a")
    assert judge.step() == []
    judge.reconciler.decided(attempt, Outcome(1), 0.0)
    assert [names(each) for each in judge.step()] == [["a"]]


def test_a_timer_that_ends_while_a_write_is_under_way_begins_no_second_one() -> None:
    judge = Judge()
    judge.reconciler.enqueue(key("a"), 5.0)
    judge.want("a", "b")
    (attempt,) = judge.step(1.0)
    assert judge.step(6.0) == []
    judge.missing.clear()
    judge.reconciler.decided(attempt, Outcome(1), 7.0)
    assert judge.step(7.0) == []
    assert judge.reconciler.idle


@pytest.mark.parametrize("error", [Unavailable("no leader"), Overloaded("busy", 0.01)])
def test_what_the_store_refused_is_written_later(error: StoreError) -> None:
    judge, now, pauses = Judge(), 0.0, []
    judge.want("a", "b")
    for _ in range(10):
        (attempt,) = judge.step(now)
        assert names(attempt) == ["a", "b"]
        judge.reconciler.failed(attempt, error, now)
        assert judge.reconciler.is_blocked
        assert judge.step(now) == []
        deadline = judge.reconciler.deadline()
        assert deadline is not None
        pauses.append(deadline - now)
        now = deadline
    assert pauses == sorted(pauses)
    assert 0.0 < pauses[0] < 1.0 < pauses[-1] < 10.0


def test_an_unknown_outcome_is_asked_for_again_as_the_same_request() -> None:
    judge = Judge()
    judge.want("a")
    (attempt,) = judge.step()
    judge.reconciler.failed(attempt, UnknownOutcome("silence"), 0.0)
    judge.missing.clear()  # what is wanted by now does not matter: it may be written already
    (again,) = judge.step(judge.reconciler.deadline() or 0.0)
    assert again.txn == attempt.txn


def test_a_guard_that_fails_does_not_hold_up_the_others_nor_fill_the_log() -> None:
    judge, now, writes = Judge(), 0.0, 0
    judge.want("good", "bad", "fine")
    (attempt,) = judge.step()
    judge.reconciler.decided(attempt, Outcome(1, failed_guard=2), now)
    while now < 60.0:
        for attempt in judge.step(now):
            writes += 1
            judge.missing -= {"good", "fine"}
            failed = attempt.txn.writes.index(
                next(each for each in attempt.txn.writes if each.key.name == "bad")
            )
            judge.reconciler.decided(attempt, Outcome(writes, failed_guard=2 * failed), now)
        now = max(now, judge.reconciler.deadline() or 0.0)
    assert FREE_WRITES < writes < 20


def test_writes_that_somebody_undoes_come_more_and_more_seldom() -> None:
    judge, now, writes = Judge(), 0.0, 0
    judge.want("a")
    while now < 600.0:
        for attempt in judge.step(now):
            writes += 1
            judge.reconciler.decided(attempt, Outcome(writes), now)
            judge.reconciler.enqueue(key("a"))  # the log moved
        now = max(now, judge.reconciler.deadline() or 0.0)
    assert 600.0 / PAUSE_S_MAX < writes < 40


def test_what_is_too_large_together_is_written_alone() -> None:
    judge = Judge()
    judge.want("a", "b")
    (attempt,) = judge.step()
    judge.reconciler.failed(attempt, TooLarge("a transaction"), 0.0)
    assert sorted(map(names, judge.step())) == [["a"], ["b"]]


def test_transactions_are_bounded() -> None:
    judge = Judge()
    judge.want(*(f"{number:03}" for number in range(3 * BATCH_MAX)))
    written = [names(each) for _ in range(4) for each in judge.step()]
    assert sorted(itertools.chain(*written)) == sorted(judge.missing)
    assert max(map(len, written)) <= BATCH_MAX


def test_one_that_cannot_be_judged_keeps_no_other_from_being_written(
    caplog: pytest.LogCaptureFixture,
) -> None:
    judge = Judge()
    judge.broken.add("a")
    judge.want("a", "b")
    assert [names(each) for each in judge.step()] == [["b"]]
    assert "Dataplane a in mesh 'default'" in caplog.text
    judge.broken.clear()
    assert [names(each) for each in judge.step(PAUSE_S_MAX)] == [["a"]]
