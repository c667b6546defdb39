"""The side of a link that writes the events into its own log. Sans-io: it returns transactions and frames.

Events, and the position after them, are one transaction (kds/events/position.py). One is written at a time, and what
arrives meanwhile is joined in the next one, so the rate does not depend on the latency of the log. The next is made
from a view that includes the previous one: what is already there is not written again. So a commit that was written in
part, because it exceeds a transaction, can be received again.

A deletion comes from the event of a deletion, or from a comparison. The latter is held and reported if it is suspicious
(kds/apply/deletions.py). An event that deletes a mesh with proxies is not applied: the receiver asks for a
comparison instead, which holds the mesh and its contents. If the sender's log was restored, other differences are held,
too (kds/rules/held_changes.py). Only their summary is stored, so each connection begins with a comparison while
anything is held, and so does a confirmation.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Sequence
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

import msgspec

from kds.apply.batch import Batch, Unit, transactions
from kds.apply.deletions import meshes_in_use
from kds.budget import EXCEEDED
from kds.events import frames, position
from kds.events.differences import Differences
from kds.events.frames import Frame, Resume
from kds.events.limits import PROBLEMS_MAX, UNWRITTEN_INDEXES_MAX, WRITE_BYTES_MAX, WRITES_MAX
from kds.link_status import epoch_of, is_current, read_allowed, truncate_problem
from kds.rules.held_changes import Age, LinkHold, zone_of
from kds.rules.incoming import NAME_IN_USE, IncomingRules
from kds.rules.receiver import Refused
from mesh.documents.codec import decode_value
from mesh.errors import BadRequest
from mesh.records import CONFIRMATION, LINK_POSITION
from mesh.records.links import Allowed, Held, Position
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of
from mesh.view import View
from raftstore.limits import MIB, TXN_BYTES_MAX, TXN_WRITES_MAX
from raftstore.types import Delete, Key, Outcome, Precondition, Txn, VersionIs, Write

# A commit of the sender is one transaction here if the log accepts that. The position needs some of it.
_TXN_WRITES_MAX, _TXN_BYTES_MAX = TXN_WRITES_MAX - 1, TXN_BYTES_MAX - MIB


class State(Enum):
    """What a receiver does with the frames of the sender. A comparison leads through these states in their order."""

    FOLLOWING = auto()  # it applies events
    AWAITING_COMPARISON = (
        auto()
    )  # the same, but a comparison is requested, or its first frame is in the queue
    SKIPPING = (
        auto()
    )  # it drops events, because one must not be applied, until the requested comparison begins
    COMPARING = auto()  # it responds to the sender's questions, and applies differences
    CONCLUDING = auto()  # it writes the result of the comparison


class Superseded(Exception):
    """Another replica applies the events of this link, or the link no longer exists."""


class _Queued(NamedTuple):
    """end_bytes: the sum of the sender's messages up to the one with this frame."""

    frame: Frame
    end_bytes: int


class _Step(NamedTuple):
    """A transaction, and the position that it writes."""

    writes: Sequence[Write]
    preconditions: Sequence[Precondition]
    position: Position


class Receiver:
    """Applies the events of the peer.

    zone: the name of the link's zone. peer: the peer's cluster id. releases: of this cluster and the peer.
    to_global: whether the peer is the zone.
    index: all events up to it are applied. last: the index of the last one, which does not change while there are none.
    processed: the number of frames that left the queue.
    processed_bytes: the size of their messages, which is the sender's credit.
    refused: the last events that could not be used, with the reason. refused_count: all since the last comparison.
    """

    differences_type = Differences
    hold_type = LinkHold

    def __init__(
        self, rules: IncomingRules, zone: str, peer: str, releases: tuple[str, str], *, to_global: bool
    ) -> None:
        self._rules, self._zone, self._peer, self._releases = rules, zone, peer, releases
        self._to_global = to_global
        self._stored = Position()
        self._version = 0  # of the position's record
        self._state = State.FOLLOWING
        # The next transaction must be made from a view with this index; None until the last one has an outcome.
        self._after: int | None = 0
        self._queue: deque[_Queued] = deque()
        self._taken: list[_Queued] = []  # the frames that `_steps` writes
        self._steps: deque[_Step] = deque()
        self._differences: Differences | None = None  # while COMPARING and CONCLUDING
        self._refusals: list[Refused] = []  # of the batch that is being made
        self._compared_index = -1  # of this cluster's state in the last comparison
        self._responses: list[Frame] = []
        self._is_outdated = False  # this cluster was restored, and has not compared since
        self._arrived = self._passed_on = Allowed()  # confirmed on Global: before and during its comparison
        self._allowed = Allowed()  # confirmed when the comparison began
        self._allowed_version = 0  # of the record of that
        self._permitted = 0  # according to the last comparison that began
        self.hold = self.hold_type(from_global=not to_global)
        self._has_deferred = False  # since the last comparison began
        self._last = 0  # the last event that was taken from the queue
        self.index = self.last = 0
        self.received = 0
        self.processed = 0
        self.processed_bytes = 0
        self.refused: dict[ResourceKey, str] = {}
        self.refused_count = 0

    @property
    def held(self) -> tuple[Held, ...]:
        """Differences that wait for the operator."""
        return self._stored.held

    @property
    def is_settled(self) -> bool:
        """Whether `held` is about the present log of the sender."""
        return self._stored.cluster == self._peer and self._state is State.FOLLOWING

    # --- frames --------------------------------------------------------------------------------

    def begin(self, view: View) -> None:
        """Read the position from the local log, and ask for what follows."""
        self._stored, self._version = position.read(view, self._zone)
        self.index = self._last = self.last = self._stored.index
        stored = self._stored
        # After a restore, the events since the position would lead through states that others have left behind.
        self._is_outdated = bool(self._version) and not is_current(view, LINK_POSITION.key(self._zone))
        is_other = stored.cluster != "" and stored.releases != self._releases
        compare = (
            is_other or self._is_outdated or stored.incomplete or stored.has_deferred or bool(stored.held)
        )
        if stored.cluster != self._peer or compare:
            self._state = State.AWAITING_COMPARISON
        self._responses.append(self._resume(compare=compare))

    def confirm(self, confirmed: Allowed) -> None:
        """Accept what the operator has confirmed on Global."""
        self._arrived = confirmed

    def frame(self, frame: Frame, end_bytes: int) -> None:
        """Process a frame of the sender."""
        if isinstance(frame, frames.Ask):
            if (differences := self._open_comparison) is not None:
                differences.asked(frame)
            if not self._queue:
                self.processed_bytes = end_bytes
        else:
            if isinstance(frame, frames.Compare) and self._state is State.FOLLOWING:
                self._state = State.AWAITING_COMPARISON
            self._queue.append(_Queued(frame, end_bytes))

    def answers(self, view: View) -> list[Frame] | None:
        """Return the next frames for the sender; [] if there is more to do, None if there is nothing."""
        if self._responses:
            responses, self._responses = self._responses, []
            return responses
        if (differences := self._open_comparison) is not None:
            return differences.next()
        if self._state is State.FOLLOWING and self._has_all_writes(view):
            self._passed_on, self._arrived = self._arrived, Allowed()
            is_free = any(
                reason == NAME_IN_USE and not view.get(*key) for key, reason in self.refused.items()
            )
            if is_free or (self.held and self._confirmed(view).covers_any(self.held)):
                self._ask_for_comparison()
                return []
        return None

    @property
    def _open_comparison(self) -> Differences | None:
        return self._differences if self._state is State.COMPARING else None

    def _has_all_writes(self, view: View) -> bool:
        return self._after is not None and view.index >= self._after

    def _confirmed(self, view: View) -> Allowed:
        here, there = read_allowed(view, self._zone), self._passed_on
        return Allowed(there.deletions | here.deletions, there.changes | here.changes)

    def has_compared(self, index: int) -> bool:
        """Whether the result of a comparison with this cluster's state at `index`, or a later one, is written. Asks the
        sender for a comparison if none is under way."""
        if self._compared_index < index and self._state is State.FOLLOWING:
            self._ask_for_comparison()
        return self._compared_index >= index

    def _ask_for_comparison(self, state: State = State.AWAITING_COMPARISON) -> None:
        self._state, self._differences = state, None
        self._responses.append(self._resume(compare=True))

    def _resume(self, *, compare: bool) -> Resume:
        return Resume(self._stored.cluster, self.index, compare)

    # --- transactions --------------------------------------------------------------------------

    def next_write(self, view: View) -> Txn | None:
        """Return the next transaction without a request id; None if there is none, or if `view` lacks the previous one.

        Its outcome must be passed to `written`.
        """
        if not self._has_all_writes(view):
            return None
        if not self._steps:
            self._taken = []
            self._steps.extend(self._next_steps(view))
        if not self._steps:
            return None
        self._after = None
        step = self._steps[0]
        own = VersionIs(Key(*LINK_POSITION.key(self._zone)), self._version)
        return Txn(
            (*step.writes, put_of(LINK_POSITION.resource(step.position, self._zone))),
            (own, *step.preconditions),
        )

    def written(self, outcome: Outcome) -> None:
        """Raises Superseded."""
        self._after = outcome.index
        if outcome.failed_precondition == 0:
            raise Superseded("another replica applies the events of this link")
        if outcome.failed_precondition is not None:
            # Another writer has changed one of the resources, such as a controller its status, or a proxy has joined.
            self._steps.clear()
            self._queue.extendleft(reversed(self._taken))
            if self._state is State.CONCLUDING:
                self._state = State.COMPARING
            return
        step = self._steps.popleft()
        self._stored, self._version = step.position, outcome.index
        self.received += len(step.writes)
        if not self._steps:
            self.index = self._stored.index
            self.last = min(self._last, self.index)
            if self._state is State.CONCLUDING and self._differences is not None:
                self._compared_index = self._differences.index
                self._state, self._differences = State.FOLLOWING, None
                self._is_outdated, self._passed_on = False, Allowed()
                self.hold.end()
                if self._stored.incomplete:
                    self._ask_for_comparison()

    def _next_steps(self, view: View) -> list[_Step]:
        batch = Batch(view, self._rules, self.hold)
        index = self.index
        while self._queue and not _is_full(batch):
            frame = self._queue[0].frame
            if isinstance(frame, frames.Compare) and batch.units:
                break  # the comparison must include them
            if isinstance(frame, frames.Differences | frames.Compared) and not self._is_enough():
                break
            self._taken.append(queued := self._queue.popleft())
            self.processed += 1
            self.processed_bytes = max(self.processed_bytes, queued.end_bytes)
            match frame:
                case frames.Compare():
                    self._begin_comparison(frame, view)
                case _ if self._state is State.SKIPPING:
                    pass
                case frames.Commit() if self._deletes_mesh_in_use(frame, view):
                    self._ask_for_comparison(State.SKIPPING)
                case frames.Commit():
                    self._apply(batch, view, frame.changes, frame.index)
                    index = self._last = frame.index
                case frames.Bookmark():
                    index = frame.index
                case frames.Differences() if (differences := self._differences) is not None:
                    self._apply(batch, view, frame.changes, differences.sender_index, differences.current)
                    differences.note(frame)
                case frames.Compared():
                    return self._end_of_comparison(batch, view, frame.index)
        self._report()
        return self._planned(batch, index)

    def _apply(
        self,
        batch: Batch,
        view: View,
        changes: Iterable[frames.Change],
        index: int,
        current: Collection[str] | None = None,
    ) -> None:
        """Decode the events of one commit, or differences, and add them to the batch.

        index: of the sender's log. current: for differences instead of events, see Compare.
        """
        for change in changes:
            key = ResourceKey(change.kind, change.mesh, change.name)
            if change.value is None and self.hold.keeps(key, view):
                self.hold.hold_deletions((key,))
            elif change.value is None:
                batch.remove(key)
            else:
                age_of = partial(self._age_of, change.version, index, current)
                try:
                    copy = decode_value(key, change.value, 0, 0, 0)
                except BadRequest as error:
                    self._refusals.append(Refused(key, str(error)))
                    continue
                if refusal := batch.receive(copy, age_of, change.value):
                    self._refusals.append(refusal)

    def _age_of(
        self, version: int, index: int, current: Collection[str] | None, new: Resource, _: Resource | None
    ) -> Age:
        """version: of the copy in the sender's log; an earlier release sends none. Other arguments: see `_apply`."""
        is_event = current is None
        is_new = epoch_of(version) == epoch_of(index) if version else is_event or not epoch_of(index)
        is_of_current_zone = self._rules.sends_meshes and zone_of(new) in (current or ())
        return Age(is_new or is_of_current_zone, is_event, version)

    def _begin_comparison(self, frame: frames.Compare, view: View) -> None:
        self._state, self._has_deferred = State.COMPARING, False
        self.refused, self.refused_count = {}, 0  # what still differs is sent again
        self._permitted = frame.permitted
        # A confirmation is for the differences from one log, not from that of another restore.
        self._allowed = Allowed() if frame.restored else self._confirmed(view)
        self._allowed_version = CONFIRMATION.version(view, self._zone)
        is_behind = self._stored.behind or (frame.restored and self._stored.cluster != "")
        self.hold.begin(is_behind=is_behind, confirmed=self._allowed.changed_kinds(self.held))
        self._differences = self.differences_type(view, self._rules, frame, to_global=self._to_global)

    def _deletes_mesh_in_use(self, commit: frames.Commit, view: View) -> bool:
        deleted = (
            ResourceKey(each.kind, each.mesh, each.name) for each in commit.changes if each.value is None
        )
        return self._rules.sends_meshes and bool(meshes_in_use(deleted, view))

    def _planned(self, batch: Batch, index: int) -> list[_Step]:
        """The transactions of a batch of events up to `index`."""
        if self._state is State.COMPARING:
            after = msgspec.structs.replace(self._stored, incomplete=True)
            return self._divided(batch.units, after) if batch.units else []
        after = msgspec.structs.replace(
            self._stored, has_deferred=self._stored.has_deferred or self._has_deferred
        )
        if self._compared_index >= 0 or self._state is State.FOLLOWING:  # events may have settled differences
            self.hold.end()
            after = msgspec.structs.replace(after, held=self.hold.summary(), behind=self.hold.is_behind)
        if batch.units or after != self._stored or index - self._stored.index >= UNWRITTEN_INDEXES_MAX:
            return self._divided(batch.units, msgspec.structs.replace(after, index=index))
        self.index = index
        self.last = self._last
        return []

    def _divided(self, units: Iterable[Unit], after: Position) -> list[_Step]:
        """Only the last transaction moves the position. Until then, the events are received again after a crash."""
        *parts, last = list(transactions(units, _TXN_WRITES_MAX, _TXN_BYTES_MAX)) or [Unit([], [])]
        before = msgspec.structs.replace(self._stored, incomplete=after.incomplete or self._stored.incomplete)
        return [*(_Step(*part, before) for part in parts), _Step(*last, after)]

    def _end_of_comparison(self, batch: Batch, view: View, index: int) -> list[_Step]:
        again, used = False, []
        if (differences := self._differences) is not None:
            self._state = State.CONCLUDING
            differences.forget_deleted(batch.get)
            before = {each.kind for each in self.held if each.deleted}
            delete = differences.decide(
                view, self.hold, before, self._allowed.deletions, is_outdated=self._is_outdated
            )
            for key in delete:
                batch.remove(key)
            # With a mesh go the copies that Global still has in it, from a zone that holds the deletion.
            again = any(key.kind == "Mesh" for key in delete)
            record = CONFIRMATION.stored(view, self._zone)
            if record is not None and record.version == self._allowed_version:
                used.append(Unit([Delete(Key(*record.key))], []))
        self._report()
        self._last = index
        held = self.hold.summary()
        behind = self.hold.is_behind and bool(held)
        after = Position(
            self._peer, index, self._releases, again, held, self._has_deferred, behind, self._permitted
        )
        return self._divided([*batch.units, *used], after)

    def _is_enough(self) -> bool:
        """Whether the differences in the queue should be written: all of them at once, unless they are too many."""
        size = self._queue[-1].end_bytes - self.processed_bytes
        return size >= WRITE_BYTES_MAX or any(isinstance(each.frame, frames.Compared) for each in self._queue)

    def _report(self) -> None:
        refusals, self._refusals = self._refusals, []
        if not refusals:
            return
        self.refused_count += len(refusals)
        self._has_deferred |= any(each.reason.startswith((EXCEEDED, NAME_IN_USE)) for each in refusals)
        some = tuple(truncate_problem(*each.key, each.reason) for each in refusals[:PROBLEMS_MAX])
        newest = ((ResourceKey(*each[:3]), each[3]) for each in some)
        self.refused = dict([*self.refused.items(), *newest][-PROBLEMS_MAX:])
        if len(self._responses) < PROBLEMS_MAX:  # otherwise the peer does not read them
            self._responses.append(frames.Refused(some))


def _is_full(batch: Batch) -> bool:
    """Whether the next events belong into another transaction."""
    return batch.deletes_mesh or len(batch.changes) >= WRITES_MAX or batch.size >= WRITE_BYTES_MAX
