"""Select changes of the audit trail. There is no I/O."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from cp.trail.segments import Heads, index_of
from raftstore.codec import INDEX_MAX
from raftstore.types import Key, Revision


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """Selects changes. An empty field selects all.

    Attributes:
        after, until: The range of log indexes, which excludes the first and includes the second.
        until_ms: The latest time, in Unix milliseconds.
        mesh: Selects the Mesh itself, too.
        keys: Called for each key that the other fields select. Its result may change during a read.
        text: A part of "KIND NAME ACTOR CAUSE", in lower case.
        is_whole: Whether a revision with a matching change comes with its other changes, too.
    """

    after: int = 0
    until: int | None = None
    until_ms: int | None = None
    kind: str = ""
    mesh: str = ""
    name: str = ""
    actor: str = ""
    keys: Callable[[Key], bool] | None = None
    text: str = ""
    is_whole: bool = False

    def has_key(self, key: Key) -> bool:
        """Return whether the fields that concern keys select this one."""
        return (
            (not self.name or self.name == key.name)
            and (not self.kind or self.kind == key.kind)
            and (not self.mesh or self.mesh == (key.name if key.kind == "Mesh" else key.mesh))
            and (self.keys is None or self.keys(key))
        )


class Matcher:
    """Applies a filter to the heads of parts. A *row* is the position of a change in them."""

    def __init__(self, wanted: Filter) -> None:
        self._wanted = wanted
        self._after, self._until = wanted.after, INDEX_MAX if wanted.until is None else wanted.until
        self._until_ms = INDEX_MAX if wanted.until_ms is None else wanted.until_ms

    def overlaps(self, first: str, last: str, first_ms: int) -> bool:
        """Return whether anything between two parts may match, given the earliest time among them."""
        return first_ms <= self._until_ms and index_of(last) > self._after and index_of(first) <= self._until

    def rows(self, heads: Heads) -> Sequence[int]:
        """Return the rows of the matching changes. Each condition is one pass, and the cheap ones come first."""
        wanted, owners, kinds, meshes, names = (
            self._wanted,
            heads.owners,
            heads.kinds,
            heads.meshes,
            heads.names,
        )
        rows: Sequence[int] = range(len(owners))
        for column, value in ((names, wanted.name), (kinds, wanted.kind)):
            if value:
                rows = [row for row in rows if column[row] == value]
        if mesh := wanted.mesh:
            rows = [row for row in rows if mesh == (names[row] if kinds[row] == "Mesh" else meshes[row])]
        actors, causes = heads.actors, heads.causes
        if actor := wanted.actor:
            rows = [row for row in rows if actors[owners[row]] == actor]
        for numbers, low, high in (
            (heads.indexes, self._after, self._until),
            (heads.times_ms, -1, self._until_ms),
        ):
            if rows and not low < min(numbers) <= max(numbers) <= high:
                rows = [row for row in rows if low < numbers[owners[row]] <= high]
        if text := wanted.text:
            rows = [
                row
                for row in rows
                if text in f"{kinds[row]} {names[row]} {actors[owners[row]]} {causes[owners[row]]}".lower()
            ]
        if is_wanted := wanted.keys:
            rows = [row for row in rows if is_wanted(Key(kinds[row], meshes[row], names[row]))]
        return rows

    def narrowed(self, part: Revision, heads: Heads, rows: Sequence[int]) -> Revision:
        """Return a part with only the changes that were asked for, given its matching rows."""
        if self._wanted.is_whole or len(rows) == len(part.changes):
            return part
        first = bisect_left(heads.owners, heads.owners[rows[0]])
        return replace(part, changes=tuple(part.changes[row - first] for row in rows))
