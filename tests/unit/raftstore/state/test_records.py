"""The persistent collections against plain dicts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstore.state.records import Records, RecordsEdit, Requests, RequestsEdit, State
from raftstore.types import Key, Outcome, Record, Scope
from tests.support.raftstore.store_strategies import keys, scopes

changes = st.lists(st.tuples(keys, st.none() | st.binary(max_size=4)), max_size=30)


def fold(steps: list[tuple[Key, bytes | None]]) -> tuple[Records, dict[Key, Record]]:
    records, model = Records(), {}
    for version, (key, value) in enumerate(steps, 1):
        if value is not None:
            model[key] = Record(key, value, version, 1, 2)
            records = records.put(model[key])
        elif key in model:
            del model[key]
            records = records.delete(key)
    return records, model


@pytest.mark.slow
@given(changes, scopes)
def test_record_lookups_and_scoped_scans_match_a_plain_dict(
    steps: list[tuple[Key, bytes | None]], scope: Scope
) -> None:
    records, model = fold(steps)
    assert len(records) == len(model)
    assert {r.key: r for r in records.scan()} == model
    held = sorted(key for key in model if scope.holds(key))
    assert sorted(r.key for r in records.scan(scope)) == held
    found = records.any(scope)
    assert (found.key if found else None) == (held[0] if held else None)
    for key in model:
        assert records.get(key) == model[key]


@pytest.mark.slow
@given(changes)
def test_the_digest_depends_on_the_records_and_not_on_the_order_of_changes(
    steps: list[tuple[Key, bytes | None]],
) -> None:
    records, model = fold(steps)
    rebuilt = Records()
    for key in sorted(model, reverse=True):
        rebuilt = rebuilt.put(model[key])
    assert rebuilt.sum == records.sum
    if model:
        key = min(model)
        other = rebuilt.put(Record(key, model[key].value + b"!", 1, 1, 2))
        assert other.sum != records.sum
        assert rebuilt.delete(key).sum != records.sum
    else:
        assert records.sum == 0 and not records.tree


@pytest.mark.slow
@given(changes, st.integers(1, 5))
def test_a_batch_edit_equals_the_same_single_changes(
    steps: list[tuple[Key, bytes | None]], every: int
) -> None:
    """Whole value and digest, wherever one entry ends and the next begins; and the base stays."""
    expected, model = fold(steps)
    base = records = Records()
    edit = RecordsEdit(base)
    for version, (key, value) in enumerate(steps, 1):
        before = edit.get(key)
        old = edit.delete(key) if value is None else edit.put(Record(key, value, version, 1, 2))
        assert old == before
        if version % every == 0:
            records = edit.done()
            edit = RecordsEdit(records)
    records = edit.done()
    assert records == expected and len(records) == len(model) and records.sum == expected.sum
    assert base == Records()


def test_a_batch_edit_can_continue_after_done() -> None:
    edit, key = RecordsEdit(Records()), Key("Mesh", "", "a")
    edit.put(Record(key, b"1", 1, 0, 0))
    assert [record.key for record in edit.done().scan()] == [key]
    edit.delete(key)
    assert edit.done() == Records()


def test_a_batch_edit_of_request_ids_equals_single_additions() -> None:
    edit = RequestsEdit(remember(3))
    assert edit.get("r2") == Outcome(2) and edit.get("r3") is None
    edit.add("r3", Outcome(3), 30)
    assert edit.get("r3") == Outcome(3)
    requests = edit.done()
    assert requests == remember(4) and requests.sum == remember(4).sum


def test_deleting_a_record_leaves_the_previous_version_of_the_collection_intact() -> None:
    key = Key("Mesh", "", "a")
    before = Records().put(Record(key, b"1", 1, 0, 0))
    after = before.delete(key)
    assert before.get(key) is not None and after.get(key) is None


def remember(count: int, gap_ms: int = 10) -> Requests:
    requests = Requests()
    for number in range(count):
        edit = RequestsEdit(requests)
        edit.add(f"r{number}", Outcome(number), number * gap_ms)
        requests = edit.done()
    return requests


def test_request_ids_beyond_the_count_limit_are_evicted_oldest_first() -> None:
    kept = remember(10).forget(90, count_min=0, count_max=4, age_ms_max=1000)
    assert [request_id for request_id, _ in kept.in_order()] == ["r6", "r7", "r8", "r9"]
    assert kept.get("r5") is None and kept.get("r6") == Outcome(6)


def test_request_ids_expire_by_age_except_for_the_newest_ones() -> None:
    kept = remember(10).forget(10_000, count_min=3, count_max=100, age_ms_max=50)
    assert [request_id for request_id, _ in kept.in_order()] == ["r7", "r8", "r9"]
    by_age = remember(10).forget(100, count_min=0, count_max=100, age_ms_max=40)
    assert len(by_age) == 4


def test_the_state_digest_includes_request_ids_until_they_expire() -> None:
    base = State().digest()
    requests = remember(3)
    assert State(requests=requests).digest() != base
    emptied = requests.forget(10**9, count_min=0, count_max=0, age_ms_max=0)
    assert len(emptied) == 0 and State(requests=emptied).digest() == base
