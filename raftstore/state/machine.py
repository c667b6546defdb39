"""The state machine: applies log entries, and returns their outcomes and events.

It is pure and deterministic: the result depends only on the state and the bytes of the entry, not on a clock, a setting
or a limit that may differ between releases. It never raises an exception: an invalid entry has no effect,
which is the same on every replica.

Each write is applied exactly once: the state contains the first outcome of each request id, and a repetition, in the
same or another entry, gets that outcome without any effect (Ongaro's thesis, section 6.3). Outcomes are limited by
count, and by age in *log time*, the highest time stamp of all entries so far. So REQUESTS_* of raftstore/limits.py are
part of the log's format.
"""

from dataclasses import dataclass

from raftstore import limits
from raftstore.codec import Batch, CodecError, decode_batch, pack
from raftstore.state import trail
from raftstore.state.records import RecordsEdit, RequestsEdit, State
from raftstore.types import (
    Absent,
    AbsentScope,
    Delete,
    Event,
    Exists,
    Key,
    Op,
    Outcome,
    Precondition,
    Put,
    Record,
    Revision,
    Scope,
    Txn,
    UnchangedScope,
    VersionIs,
)

# Outcome.failed_precondition of a transaction that could not be decoded.
NOT_UNDERSTOOD = -1


@dataclass(frozen=True, slots=True)
class Applied:
    """The result of applying one log entry.

    Attributes:
        outcomes: Each transaction's outcome, in order.
        events: The events of all transactions, in order and with the entry's index. If there are any, they become one
            Commit in the feed.
        revisions: What the entry has added to the audit trail, without values.
    """

    index: int
    outcomes: tuple[Outcome, ...] = ()
    events: tuple[Event, ...] = ()
    revisions: tuple[Revision, ...] = ()


class StateMachine:
    """Applies committed log entries to the key-value state, deterministically and once per request ID."""

    def __init__(self, state: State = State()) -> None:
        self.state = state

    def apply(self, index: int, term: int, command: bytes) -> Applied:
        """Apply the entry at `index`. An index at or below the state's has no effect."""
        if index <= self.state.index:
            return Applied(index)
        try:
            batch = decode_batch(command)
        except CodecError:
            self.state = self.state.at(index, term)
            return Applied(index)
        work = _Work(self.state, index, term, batch.time_ms)
        applied = work.run(batch)
        self.state = work.state()
        return applied


class _Work:
    """Applies one entry. The state of the machine changes only at the end."""

    def __init__(self, state: State, index: int, term: int, time_ms: int) -> None:
        self.index, self.term, self.time_ms = index, term, time_ms
        self.log_time_ms = max(state.log_time_ms, time_ms)
        self.records = RecordsEdit(state.records)
        self.requests = RequestsEdit(state.requests)
        self.events: list[Event] = []
        self.revisions: list[Revision] = []
        self._applied = Outcome(index)  # shared by all transactions whose preconditions are true

    def state(self) -> State:
        """Return the new state. Must be called only once, at the end."""
        requests = self.requests.done().forget(
            self.log_time_ms,
            count_min=limits.REQUESTS_REMEMBERED_MIN,
            count_max=limits.REQUESTS_REMEMBERED_MAX,
            age_ms_max=limits.REQUESTS_REMEMBERED_MS,
        )
        return State(self.index, self.term, self.log_time_ms, self.records.done(), requests)

    def run(self, batch: Batch) -> Applied:
        outcomes = tuple([self._once(txn) for txn in batch.txns])
        return Applied(self.index, outcomes, tuple(self.events), tuple(self.revisions))

    def _once(self, txn: Txn | None) -> Outcome:
        if txn is None:
            return Outcome(self.index, NOT_UNDERSTOOD)
        if not txn.request_id:
            return self._decide(txn)
        first = self.requests.get(txn.request_id)
        if first is not None:
            return first
        outcome = self._decide(txn)
        self.requests.add(txn.request_id, outcome, self.log_time_ms)
        return outcome

    def _decide(self, txn: Txn) -> Outcome:
        for position, precondition in enumerate(txn.preconditions):
            holds, version = self._check(precondition)
            if not holds:
                return Outcome(self.index, position, version)
        recorder = None if txn.audit is None else trail.Recorder(txn, txn.audit)
        for position, write in enumerate(txn.writes):
            if isinstance(write, Put):
                old = self._put(txn, write.key, write.value)
                if recorder:
                    recorder.add(position, write.key, old, write.value)
                continue
            for key in (write.key,) if isinstance(write, Delete) else self._keys_in(write.scope):
                if (old := self._delete(txn, key)) and recorder:
                    recorder.add(position, key, old, None)
        if recorder:
            self._record(recorder)
        return self._applied

    def _keys_in(self, scope: Scope) -> list[Key]:
        """Return the sorted keys of a scope. Those of the audit trail are in none."""
        return sorted(
            record.key for record in self.records.done().scan(scope) if record.key.kind != trail.KIND
        )

    def _record(self, recorder: trail.Recorder) -> None:
        """Add a transaction's revisions to the audit trail."""
        index, time_ms = self.index, self.time_ms
        for revision in recorder.revisions(index, len(self.revisions), self.term, time_ms):
            self.revisions.append(trail.without_values(revision))
            for part in trail.parts_of(revision):
                self.records.put(Record(trail.key_of(part), pack(part), index, time_ms, time_ms))

    def _check(self, precondition: Precondition) -> tuple[bool, int]:
        """Whether the precondition is true, and the version of its key (0: absent)."""
        if isinstance(precondition, AbsentScope):
            existing = self.records.done().any(precondition.scope)
            return existing is None, existing.version if existing else 0
        if isinstance(precondition, UnchangedScope):
            versions = [record.version for record in self.records.done().scan(precondition.scope)]
            newest = max(versions, default=0)
            return len(versions) == precondition.count and newest <= precondition.index, newest
        record = self.records.get(precondition.key)
        version = record.version if record else 0
        match precondition:
            case VersionIs():
                return version == precondition.version, version
            case Exists():
                return record is not None, version
            case Absent():
                return record is None, version

    def _put(self, txn: Txn, key: Key, value: bytes) -> Record | None:
        old = self.records.get(key)
        created_ms = old.created_ms if old else self.time_ms
        self.records.put(Record(key, value, self.index, created_ms, self.time_ms))
        self._emit(txn, Op.PUT, key, value, old.version if old else 0, created_ms)
        return old

    def _delete(self, txn: Txn, key: Key) -> Record | None:
        old = self.records.delete(key)
        if old is not None:
            self._emit(txn, Op.DELETE, key, None, old.version, old.created_ms)
        return old

    def _emit(
        self, txn: Txn, op: Op, key: Key, value: bytes | None, previous_version: int, created_ms: int
    ) -> None:
        if key.kind == trail.KIND:
            return
        self.events.append(
            Event(
                *(self.index, self.term, self.time_ms, txn.actor, txn.request_id, txn.cause, txn.via),
                *(op, key, value, previous_version, created_ms),
            )
        )
