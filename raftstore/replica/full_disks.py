"""Tells the other replicas that this one cannot write its log, so that each can say why writes fail. Sans-io."""

from collections.abc import Iterable

from raftstore.consensus.node import Node
from raftstore.driver.interface import Send
from raftstore.log.group_commit import GroupCommit
from raftstore.net.frames import Value
from raftstore.state.cluster_version import version_of
from raftstore.state.machine import StateMachine

# A replica that supports only earlier cluster versions closes the connection after this frame.
VERSION = 7
REPEAT_S = 0.5
REASON_CHARS_MAX = 300


class FullDisks:
    """Knows which voters cannot write their logs."""

    def __init__(self, node: Node, disk: GroupCommit, machine: StateMachine, send: Send) -> None:
        self._node = node
        self._disk = disk
        self._machine = machine
        self._send = send
        self._of_peers: dict[str, str] = {}
        self._told, self._told_at = "", 0.0

    def tick(self, now: float, peers: Iterable[str]) -> None:
        """Report a change at once, and repeat a full disk for the peers that have connected since."""
        reason = self._disk.full
        is_due = reason != self._told or (reason and now - self._told_at >= REPEAT_S)
        if is_due and version_of(self._machine.state) >= VERSION:
            self._told, self._told_at = reason, now
            for peer in peers:
                self._send(peer, ("disk", reason))

    def frame(self, peer: str, name: str, frame: tuple[Value, ...]) -> bool:
        """Handle a frame if it is such a report."""
        match frame:
            case ("disk", str(reason)):
                self._of_peers[peer] = reason[:REASON_CHARS_MAX]
                return True
        return False

    def forget(self, peer: str) -> None:
        """Drop the report of a peer whose connection has changed. It repeats one that still holds."""
        self._of_peers.pop(peer, None)

    def without_quorum(self) -> str:
        """Return the reason if too few voters can write their logs to commit an entry; otherwise ""."""
        if not self._of_peers and not self._disk.full:
            return ""
        voters, reasons = self._node.voters, self._of_peers | {self._node.id: self._disk.full}
        full = [voter for voter in voters if reasons.get(voter)]
        if not full or 2 * len(full) < len(voters):
            return ""
        return f"{', '.join(full)} cannot write to the log ({reasons[full[0]]})"

    def explanation(self) -> str:
        """Return the reason if full disks explain why this replica's requests fail; otherwise ""."""
        own = self._disk.full and f"{self._node.id} cannot write to the log ({self._disk.full})"
        return self.without_quorum() or own
