"""The wire format of the event stream between two raftmesh clusters.

A *message* is a msgpack array of frames, and a *frame* is a pair of a name and a map of fields. A message is sent in
one or more parts, each of which begins with a flag byte. The flags say whether more parts follow, and whether the
message counts against the flow-control window, as those of the sender do.

Each cluster is the *sender* of its own events, and the *receiver* of its peer's:

    both      Hello              is the first frame in each direction
    both      Upgraded           reports that the cluster version has risen since then
    receiver  Resume             says where to resume, or requests a comparison
    sender    Watermark          precedes events; with it, the receiver can later prove that the sender has lost them
    sender    Commit             carries the events of one log index
    sender    Bookmark           reports progress without events
    receiver  Applied            acknowledges events, which frees the flow-control window
    receiver  Refused            reports events that were rejected
    sender    Compare            begins a comparison of all resources (kds/events/digests.py)
    receiver  Digests, Contents  give the checksums of hash ranges, or list their resources
    sender    Ask                requests more checksums or lists
    sender    Differences        carries the resources that differ
    sender    Compared           ends the comparison
    receiver  Holding            reports the changes that await an operator's confirmation
    sender    Confirmed          forwards that confirmation from Global to the zone

Three rules keep releases compatible. Tests check them against recorded conversations (tests/fixtures/zone-link-*.json).

- Unknown frames and unknown fields are ignored.
- A new field has a default that preserves the meaning of an older release's frames.
- A feature that needs the peer's support is named in `Hello.features`, and only used if the peer has named it too.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated

import msgspec

from kds.events.digests import BITS, PART_BITS
from kds.events.limits import HELLO_BYTES_MAX, MESSAGE_BYTES_MAX, PART_BYTES
from mesh.records.links import Allowed, Held

# The size of a hash range, as a power of two. Without these bounds, a peer could make this side compute huge numbers.
_Bits = Annotated[int, msgspec.Meta(ge=0, le=BITS)]
_BitsToSplit = Annotated[int, msgspec.Meta(ge=PART_BITS, le=BITS)]

PROTOCOL = 1
# Increment this when kds/rules changes what is sent, so that each receiver compares its copies once.
# Version 1 sends the public keys that verify tokens.
RULES = 1
_MORE, _COUNTED = 1, 2


class ProtocolError(Exception):
    """The peer has violated the protocol, so the stream must be closed."""


class Frame(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The base class of all frames of the event stream."""


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One event: the creation, update or deletion of a resource, under the key with which it is sent to the receiver.

    Attributes:
        value: The resource as encoded by `mesh.documents.codec.encode_value`, or None if it was deleted.
        version: The index of the sender's log entry that wrote the resource, or 0 if it is unknown. If the
            resource may be outdated, this lies in another range of indexes than the log's end (kds/epochs.py).
    """

    kind: str
    mesh: str
    name: str
    value: bytes | None = None
    version: int = 0


class Author(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The user of Global who has caused some changes of a commit, and why. `changes` has their positions."""

    actor: str
    cause: str
    changes: tuple[int, ...]


class Hello(Frame, frozen=True):
    """The first frame in each direction, with which a cluster introduces itself.

    Attributes:
        protocol: The version of the wire format.
        cluster: The ID of the cluster's log, which changes with each restore (`EventLink.log_id`).
        zone: The name of the link's zone, which must be the same in both directions.
        release: The cluster's software version.
        replica: The name of the replica that serves the connection.
        window_bytes: The flow-control window: how many unacknowledged bytes the peer may send.
        kinds: The resource kinds that the cluster can store.
        features: The optional protocol features that it supports.
        rules: The version of its rules for converting the resources that it sends (RULES).
        cluster_version: Its cluster version (mesh/features.py). The default is that of 0.6.0, which sends none.
    """

    protocol: int
    cluster: str
    zone: str
    release: str = ""
    replica: str = ""
    window_bytes: int = 0
    kinds: tuple[str, ...] = ()
    features: tuple[str, ...] = ()
    rules: int = 0
    cluster_version: int = 6


class Upgraded(Frame, frozen=True):
    """A cluster's notice that it has finished an upgrade, which replaces `Hello.cluster_version`."""

    cluster_version: int


class Resume(Frame, frozen=True):
    """The receiver's request for the events after its position, or for a comparison of all resources.

    Attributes:
        cluster: The ID of the sender's log that the position belongs to, or "" if there is no position yet.
        index: The index in that log up to which all events are applied, or 0.
        compare: Whether the receiver needs a comparison, even if the sender could resume at the position.
        watermark: The text of the last Watermark frame, or "".
    """

    cluster: str = ""
    index: int = 0
    compare: bool = False
    watermark: str = ""


class Watermark(Frame, frozen=True):
    """The sender's signed position in its log, which covers the frames that follow it (kds/watermarks.py)."""

    text: str


class Commit(Frame, frozen=True):
    """The events of one entry of the sender's log, which the receiver applies in one transaction if they fit.

    Attributes:
        index: The entry's index in the sender's log.
        time_ms: When the sender committed the entry, in Unix milliseconds.
        authors: For the zone's audit trail: the users among the entry's writers. None if the sender does not tell.
    """

    index: int
    changes: tuple[Change, ...]
    time_ms: int = 0
    authors: tuple[Author, ...] | None = None


class Bookmark(Frame, frozen=True):
    """The sender's notice that it has sent all events up to a log index. It also serves as a heartbeat."""

    index: int


class Applied(Frame, frozen=True):
    """The receiver's acknowledgement of events, which also frees space in the flow-control window.

    Attributes:
        index: The index in the sender's log up to which all events are applied.
        bytes: The total size of the sender's messages that the receiver has processed on this connection.
    """

    index: int
    bytes: int


class Refused(Frame, frozen=True):
    """The receiver's report of events that it has rejected, for example because it does not know their kind.

    Attributes:
        events: The kind, mesh and name of each rejected resource, and the reason.
    """

    events: tuple[tuple[str, str, str, str], ...]


class Compare(Frame, frozen=True):
    """The frame with which the sender begins a comparison of all resources, instead of sending past events.

    Attributes:
        id: The number of the comparison, which the receiver repeats in its Digests and Contents frames.
        index: The log index of the sender's snapshot that is compared.
        restored: Whether the receiver's position is not in the sender's log, because it belongs to another log or lies
            beyond its end. If the receiver had a position, it holds the differences (kds/rules/held_changes.py).
        current: The zones with which Global has caught up since it was restored.
        permitted: The index of Global's log entry that last changed the zone's permissions (kds/takeover.py).
    """

    id: int
    index: int
    restored: bool = False
    current: tuple[str, ...] = ()
    permitted: int = 0


class Digests(Frame, frozen=True):
    """The receiver's checksums of hash ranges, from which the sender finds the subranges that differ.

    Attributes:
        id: The number of the comparison.
        ranges: For each range, its start and bits, and the checksums and resource counts of its sixteen subranges.
    """

    id: int
    ranges: tuple[tuple[int, _BitsToSplit, tuple[int, ...], tuple[int, ...]], ...]


class Contents(Frame, frozen=True):
    """The receiver's list of all its resources in some hash ranges.

    Attributes:
        id: The number of the comparison.
        ranges: For each range, its start and bits, and the key hashes and fingerprints of its resources.
    """

    id: int
    ranges: tuple[tuple[int, _Bits, tuple[int, ...], tuple[int, ...]], ...]


class Ask(Frame, frozen=True):
    """The sender's request for details about the hash ranges that differ. Each range is a pair (start, bits).

    Attributes:
        digests: The ranges for which the sender needs the checksums of the subranges.
        contents: The ranges for which it needs the list of resources.
    """

    digests: tuple[tuple[int, _BitsToSplit], ...] = ()
    contents: tuple[tuple[int, _Bits], ...] = ()


class Differences(Frame, frozen=True):
    """A batch of the differences that the sender has found in a comparison.

    Attributes:
        changes: The resources that the receiver lacks, or has with different content.
        absent: The key hashes of the receiver's resources that the sender does not have.
    """

    changes: tuple[Change, ...] = ()
    absent: tuple[int, ...] = ()


class Compared(Frame, frozen=True):
    """The end of a comparison. Once the receiver has applied all differences, its position is `index`."""

    index: int


class Holding(Frame, frozen=True):
    """The receiver's report of the changes that it does not apply until an operator confirms them.

    It is sent once the receiver is in sync with the sender's current log, and again whenever the held changes differ.

    Attributes:
        held: A summary of the held changes and deletions for each kind.
        roots: For each mesh whose Mesh or Secrets a zone holds, the CA certificates (PEM) that the zone trusts.
        notice: The reason why Global accepts no resources from the zone, or "".
        revoked: The zone's list of revoked zone tokens, while it holds a GlobalSecret. A restored Global recovers lost
            revocations from it (cp/restore/lost_revocations.py).
    """

    held: tuple[Held, ...] = ()
    roots: dict[str, str] = {}
    notice: str = ""
    revoked: str = ""


class Confirmed(Frame, frozen=True):
    """Global's notice to a zone that an operator has confirmed changes which the zone holds."""

    allowed: Allowed


_NAMES: dict[type[Frame], str] = {
    Hello: "hello",
    Upgraded: "upgraded",
    Resume: "resume",
    Watermark: "watermark",
    Commit: "commit",
    Bookmark: "bookmark",
    Applied: "applied",
    Refused: "refused",
    Compare: "compare",
    Digests: "digests",
    Contents: "contents",
    Ask: "ask",
    Differences: "differences",
    Compared: "compared",
    Holding: "holding",
    Confirmed: "confirmed",
}
_DECODERS = {name: msgspec.msgpack.Decoder(kind) for kind, name in _NAMES.items()}
_outer = msgspec.msgpack.Decoder(list[tuple[str, msgspec.Raw]])
_encode = msgspec.msgpack.Encoder().encode


def encode_message(frames: Iterable[Frame], *, counted: bool) -> list[bytes]:
    """Encode frames as one message, and return its parts, each of which is sent as one gRPC message.

    Args:
        counted: Whether the message counts against the flow-control window, as the frames of a sender do.
    """
    data = _encode([(_NAMES[type(frame)], frame) for frame in frames])
    flags = _COUNTED if counted else 0
    cuts = range(0, len(data), PART_BYTES)
    return [
        bytes((flags | (_MORE if at + PART_BYTES < len(data) else 0),)) + data[at : at + PART_BYTES]
        for at in cuts
    ]


class Decoder:
    """Reassembles messages from their parts, and decodes their frames.

    Until `trusted` is called, a message may have at most HELLO_BYTES_MAX bytes.

    Attributes:
        counted_bytes: The total size of the received parts that count against the flow-control window.
    """

    def __init__(self) -> None:
        self._parts: list[bytes] = []
        self._bytes = self._flags = 0
        self._bytes_max = HELLO_BYTES_MAX
        self.counted_bytes = 0

    def trusted(self) -> None:
        """Raise the size limit of messages to MESSAGE_BYTES_MAX, once the peer's Hello frame has been accepted."""
        self._bytes_max = MESSAGE_BYTES_MAX

    def feed(self, part: bytes) -> Iterator[Frame]:
        """Add one part of a message, and return an iterator over the message's frames. It is empty until the last part.

        Raises:
            ProtocolError: The message is too large or malformed. The iterator may raise this too.
        """
        self._bytes += len(part)
        if self._bytes > self._bytes_max:
            raise ProtocolError(f"message of more than {self._bytes_max} bytes")
        if not part or part[0] & ~(_MORE | _COUNTED):
            raise ProtocolError("message without a valid first byte")
        if self._parts and (part[0] ^ self._flags) & _COUNTED:
            raise ProtocolError("the parts of a message have different flags")
        self._flags = part[0]
        self._parts.append(part[1:])
        if part[0] & _COUNTED:
            self.counted_bytes += len(part)
        if part[0] & _MORE:
            return iter(())
        data = b"".join(self._parts)
        self._parts, self._bytes = [], 0
        try:
            return _frames(_outer.decode(data))
        except (msgspec.DecodeError, RecursionError) as error:
            raise ProtocolError(f"not a message of this protocol: {error}") from None


def _frames(raw: list[tuple[str, msgspec.Raw]]) -> Iterator[Frame]:
    """Decode frames one by one. Skip those with unknown names, which a newer release may send."""
    for name, body in raw:
        decoder = _DECODERS.get(name)
        if decoder is not None:
            try:
                yield decoder.decode(body)
            except (msgspec.DecodeError, RecursionError) as error:
                raise ProtocolError(f"{name}: {error}") from None
