"""The position of a receiver: the last event of the peer that it has applied.

It is a record in the receiver's own log, written in the same transaction as the events, and only if it has not changed
since they were requested. So an event is applied exactly once, even if the receiver crashes, if the response of its log
is lost, or if two replicas receive the same events.
"""

from __future__ import annotations

from kds.link_status import epoch_of, is_current
from mesh.kinds.zone import ZONE
from mesh.reader import Reader
from mesh.records import LINK_POSITION
from mesh.records.links import Position
from mesh.view import View


def read(reader: Reader, zone: str) -> tuple[Position, int]:
    """Return the position and the version of its record; 0 if there is none. An unreadable one means to start again."""
    return LINK_POSITION.get(reader, zone) or Position(), LINK_POSITION.version(reader, zone)


def current_zones(view: View) -> tuple[str, ...]:
    """Return the zones with which a restored Global has caught up; none if it was not restored."""
    zones = (each.name for each in ZONE.list(view)) if epoch_of(view.index) else ()
    positions = ((zone, read(view, zone)[0]) for zone in zones if is_current(view, LINK_POSITION.key(zone)))
    return tuple(zone for zone, each in positions if not each.incomplete and not each.held)
