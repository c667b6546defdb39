"""The receiver's part of a comparison: answers the sender's questions, and decides about deletions."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import islice

from kds.events import digests
from kds.events.digests import EVERYTHING, Range
from kds.events.frames import Ask, Compare, Contents, Digests, Frame, ProtocolError
from kds.events.limits import QUESTIONS_MAX, RANGES_MAX, SLICE
from kds.rules.held_changes import LinkHold, zone_of
from kds.rules.incoming import IncomingRules
from kds.rules.mass_deletion import follows_pods, is_suspicious, meshes_in_use
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View


class Differences:
    """The resources in `view` that the sender decides about. index: of that state.

    current: see Compare.
    """

    def __init__(self, view: View, rules: IncomingRules, asked_by: Compare, *, to_global: bool) -> None:
        self._rules, self._to_global, self._id = rules, to_global, asked_by.id
        self._view, self.index = view, view.index
        self._restored = asked_by.restored
        self.sender_index, self.current = asked_by.index, frozenset(asked_by.current)
        self._unread: Iterator[Resource] = (stored for kind in KINDS for stored in rules.owned(kind, view))
        self._items: list[digests.Item] = []
        self._own: digests.Digests | None = None
        self._asked: deque[Ask] = deque((Ask(digests=(EVERYTHING,)),))
        self._absent: set[ResourceKey] = set()

    def asked(self, frame: Ask) -> None:
        """Raises ProtocolError."""
        if len(self._asked) >= QUESTIONS_MAX or len(frame.digests) + len(frame.contents) > RANGES_MAX:
            raise ProtocolError("ask: too many ranges without an answer")
        self._asked.append(frame)

    def absent(self, hashes: Sequence[int]) -> None:
        """The sender does not have the resources with these key hashes."""
        if self._own is not None:
            self._absent.update(key for each in hashes if (key := self._own.find(each)) is not None)

    def forget_deleted(self, exists: Callable[[ResourceKey], bool]) -> None:
        """Do not decide about resources that are gone already, such as private keys that public ones have replaced."""
        self._absent = set(filter(exists, self._absent))

    def next(self) -> list[Frame] | None:
        """The next answer; [] if there is more to do, None if nothing was asked."""
        if self._own is None:
            return self._read()
        if not self._asked:
            return None
        frame = self._asked.popleft()
        frames: list[Frame] = []
        if frame.digests:
            frames.append(Digests(self._id, tuple(_sums(self._own, Range(*each)) for each in frame.digests)))
        if frame.contents:
            frames.append(
                Contents(self._id, tuple(_items(self._own, Range(*each)) for each in frame.contents))
            )
        return frames

    def _read(self) -> list[Frame]:
        read = 0
        for resource in islice(self._unread, SLICE):
            read += 1
            self._items.append(digests.item(resource, with_status=self._to_global))
        if read < SLICE:
            self._own, self._items = digests.Digests(self._items), []
        return []

    def decide(
        self,
        view: View,
        hold: LinkHold,
        held: Collection[str],
        allowed: Mapping[str, int],
        *,
        is_outdated: bool,
    ) -> list[ResourceKey]:
        """Return what is to be deleted. The other deletions are added to `hold`.

        view: the present state. held: kinds that were held before.
        allowed: how many deletions of each kind the operator has allowed.
        is_outdated: this cluster was restored, so any number of its copies may be gone.
        """
        present = Counter(item.key.kind for item in self._own.items()) if self._own is not None else Counter()
        by_kind: dict[str, list[ResourceKey]] = {}
        delete: list[ResourceKey] = []
        for key in sorted(self._absent):
            (delete if self._is_certain(key) else by_kind.setdefault(key.kind, [])).append(key)
        in_use = meshes_in_use(self._absent, view)
        # Meshes last: with a Mesh, everything in it is deleted, so it is held if anything is.
        for kind, keys in sorted(by_kind.items(), key=lambda each: each[0] == "Mesh"):
            received = present[kind] - len(keys)
            asks = (
                self._restored
                or hold.is_behind
                or kind in held
                or (not is_outdated and is_suspicious(kind, present[kind], len(keys), received))
                or not all(self._is_copy(key) for key in keys)
                or any(key.mesh in in_use for key in keys)
                or (kind == "Mesh" and bool(hold.deletions or in_use))
            )
            if len(keys) <= allowed.get(kind, 0) or not asks:
                delete += keys
            else:
                hold.hold_deletions(keys, present[kind])
        return delete

    def _is_certain(self, key: ResourceKey) -> bool:
        """Whether the zone that a resource comes from is known not to have it."""
        stored = self._view.get(*key)
        return stored is not None and (
            follows_pods(stored) or (not self._to_global and zone_of(stored) in self.current)
        )

    def _is_copy(self, key: ResourceKey) -> bool:
        stored = self._view.get(*key)
        return stored is not None and self._rules.is_copy(stored)


def _sums(own: digests.Digests, part: Range) -> tuple[int, int, tuple[int, ...], tuple[int, ...]]:
    parts = tuple(part.parts())
    return (*part, tuple(own.sum(each) for each in parts), tuple(own.count(each) for each in parts))


def _items(own: digests.Digests, part: Range) -> tuple[int, int, tuple[int, ...], tuple[int, ...]]:
    found = own.items(part)
    return (*part, tuple(item.hash for item in found), tuple(item.fingerprint for item in found))
