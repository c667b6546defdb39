"""Reading a log without opening it, for an operator who examines a stopped or failing replica.

Neither function takes the data directory's lock or changes anything.
"""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftstore.errors import Corrupt
from raftstore.log.disk import RealDisk
from raftstore.log.format import Damage, Type, decode_header, decode_record, is_blank
from raftstore.log.recovery import recover, segment_names


@dataclass(frozen=True, slots=True)
class Report:
    """A summary of a verified write-ahead log.

    Attributes:
        term: The newest term that the replica has seen.
        torn: Describes the torn write that opening the log would remove; "" if there is none.
        last_term: The last entry's term, which may be older than `term`.
    """

    segments: int
    records: int
    first_index: int
    last_index: int
    term: int
    vote: str | None
    commit_index: int
    torn: str
    last_term: int


@dataclass(frozen=True, slots=True)
class Line:
    """One WAL record in a dump, with its location.

    Attributes:
        fields: The decoded payload (see format.Type), including an entry's command.
    """

    segment: str
    offset: int
    kind: str
    fields: tuple[Any, ...]


def verify(path: Path | str) -> Report:
    """Check every record of the log in directory `path`. Raises Corrupt, OSError."""
    with closing(RealDisk(path)) as disk:
        state = recover(disk)
    log = state.log
    return Report(
        segments=len(state.segments),
        records=state.lsn,
        first_index=log.first_index,
        last_index=log.last_index,
        term=state.term,
        vote=state.vote,
        commit_index=state.commit,
        torn=state.torn,
        last_term=log.term(len(log) - 1) if len(log) else 0,
    )


def dump(path: Path | str) -> Iterator[Line]:
    """Every record in the order of the disk, up to the first damaged one. Raises Corrupt there."""
    with closing(RealDisk(path)) as disk:
        for name in segment_names(disk):
            yield from _dump_segment(name, disk.read(name))


def _dump_segment(name: str, data: bytes) -> Iterator[Line]:
    try:
        header, offset = decode_header(data, name)
        identity = (header.cluster_id, header.node_id, header.sequence, header.first_index)
        yield Line(name, 0, "header", identity)
        while offset < len(data) and not is_blank(data, offset):
            raw = decode_record(data, offset, header.seeds)
            yield Line(name, offset, Type(raw.kind).name.lower(), raw.fields())
            offset = raw.end
    except Damage as damage:
        raise Corrupt(f"{name} is corrupt at {damage}") from damage
