"""The position of a receiver: the last event of the peer that it has applied.

It is a record in the receiver's own log, written in the same transaction as the events, and only if it has not changed
since they were requested. So an event is applied exactly once, even if the receiver crashes, if the answer of its log
is lost, or if two replicas receive the same events.
"""

from __future__ import annotations

import msgspec

from kds.link_status import POSITION, Held, epoch_of, is_current
from mesh.documents.codec import encode_value
from mesh.kinds.security.secrets import ConfigSpec
from mesh.reader import Reader
from mesh.resource import Resource
from mesh.view import View
from raftstore.types import Key, Put


class Position(msgspec.Struct, frozen=True, omit_defaults=True):
    """cluster, index: the last applied event.

    releases: of the receiver and the sender. Another release may have other rules or more kinds, so the resources must
    be compared once.
    incomplete: a comparison has begun, and not all differences are written.
    over_budget: events were refused for the zone's budget, so the next connection compares.
    held: differences that wait for the operator. behind: the sender has not caught up (kds/rules/held_changes.py).
    permitted: in a zone, the index of Global's log that last changed the zone's permissions (kds/takeover.py).
    """

    cluster: str = ""
    index: int = 0
    releases: tuple[str, str] = ("", "")
    incomplete: bool = False
    held: tuple[Held, ...] = ()
    over_budget: bool = False
    behind: bool = False
    permitted: int = 0


def key_of(zone: str) -> Key:
    """The record of the link with this zone, on either side."""
    return Key("Config", "", POSITION + zone)


def read(reader: Reader, zone: str) -> tuple[Position, int]:
    """The position and the version of its record; 0 if there is none. An unreadable one means to start again."""
    record = reader.get(*key_of(zone))
    if record is None:
        return Position(), 0
    try:
        return msgspec.json.decode(record.spec.config, type=Position), record.version
    except msgspec.DecodeError:
        return Position(), record.version


def current_zones(view: View) -> tuple[str, ...]:
    """The zones with which a restored Global has caught up; none if it was not restored."""
    zones = (each.name for each in view.list("Zone")) if epoch_of(view.index) else ()
    positions = ((zone, read(view, zone)[0]) for zone in zones if is_current(view, POSITION + zone))
    return tuple(zone for zone, each in positions if not each.incomplete and not each.held)


def written(zone: str, position: Position) -> Put:
    key = key_of(zone)
    text = msgspec.json.encode(position).decode()
    return Put(key, encode_value(Resource(*key, spec=ConfigSpec(config=text))))
