"""Entries in, outcomes and events out: against a naive model, and by rule."""

import random
from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftstore import limits
from raftstore.codec import encode_batch, encode_txn, join_batch
from raftstore.state.machine import NOT_UNDERSTOOD, Applied, StateMachine
from raftstore.types import (
    Absent,
    AbsentScope,
    Delete,
    DeleteScope,
    Exists,
    Key,
    Op,
    Outcome,
    Put,
    Scope,
    Txn,
    UnchangedScope,
    VersionIs,
    Write,
)
from tests.support.raftstore.store_strategies import txns

A, B, C = (Key("Dataplane", "default", name) for name in "abc")
M = Key("Mesh", "", "default")


def apply(machine: StateMachine, *batch: Txn, time_ms: int = 0) -> Applied:
    return machine.apply(machine.state.index + 1, 1, encode_batch(time_ms, batch))


@dataclass
class Model:
    """The rules once more, as plainly as can be: a dict of (value, version)."""

    data: dict[Key, tuple[bytes, int]] = field(default_factory=dict)
    seen: dict[str, Outcome] = field(default_factory=dict)
    changes: list[tuple[int, Op, Key, bytes | None, int]] = field(default_factory=list)

    def apply(self, index: int, txn: Txn) -> Outcome:
        if txn.request_id and txn.request_id in self.seen:
            return self.seen[txn.request_id]
        outcome = self.decide(index, txn)
        if txn.request_id:
            self.seen[txn.request_id] = outcome
        return outcome

    def decide(self, index: int, txn: Txn) -> Outcome:
        for position, precondition in enumerate(txn.preconditions):
            if isinstance(precondition, AbsentScope):
                held = sorted(k for k in self.data if precondition.scope.holds(k))
                version, ok = (self.data[held[0]][1], False) if held else (0, True)
            elif isinstance(precondition, UnchangedScope):
                versions = [self.data[k][1] for k in self.data if precondition.scope.holds(k)]
                version = max(versions, default=0)
                ok = len(versions) == precondition.count and version <= precondition.index
            else:
                version = self.data.get(precondition.key, (b"", 0))[1]
                wanted = {Exists: version > 0, Absent: version == 0}
                ok = (
                    version == precondition.version
                    if isinstance(precondition, VersionIs)
                    else wanted[type(precondition)]
                )
            if not ok:
                return Outcome(index, position, version)
        for write in txn.writes:
            if isinstance(write, Put):
                self.change(index, Op.PUT, write.key, write.value)
            else:
                scope = write.scope if isinstance(write, DeleteScope) else None
                gone = [write.key] if isinstance(write, Delete) else sorted(filter(scope.holds, self.data))
                for key in [key for key in gone if key in self.data]:
                    self.change(index, Op.DELETE, key, None)
        return Outcome(index)

    def change(self, index: int, op: Op, key: Key, value: bytes | None) -> None:
        self.changes.append((index, op, key, value, self.data.pop(key, (b"", 0))[1]))
        if value is not None:
            self.data[key] = (value, index)


@pytest.mark.slow
@settings(max_examples=200)
@given(st.lists(st.lists(txns, max_size=4), max_size=8))
def test_random_transactions_give_the_same_outcomes_events_and_records_as_a_reference_model(
    entries: list[list[Txn]],
) -> None:
    machine, model = StateMachine(), Model()
    for index, batch in enumerate(entries, 1):
        before = len(model.changes)
        expected = tuple(model.apply(index, txn) for txn in batch)
        applied = machine.apply(index, 1, encode_batch(index, batch))
        assert applied.outcomes == expected
        found = [(e.index, e.op, e.key, e.value, e.previous_version) for e in applied.events]
        assert found == model.changes[before:]
        assert {r.key: (r.value, r.version) for r in machine.state.scan()} == model.data


@pytest.mark.slow
@given(st.lists(st.lists(txns, max_size=3), max_size=6))
def test_replicas_converge_whatever_garbage_is_in_the_log(entries: list[list[Txn]]) -> None:
    one, two = StateMachine(), StateMachine()
    rng = random.Random(len(entries))
    for index, batch in enumerate(entries, 1):
        data = encode_batch(index, batch) if rng.random() < 0.7 else rng.randbytes(20)
        assert one.apply(index, 1, data) == two.apply(index, 1, data)
        two.apply(index, 1, data)  # offered again: no effect
    assert one.state.digest() == two.state.digest()


@pytest.mark.slow
@given(st.binary(max_size=80))
def test_applying_arbitrary_bytes_never_raises(data: bytes) -> None:
    machine = StateMachine()
    assert machine.apply(1, 1, data).events == ()
    assert machine.state.index == 1


def test_undecodable_entries_and_transactions_are_skipped() -> None:
    machine = StateMachine()
    digest = machine.state.digest()
    assert machine.apply(1, 1, b"\xff garbage") == Applied(1)
    good = encode_txn(Txn((Put(A, b"v"),), request_id="r"))
    applied = machine.apply(2, 1, join_batch(0, [b"junk", good]))
    assert applied.outcomes == (Outcome(2, NOT_UNDERSTOOD), Outcome(2))
    assert not applied.outcomes[0].applied
    assert machine.state.digest() != digest


def test_a_transaction_is_all_or_nothing() -> None:
    machine = StateMachine()
    applied = apply(machine, Txn((Put(A, b"1"), Put(B, b"2")), (Absent(A), Exists(C))))
    assert applied.outcomes == (Outcome(1, 1, 0),) and applied.events == ()
    assert len(machine.state.records) == 0


def test_later_transactions_of_an_entry_see_earlier_ones_and_share_its_index() -> None:
    machine = StateMachine()
    applied = apply(machine, Txn((Put(A, b"1"),)), Txn((Put(B, b"2"),), (VersionIs(A, 1),)))
    assert [e.index for e in applied.events] == [1, 1] and all(o.applied for o in applied.outcomes)


def test_preconditions_let_only_the_first_of_a_mesh_deletion_and_a_dataplane_creation_succeed() -> None:
    machine = StateMachine()
    join = Txn((Put(A, b"dp"),), (Exists(M),))
    leave = Txn((Delete(M),), (AbsentScope(Scope(None, "default")),))
    apply(machine, Txn((Put(M, b"mesh"),)))
    applied = apply(machine, join, leave)
    assert applied.outcomes == (Outcome(2), Outcome(2, 0, 2))
    applied = apply(machine, Txn((Delete(A),)), leave, join)
    assert [o.applied for o in applied.outcomes] == [True, True, False]


@pytest.mark.parametrize(
    ("writes", "holds"),
    [
        ((Put(M, b"outside"),), True),
        ((Put(A, b"changed"),), False),
        ((Delete(A),), False),
        ((Delete(A), Put(A._replace(name="another"), b"")), False),
    ],
)
def test_a_scope_is_unchanged_until_one_of_its_keys_is_written(
    writes: tuple[Write, ...], holds: bool
) -> None:
    machine = StateMachine()
    apply(machine, Txn((Put(A, b"first"),)))
    conditional = Txn((), (UnchangedScope(Scope(A.kind, A.mesh), index=1, count=1),))
    assert apply(machine, Txn(writes), conditional).outcomes[1].applied == holds


def test_a_cascade_deletes_in_key_order() -> None:
    machine = StateMachine()
    apply(machine, Txn(tuple(Put(k, b"") for k in (C, A, M, B))))
    applied = apply(machine, Txn((DeleteScope(Scope(mesh="default")),)))
    assert [(e.op, e.key) for e in applied.events] == [(Op.DELETE, k) for k in (A, B, C)]
    assert machine.state.get(M) is not None


def test_a_duplicate_transaction_returns_the_original_outcome_without_being_applied_again() -> None:
    machine = StateMachine()
    txn = Txn((Put(A, b"1"),), (Absent(A),), request_id="r")
    assert apply(machine, txn, txn).outcomes == (Outcome(1), Outcome(1))
    applied = apply(machine, txn)
    assert applied.outcomes == (Outcome(1),) and applied.events == ()


def test_a_retry_of_a_failed_transaction_returns_the_original_failure() -> None:
    machine = StateMachine()
    txn = Txn((Put(B, b"1"),), (Exists(A),), request_id="r")
    apply(machine, txn)
    apply(machine, Txn((Put(A, b""),)))
    assert apply(machine, txn).outcomes == (Outcome(1, 0, 0),)


def test_request_ids_expire_by_log_time_even_when_a_clock_runs_backwards() -> None:
    machine = StateMachine()
    old = Txn((Put(A, b"1"),), request_id="old")
    apply(machine, old, time_ms=1_000)
    later = 1_001 + limits.REQUESTS_REMEMBERED_MS
    many = [Txn((), request_id=f"r{n}") for n in range(limits.REQUESTS_REMEMBERED_MIN)]
    apply(machine, *many, time_ms=later)
    assert machine.state.requests.get("old") is None
    apply(machine, Txn((), request_id="back"), time_ms=5)
    assert machine.state.log_time_ms == later
    assert machine.state.requests.get("r0") is not None


def test_request_id_retention_uses_monotonic_log_time() -> None:
    machine = StateMachine()
    apply(machine, time_ms=10 * limits.REQUESTS_REMEMBERED_MS)
    apply(machine, Txn((), request_id="by a slow clock"), time_ms=5)
    many = [Txn((), request_id=f"r{n}") for n in range(limits.REQUESTS_REMEMBERED_MIN)]
    apply(machine, *many, time_ms=10 * limits.REQUESTS_REMEMBERED_MS + 1)
    assert machine.state.requests.get("by a slow clock") is not None


def test_an_update_takes_the_entry_time_and_keeps_the_creation_time() -> None:
    machine = StateMachine()
    apply(machine, Txn((Put(A, b"1"),)), time_ms=100)
    event = apply(machine, Txn((Put(A, b"2"),), actor="ann", cause="why", via="n1"), time_ms=200).events[0]
    record = machine.state.get(A)
    assert record is not None and (record.created_ms, record.modified_ms, record.version) == (100, 200, 2)
    assert (event.time_ms, event.created_ms, event.previous_version) == (200, 100, 1)
    assert (event.actor, event.cause, event.via) == ("ann", "why", "n1")


def test_reapplying_an_already_applied_log_index_changes_nothing() -> None:
    machine = StateMachine()
    data = encode_batch(0, [Txn((Put(A, b"1"),))])
    machine.apply(5, 1, data)
    digest = machine.state.digest()
    assert machine.apply(5, 1, data) == Applied(5) and machine.apply(3, 1, data) == Applied(3)
    assert machine.state.digest() == digest
