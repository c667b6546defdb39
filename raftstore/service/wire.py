"""Converts errors and the replica's status to tuples and back, for the socket between a store and its workers."""

from dataclasses import astuple, fields
from typing import Any

from raftstore.errors import (
    Compacted,
    Overloaded,
    StoreError,
    TooLarge,
    Unavailable,
    UnknownOutcome,
)
from raftstore.port import Member, Status
from raftstore.state.membership_record import Refused

PROTOCOL = 1
_PLAIN: dict[str, type[StoreError]] = {t.__name__: t for t in (UnknownOutcome, TooLarge, Refused)}


def error_to_wire(error: StoreError) -> tuple[str, str, tuple[object, ...]]:
    """Encode an error as (class name, message, details). Classes that clients do not handle become StoreError."""
    match error:
        case Unavailable():
            return "Unavailable", error.reason, (error.leader,)
        case Overloaded():
            return "Overloaded", str(error), (error.retry_after_s,)
        case Compacted():
            return "Compacted", str(error), (error.asked, error.first_index)
    name = type(error).__name__
    return (name if name in _PLAIN else "StoreError"), str(error), ()


def error_from_wire(name: object, message: object, details: object) -> StoreError:
    """Rebuild the error that `error_to_wire` encoded.

    Raises:
        ValueError: The arguments are not an encoded error.
    """
    match name, message, details:
        case "Unavailable", str(reason), ((None | str()) as leader,):
            return Unavailable(reason, leader)
        case "Overloaded", str(reason), (float(retry_after_s),):
            return Overloaded(reason, retry_after_s)
        case "Compacted", str(), (int(asked), int(first_index)):
            return Compacted(asked, first_index)
        case str(kind), str(reason), ():
            return _PLAIN.get(kind, StoreError)(reason)
    raise ValueError("malformed error")


def status_to_wire(status: Status) -> tuple[object, ...]:
    """Encode a replica's status as a tuple of its fields, with a nested tuple for each member."""
    return astuple(status)


def status_from_wire(wire: object) -> Status:
    """Rebuild the status that `status_to_wire` encoded.

    Raises:
        ValueError: The argument is not an encoded status.
    """
    if not isinstance(wire, tuple) or len(wire) != len(fields(Status)):
        raise ValueError("malformed status")
    named: dict[str, Any] = dict(zip((f.name for f in fields(Status)), wire, strict=True))
    try:
        named["members"] = tuple(Member(*member) for member in named["members"])
        return Status(**named)
    except TypeError as error:
        raise ValueError(f"malformed status: {error}") from error
