"""The messages of a link between two clusters of raftmesh, as bytes.

A message is one flag byte and a part of a msgpack array of frames. A frame is the pair (name, map of fields). The
flags say whether more parts follow, and whether the message has frames of the sender of events, which use up its
credit. Releases of different age understand each other by three rules, which recorded conversations of older releases
check (tests/fixtures/zone-link-*.json):

- a frame with an unknown name is ignored, and so is an unknown field;
- a new field has a default with which an older sender's frame means what it meant;
- a feature that the peer must know is named in Hello.features, and used only if the peer named it, too.

The receiver of events is called receiver, their sender is called sender. Both clusters are both.

    both      Hello                       first frame of each direction
    receiver  Resume                      where to go on; sent again to ask for a comparison
    sender    Commit, Bookmark            the events of one log index; progress without events
    receiver  Applied                     what is written, which is also the credit for more
    receiver  Refused                     events that it could not use
    sender    Compare                     the position cannot be resumed: find the differences
    receiver  Digests, Contents           sums of ranges; the resources of a range
    sender    Ask, Differences, Compared  ranges to look into; what differs; the end
    receiver  Holding                     what it keeps until the operator confirms
    sender    Confirmed                   Global only: the operator has confirmed that

The comparison: see kds/events/digests.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from kds.events.limits import HELLO_BYTES_MAX, MESSAGE_BYTES_MAX, PART_BYTES
from mesh.records.links import Allowed, Held

PROTOCOL = 1
# Raised when kds/rules send other copies than before, so that receivers compare once. 1: public keys for tokens.
RULES = 1
_MORE, _COUNTED = 1, 2


class ProtocolError(Exception):
    """The peer sent something that no release sends. The stream must be closed."""


class Frame(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The base of all frames."""


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One event: the copy of a resource, as mesh.documents.codec.encode_value has it, or None if it was deleted.

    version: the index that wrote the resource in the sender's log; 0 if unknown.
    """

    kind: str
    mesh: str
    name: str
    value: bytes | None = None
    version: int = 0


class Hello(Frame, frozen=True):
    """The sender of this frame. zone: the name of the link's zone. kinds: those that it can store.

    rules: see RULES.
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


class Resume(Frame, frozen=True):
    """All events up to `index` of `cluster` are applied; "" and 0 if there are none.

    compare: the receiver does not know whether it has everything, see Position in kds/events/position.py.
    """

    cluster: str = ""
    index: int = 0
    compare: bool = False


class Commit(Frame, frozen=True):
    """All events of one log index; atomic. time_ms: when the sender committed it."""

    index: int
    changes: tuple[Change, ...]
    time_ms: int = 0


class Bookmark(Frame, frozen=True):
    """There are no other events up to `index`. Sent regularly, so that a dead connection is noticed."""

    index: int


class Applied(Frame, frozen=True):
    """Everything up to `index` is written. bytes: the sum of the sender's messages that were taken since the start."""

    index: int
    bytes: int


class Refused(Frame, frozen=True):
    """Events that the receiver could not use, with a clause why, e.g. of a kind that its release does not know."""

    events: tuple[tuple[str, str, str, str], ...]


class Compare(Frame, frozen=True):
    """Events up to `index` follow as differences. id: returned in Digests and Contents.

    restored: the sender's log is not the one that the position belongs to, or an older state of it; what differs is
    held (kds/rules/held_changes.py). current: the zones with which Global has caught up since its restore.
    permitted: see Position.
    """

    id: int
    index: int
    restored: bool = False
    current: tuple[str, ...] = ()
    permitted: int = 0


class Digests(Frame, frozen=True):
    """The sums of the sixteen parts of each range: (start, bits, sums, counts)."""

    id: int
    ranges: tuple[tuple[int, int, tuple[int, ...], tuple[int, ...]], ...]


class Contents(Frame, frozen=True):
    """All resources of each range: (start, bits, hashes of the keys, fingerprints)."""

    id: int
    ranges: tuple[tuple[int, int, tuple[int, ...], tuple[int, ...]], ...]


class Ask(Frame, frozen=True):
    """Ranges whose digests or contents are needed: (start, bits)."""

    digests: tuple[tuple[int, int], ...] = ()
    contents: tuple[tuple[int, int], ...] = ()


class Differences(Frame, frozen=True):
    """Resources that the receiver lacks or has otherwise, and the hashes of those that the sender does not have."""

    changes: tuple[Change, ...] = ()
    absent: tuple[int, ...] = ()


class Compared(Frame, frozen=True):
    """All differences are sent: the receiver is at `index` when it has applied them."""

    index: int


class Holding(Frame, frozen=True):
    """What the receiver holds. Sent when it has compared its resources with the sender's log, and after each change.

    roots, notice, revoked: see LinkStatus.
    """

    held: tuple[Held, ...] = ()
    roots: dict[str, str] = {}
    notice: str = ""
    revoked: str = ""


class Confirmed(Frame, frozen=True):
    """The operator has confirmed on Global what the zone holds."""

    allowed: Allowed


_NAMES: dict[type[Frame], str] = {
    Hello: "hello",
    Resume: "resume",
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
    """Return one message, in parts. counted: it has frames of the sender of events."""
    data = _encode([(_NAMES[type(frame)], frame) for frame in frames])
    flags = _COUNTED if counted else 0
    cuts = range(0, len(data), PART_BYTES)
    return [
        bytes((flags | (_MORE if at + PART_BYTES < len(data) else 0),)) + data[at : at + PART_BYTES]
        for at in cuts
    ]


class Decoder:
    """Joins parts, and decodes the frames. Until `trusted` is called, messages must be short.

    counted_bytes: the sum of all messages with frames of the sender of events.
    """

    def __init__(self) -> None:
        self._parts: list[bytes] = []
        self._bytes = self._flags = 0
        self._bytes_max = HELLO_BYTES_MAX
        self.counted_bytes = 0

    def trusted(self) -> None:
        self._bytes_max = MESSAGE_BYTES_MAX

    def feed(self, part: bytes) -> Iterator[Frame]:
        """Yield the frames of the message that this part completes; none if it is not complete.

        Raises ProtocolError, also while the frames are read.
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
    for name, body in raw:
        decoder = _DECODERS.get(name)
        if decoder is not None:
            try:
                yield decoder.decode(body)
            except (msgspec.DecodeError, RecursionError) as error:
                raise ProtocolError(f"{name}: {error}") from None
