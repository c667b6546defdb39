"""Sends a snapshot from the leader to a follower that needs log entries which the leader has compacted.

The frames share the peer connection with all others:

    leader                                        follower
    ("snapshot", index, size, identity)    ->
                                           <-     ("snapshot_at", index, offset)   the offset to start from
    ("snapshot_data", index, offset,
        crc32c, bytes), ...                ->
                                           <-     ("snapshot_at", index, offset)   after each chunk

At most TRANSFER_WINDOW_BYTES are unacknowledged, so that heartbeats are not delayed. `offset` == `size` means that
the follower has the snapshot or does not need it. An offset below an earlier one only shows that the follower is
alive.

A transfer survives a disconnect and a restart of the follower. The follower writes the received bytes to a file;
`identity`, the checksum of the whole snapshot, shows to which one they belong. When the leader offers the snapshot
again, the follower requests the rest. The leader keeps the file, and the log after it, for that time (sending.py).

The follower installs a snapshot only after it has verified all of it (raftstore/state/snapshot.py) and the file is
durable (receiving.py).
"""

from raftstore.net.frames import Value
from raftstore.replica.snapshots.receiving import Offer, Receiver
from raftstore.replica.snapshots.sending import Sender

_CRC_MAX = 2**32 - 1


class Transfers:
    """Dispatches snapshot transfer frames and events to a replica's snapshot sender and receiver."""

    def __init__(self, sender: Sender, receiver: Receiver) -> None:
        self.sender = sender
        self.receiver = receiver

    def frame(self, peer: str, name: str, frame: tuple[Value, ...]) -> bool:
        """Process a frame of this protocol; returns False for others. Raises ValueError if it is malformed."""
        match frame:
            case ("snapshot", int(index), int(size), int(identity)) if (
                index > 0 and size > 0 and 0 <= identity <= _CRC_MAX
            ):
                self.receiver.offered(peer, Offer(index, size, identity))
            case ("snapshot_at", int(index), int(offset)) if offset >= 0:
                self.sender.confirmed(peer, index, offset)
            case ("snapshot_data", int(index), int(offset), int(crc), bytes(data)):
                self.receiver.chunk(peer, index, offset, crc, data)
            case _:
                if name.startswith("snapshot"):
                    raise ValueError("malformed frame")
                return False
        return True

    def peer_down(self, peer: str) -> None:
        self.sender.stop(peer)
        self.receiver.peer_down(peer)

    def tick(self, now: float) -> None:
        self.sender.tick(now)
        self.receiver.tick()
