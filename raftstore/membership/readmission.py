"""Readmits a replica that lost its disk (`--recover-from-peers`), without violating its earlier votes.

It no longer knows its votes and the entries that it acknowledged. If it simply
started empty, it could vote twice in a term, or help to elect a leader that lacks an entry
which its lost acknowledgement had committed. So it returns as a new member would:

1.  It is *silent*: it takes part in no election, acknowledges nothing, and asks its peers for
    readmission. meta.json records this, so that it survives a restart.
2.  The leader removes it from the voters. The others alone commit that, so from
    then on no quorum that counts it can exist in an older term than the leader's. If the replica is removed
    already, but not certainly committed (a former leader may have started it), the leader waits.
3.  The leader sends its term. The replica adopts it and votes for the leader in that term,
    durably: so its promises in this or an earlier term no longer matter.
4.  It takes part again; the leader adds it, and sends it the log or a snapshot. An observer, or a replica that an
    operator has removed, is not added to the voters.

This requires a quorum of the other replicas, because with fewer, nobody can know what the
lost disk contained.

A replica whose disk was reverted keeps its log. It asks for readmission only if a voter is away (positions.py).

The leader's side learns of each step by callbacks, in the event-loop iteration that applies it: so
nothing else can happen between the commit of a removal and the next step.
"""

import contextlib
import logging
from collections.abc import Callable, Iterable
from functools import partial

from raftstore.consensus.filters.messages import NUMBER_MAX
from raftstore.consensus.node import Fate, Node, ProposeResult
from raftstore.driver.interface import Send
from raftstore.errors import DiskFull
from raftstore.log import Wal
from raftstore.membership.positions import Positions
from raftstore.net.frames import Value
from raftstore.state.membership_record import Wanted
from raftstore.state.storage import Directory

log = logging.getLogger(__name__)

ASK_S = 0.5
# How long an outdated replica waits for all voters, which needs no membership change.
ALL_VOTERS_WAIT_S = 2.0
# The role that operators want a replica to have.
type RoleOf = Callable[[str], Wanted]


class Readmission:
    """The leader's side of readmitting a replica that lost its data: it removes the voter, and adds it again. No I/O.

    Args:
        send: Sends a frame to a peer.
    """

    def __init__(
        self, node: Node, role_of: RoleOf, send: Callable[[str, tuple[object, ...]], object]
    ) -> None:
        self._node = node
        self._role_of = role_of
        self._send = send
        self._busy: set[str] = set()

    def asked(self, peer: str) -> None:
        """If this node leads, begin to readmit a peer that lost its data.

        The peer repeats its request until it succeeds.
        """
        node = self._node
        if not node.is_leader or peer in self._busy:
            return
        self._busy.add(peer)
        if peer in node.voters:
            node.remove_member(peer, partial(self._removed, peer))
        elif node.membership_committed():
            self._add(peer)
        else:
            self._given_up(peer, "its removal is not committed yet")

    def _removed(self, peer: str, result: ProposeResult) -> None:
        if result.fate is not Fate.APPLIED:
            self._given_up(peer, result.reason or f"leadership was lost ({result.fate})")
        elif not self._node.is_leader or peer in self._node.voters:
            # The new leader may have added it already, and may count what it acknowledges from here on.
            self._given_up(peer, "leadership was lost")
        else:
            self._add(peer)

    def _add(self, peer: str) -> None:
        self._send(peer, ("readmitted", self._node.term))
        if self._role_of(peer) is Wanted.VOTER:
            self._node.add_member(peer, partial(self._added, peer))
        else:
            self._busy.discard(peer)

    def _added(self, peer: str, result: ProposeResult) -> None:
        if result.fate is not Fate.APPLIED:
            self._given_up(peer, result.reason or f"leadership was lost ({result.fate})")
            return
        self._busy.discard(peer)
        log.info("%s lost its data and is a member again", peer)

    def _given_up(self, peer: str, why: str) -> None:
        self._busy.discard(peer)
        log.info("%s cannot be readmitted yet: %s", peer, why)


class Rejoin:
    """Requests readmission after this replica has lost data, and handles such requests from peers.

    Attributes:
        silent: Whether this replica must neither vote nor acknowledge entries.
    """

    def __init__(
        self,
        node: Node,
        wal: Wal,
        directory: Directory,
        positions: Positions,
        peers: Callable[[], Iterable[str]],
        role_of: RoleOf,
        send: Send,
        wake: Callable[[], None],
    ) -> None:
        """Begin without a vote if the data directory is being rebuilt.

        Args:
            peers: Returns the replicas from which to request readmission.
        """
        self._node = node
        self._wal = wal
        self._directory = directory
        self._positions = positions
        self._peers = peers
        self._role_of = role_of
        self._send = send
        self._wake = wake
        self.silent = directory.recovering
        self.wanted = self.silent  # until this replica has its role again
        self._asked_at = float("-inf")
        self._excluded_since: float | None = None
        self._readmission = Readmission(node, role_of, self._tell)

    def tick(self, now: float) -> None:
        """Repeat the readmission request until the replicated log shows this replica as a voter or observer again."""
        node = self._node
        if self._positions.is_outdated:
            self._readmit_outdated(now)
        if self.wanted and not self.silent and not self._positions.problem():
            votes = node.id in node.voters
            if votes or self._role_of(node.id) is Wanted.OBSERVER:
                self.wanted = False
                log.info("%s is %s again", node.id, "a voter" if votes else "an observer")
        if self.wanted and now - self._asked_at >= ASK_S:
            asked = [self._send(peer, ("readmit",)) for peer in self._peers()]
            if any(asked):  # otherwise no peer is connected yet
                self._asked_at = now

    def frame(self, peer: str, name: str, frame: tuple[Value, ...]) -> bool:
        """Handle a frame if it belongs to readmission. Raises ValueError for a malformed one."""
        match frame:
            case ("readmit",):
                self._readmission.asked(peer)
                self._wake()
            case ("readmitted", int(term)) if 0 < term <= NUMBER_MAX:
                self._readmitted(peer, term)
            case _:
                if name in ("readmit", "readmitted"):
                    raise ValueError("malformed frame")
                return False
        return True

    def _readmit_outdated(self, now: float) -> None:
        node = self._node
        if self._positions.problem():
            self._excluded_since = self._excluded_since or now
            self.wanted = self.wanted or now - self._excluded_since >= ALL_VOTERS_WAIT_S
        if node.leader is None or not self._positions.has_caught_up():
            return
        # It may have forgotten a vote of this term, so it must not have one left.
        if node.is_leader or promise(node, self._wal, node.leader, node.term):
            self._finish(node.leader)

    def _tell(self, peer: str, frame: tuple[object, ...]) -> None:
        self._send(peer, frame)
        self._wake()

    def _readmitted(self, leader: str, term: int) -> None:
        if not (self.silent or self._positions.problem()) or term < self._node.term:
            return
        if not promise(self._node, self._wal, leader, term):
            log.warning("cannot vote for %s in term %d yet", leader, term)
            return
        self._finish(leader)

    def _finish(self, leader: str) -> None:
        self._directory.recovered()
        self.silent = False
        self._positions.is_outdated = False
        self._excluded_since = None
        log.info("readmitted by leader %s in term %d", leader, self._node.term)


def promise(node: Node, wal: Wal, leader: str, term: int) -> bool:
    """Durably use up a term's vote on its leader, so that a replica that lost its vote cannot vote twice.

    No message is sent. Return whether a vote for that term is now on disk.
    """
    end = NUMBER_MAX
    vote = {
        "type": "request_vote",
        "term": term,
        "last_log_index": end,
        "last_log_term": end,
        "transfer": True,
    }
    node.receive(leader, vote)
    with contextlib.suppress(DiskFull):
        wal.flush()
    node.drain_outbox()
    # A reverted disk may still have its vote for another candidate.
    return wal.getCurrentTerm() == term and wal.getVotedForNodeId() is not None and wal.hard_state_durable
