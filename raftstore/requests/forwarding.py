"""Forwarding of writes from any replica to the leader: Forwarder on the sender, Intake on the leader. Sans-io.

    submit(txn) -> Forwarder on this replica -> network, unless this replica leads
                -> Intake on the leader -> one Raft entry with all waiting transactions -> applied
                -> outcome back to the Forwarder -> applied on this replica, too -> on_done

**Order.** All transactions of one replica are sent to the leader as a numbered sequence. An
*epoch* is one uninterrupted part of it to one leader. When the leader changes or refuses,
or the connection breaks, a new epoch begins, and everything without an outcome is sent again,
in order. If an Intake has refused one number of an epoch, it refuses all later ones,
so a leader always accepts a prefix, and a client's writes keep their order.

**Exactly once.** Sending again is safe, because each transaction has a request id, which the state
machine applies once. Epochs start at a random number, so that answers for an earlier
process of this replica are recognised.

**Errors.** A transaction that is certainly in no log fails with Unavailable; one that may be
in a log, with UnknownOutcome.
"""

import heapq
import random
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import partial

from msgspec import Struct

from raftstore import codec, limits
from raftstore.consensus.node import Fate, ProposeResult
from raftstore.errors import Overloaded, StoreError, TooLarge, Unavailable, UnknownOutcome
from raftstore.types import Outcome

type OnOutcome = Callable[[Outcome | StoreError], None]


class Verdict(IntEnum):
    """The leader's answer to one transaction. The numbers are sent over the network."""

    APPLIED = 0
    REFUSED = 1  # certainly not in a log because of this request
    UNKNOWN = 2  # may be in a log


class Answer(Struct, frozen=True, gc=False):
    """The leader's response to one forwarded transaction.

    Attributes:
        seq: The transaction's sequence number at the forwarding replica.
        outcome: Its outcome, or None unless the verdict is APPLIED.
    """

    seq: int
    verdict: Verdict
    outcome: Outcome | None = None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Request:
    """A batch of consecutively numbered transactions to forward to the leader.

    Attributes:
        to: The leader's ID.
        epoch: Changes whenever the sender begins to resend its pending transactions.
        seq: The first transaction's sequence number.
    """

    to: str
    epoch: int
    seq: int
    txns: Sequence[bytes]


# --- the sending half ----------------------------------------------------------------------


@dataclass(slots=True)
class _Waiting:
    seq: int
    txn: bytes
    on_done: OnOutcome
    # In how many requests it was sent that may have reached a log. If not 0, an error is an UnknownOutcome.
    unconfirmed: int = 0


class Forwarder:
    """Forwards a replica's transactions to the leader in order, and resends them until they complete or time out.

    Args:
        grace_s: After this long without a leader, new writes fail immediately. It must exceed an election's duration.
    """

    def __init__(self, grace_s: float, now: float, rng: random.Random | None = None) -> None:
        self._grace_s = grace_s
        self._waiting: dict[int, _Waiting] = {}  # by seq, in order
        self._deadlines: list[tuple[float, int]] = []
        self._unsent: deque[int] = deque()
        self._seq = 0
        self._bytes = 0
        self._first_epoch = self._epoch = (rng or random.SystemRandom()).getrandbits(48)
        self._route: str | None = None
        self._routeless_since = now
        self._resume_at: float | None = None  # after a refusal
        self._why = "no leader has been elected yet"

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def leader(self) -> str | None:
        return self._route

    def submit(self, txn: bytes, deadline: float, now: float, on_done: OnOutcome) -> None:
        """Accept an encoded transaction with a request id. on_done is called exactly once.

        Raises Overloaded, TooLarge, Unavailable: then the transaction was not accepted.
        """
        if len(txn) > limits.TXN_BYTES_MAX:
            raise TooLarge(f"transaction has {len(txn)} bytes; the limit is {limits.TXN_BYTES_MAX}")
        if len(self._waiting) >= limits.SUBMITS_WAITING_MAX:
            raise Overloaded(f"{len(self._waiting)} writes are waiting on this replica; retry later")
        if self._waiting and self._bytes + len(txn) > limits.SUBMITS_WAITING_BYTES_MAX:
            raise Overloaded(f"{self._bytes} bytes of writes are waiting on this replica; retry later")
        if self._leaderless(now):
            raise Unavailable(self._why, None)
        self._seq += 1
        self._waiting[self._seq] = _Waiting(self._seq, txn, on_done)
        self._bytes += len(txn)
        heapq.heappush(self._deadlines, (deadline, self._seq))
        self._unsent.append(self._seq)

    def set_route(self, leader: str | None, now: float, why: str = "") -> None:
        """Set the leader to which writes are forwarded. If it has changed, all pending writes are resent.

        Args:
            leader: The leader's ID, or None if none is reachable.
            why: The reason why there is none, for error messages.
        """
        if why:
            self._why = why
        if leader == self._route:
            return
        if leader is None:
            self._routeless_since = now
        else:
            # An election that has ended does not explain a later timeout.
            self._why = f"the leader {leader} may be overloaded or cut off"
        self._route = leader
        self._restart()

    def expect_leader(self, now: float) -> None:
        """Restart the grace period, because something changed (e.g. a peer reconnected) and a leader may be elected."""
        self._routeless_since = now

    def flush(self, now: float) -> list[Request]:
        """Return the requests to send now, in order."""
        if self._resume_at is not None and now >= self._resume_at:
            self._restart()
        if self._route is None or self._resume_at is not None:
            return []
        requests: list[Request] = []
        while self._unsent:
            requests.append(self._next_request(self._route))
        # All unsent transactions may have expired, and the leader closes a connection after an empty request.
        return [request for request in requests if request.txns]

    def answered(self, epoch: int, answers: Iterable[Answer], now: float) -> None:
        """Handle the leader's responses."""
        if not self._first_epoch <= epoch <= self._epoch:
            return  # meant for an earlier process of this replica
        for response in answers:
            waiting = self._waiting.get(response.seq)
            if waiting is None:
                continue
            if response.verdict is Verdict.APPLIED and response.outcome is not None:
                self._finish(waiting, response.outcome)
                continue
            if response.verdict is Verdict.REFUSED:
                waiting.unconfirmed -= 1
            if epoch == self._epoch and self._resume_at is None:
                self._why = response.reason or self._why
                self._resume_at = now + limits.RESEND_S

    def tick(self, now: float) -> None:
        """Fail transactions whose deadline has passed, and all of them if no leader can be expected."""
        while self._deadlines and self._deadlines[0][0] <= now:
            waiting = self._waiting.get(heapq.heappop(self._deadlines)[1])
            if waiting is not None:
                self._finish(waiting, self._error(waiting))
        if self._waiting and self._leaderless(now):
            for waiting in [w for w in self._waiting.values() if not w.unconfirmed]:
                self._finish(waiting, self._error(waiting))

    def _leaderless(self, now: float) -> bool:
        return self._route is None and now - self._routeless_since > self._grace_s

    def _restart(self) -> None:
        self._epoch += 1
        self._unsent = deque(self._waiting)
        self._resume_at = None

    def _next_request(self, to: str) -> Request:
        """As many transactions as fit into one frame, with consecutive numbers."""
        first = self._unsent[0]
        txns: list[bytes] = []
        size = 0
        while self._unsent and len(txns) < limits.BATCH_TXNS_MAX:
            waiting = self._waiting.get(self._unsent[0])
            if waiting is None:  # already failed; but numbers must stay consecutive
                self._unsent.popleft()
                if txns:
                    break
                first = self._unsent[0] if self._unsent else first
                continue
            if txns and (size + len(waiting.txn) > limits.FORWARD_BYTES or waiting.seq != first + len(txns)):
                break
            self._unsent.popleft()
            txns.append(waiting.txn)
            size += len(waiting.txn)
            waiting.unconfirmed += 1
        return Request(to, self._epoch, first, txns)

    def _finish(self, waiting: _Waiting, result: Outcome | StoreError) -> None:
        del self._waiting[waiting.seq]
        self._bytes -= len(waiting.txn)
        waiting.on_done(result)

    def _error(self, waiting: _Waiting) -> StoreError:
        if waiting.unconfirmed > 0:
            return UnknownOutcome(
                f"the write was sent to the leader, which did not respond in time ({self._why})"
            )
        return Unavailable(self._why, self._route)


# --- the leader's half ---------------------------------------------------------------------


@dataclass(slots=True)
class _Source:
    """The leader's record of a forwarding replica: its current epoch, and whether a write in it was rejected."""

    epoch: int = -1
    refused: bool = False


class Intake:
    """The leader's queue of transactions from all replicas, which batches them into Raft entries.

    Args:
        propose: The Raft node's `propose` method.
        answer: Takes a replica's ID, its epoch and responses, and sends them to that replica.
        time_ms: Returns the time in Unix milliseconds.
        refusal: Returns why nothing may be written now, or "".
    """

    def __init__(
        self,
        *,
        propose: Callable[[bytes, Callable[[ProposeResult], None]], None],
        answer: Callable[[str, int, list[Answer]], None],
        time_ms: Callable[[], int],
        refusal: Callable[[], str],
    ) -> None:
        self._propose = propose
        self._answer = answer
        self._time_ms = time_ms
        self._refusal = refusal
        self._queue: deque[tuple[str, int, int, bytes]] = deque()  # source, epoch, seq, txn
        self._queue_bytes = 0
        self._sources: dict[str, _Source] = {}
        self._in_flight = 0
        self.undecided = 0  # transactions in entries without an outcome

    def offer(self, source: str, epoch: int, seq: int, txns: Sequence[bytes]) -> None:
        """Accept transactions of `source` in order, or refuse them and all later ones of the epoch."""
        state = self._sources.setdefault(source, _Source())
        if epoch != state.epoch:
            self._sources[source] = state = _Source(epoch)
        reason = self._refusal() or self._overload(txns)
        if reason:
            state.refused = True
        if state.refused:
            why = reason or "an earlier write of the same replica was refused"
            self._answer(
                source, epoch, [Answer(seq + i, Verdict.REFUSED, None, why) for i in range(len(txns))]
            )
            return
        self._queue.extend((source, epoch, seq + i, txn) for i, txn in enumerate(txns))
        self._queue_bytes += sum(map(len, txns))

    @property
    def may_flush(self) -> bool:
        """Whether transactions are waiting that may be proposed now.

        The number of entries in flight is limited, so that the other transactions share the next one.
        """
        return bool(self._queue) and self._in_flight < limits.ENTRIES_IN_FLIGHT_MAX

    def flush(self) -> bool:
        """Propose waiting transactions. Returns whether there were any."""
        proposed = False
        while self.may_flush:
            batch = self._next_batch()
            proposed = True
            self._in_flight += 1
            self.undecided += len(batch)
            command = codec.join_batch(self._time_ms(), [txn for *_, txn in batch])
            places = [place[:3] for place in batch]
            self._propose(command, partial(self._decided, places))
        return proposed

    def _next_batch(self) -> list[tuple[str, int, int, bytes]]:
        batch: list[tuple[str, int, int, bytes]] = []
        size = 0
        while self._queue and len(batch) < limits.ENTRY_TXNS_MAX:
            length = len(self._queue[0][3])
            if batch and size + length > limits.ENTRY_TARGET_BYTES:
                break
            batch.append(self._queue.popleft())
            size += length
        self._queue_bytes -= size
        return batch

    def _decided(self, places: list[tuple[str, int, int]], result: ProposeResult) -> None:
        self._in_flight -= 1
        self.undecided -= len(places)
        outcomes: Sequence[Outcome] = getattr(result.applied, "outcomes", ())
        known = result.fate is Fate.APPLIED and len(outcomes) == len(places)
        verdict = Verdict.UNKNOWN if result.fate in (Fate.UNKNOWN, Fate.APPLIED) else Verdict.REFUSED
        reason = result.reason or "leadership was lost"
        responses: dict[tuple[str, int], list[Answer]] = {}
        for i, (source, epoch, seq) in enumerate(places):
            response = (
                Answer(seq, Verdict.APPLIED, outcomes[i]) if known else Answer(seq, verdict, None, reason)
            )
            responses.setdefault((source, epoch), []).append(response)
        for (source, epoch), several in responses.items():
            if not known and self._sources.get(source, _Source()).epoch == epoch:
                self._sources[source].refused = True
            self._answer(source, epoch, several)

    def _overload(self, txns: Sequence[bytes]) -> str:
        waiting = self._queue_bytes + sum(map(len, txns))
        if self._queue and waiting > limits.INTAKE_BYTES_MAX:
            return f"{waiting} bytes of writes are waiting at the leader; retry later"
        return ""


# --- encoding --------------------------------------------------------------------------------


def request_to_wire(request: Request) -> tuple[object, ...]:
    return ("submit", request.epoch, request.seq, tuple(request.txns))


def request_from_wire(wire: Sequence[object]) -> tuple[int, int, tuple[bytes, ...]]:
    """Parse a frame of forwarded writes into its epoch, first sequence number and transactions. Raises ValueError."""
    match wire:
        case (_, int(epoch), int(seq), tuple(txns)) if 0 < len(txns) <= limits.BATCH_TXNS_MAX:
            if all(type(txn) is bytes and len(txn) <= limits.TXN_BYTES_MAX for txn in txns):
                return epoch, seq, txns
    raise ValueError("submit: malformed frame")


def answers_to_wire(epoch: int, answers: Iterable[Answer]) -> tuple[object, ...]:
    items = (
        (a.seq, int(a.verdict), codec.outcome_to_wire(a.outcome) if a.outcome else None, a.reason)
        for a in answers
    )
    return ("answers", epoch, tuple(items))


def answers_from_wire(wire: Sequence[object]) -> tuple[int, list[Answer]]:
    """Parse the leader's response to forwarded writes into its epoch and answers. Raises ValueError."""
    match wire:
        case (_, int(epoch), tuple(items)):
            return epoch, [_answer_from_wire(item) for item in items]
    raise ValueError("answers: malformed frame")


def _answer_from_wire(item: object) -> Answer:
    match item:
        case (int(seq), int(verdict), outcome, str(reason)):
            decoded = None if outcome is None else codec.outcome_from_wire(outcome)
            return Answer(seq, Verdict(verdict), decoded, reason)
    raise ValueError("answer: malformed frame")
