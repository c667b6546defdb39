"""The receiver's part of a comparison: answers the sender's questions, and collects what the sender lacks."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import islice

from kds.apply.deletions import MassDeletionCheck, follows_pods
from kds.events import digests, frames
from kds.events.digests import EVERYTHING, Range
from kds.events.frames import Ask, Compare, Contents, Digests, Frame, ProtocolError
from kds.events.limits import QUESTIONS_MAX, RANGES_MAX, SLICE
from kds.rules.held_changes import LinkHold, zone_of
from kds.rules.incoming import IncomingRules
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
        self._sent_kinds: set[str] = set()

    def asked(self, frame: Ask) -> None:
        """Raises ProtocolError."""
        if len(self._asked) >= QUESTIONS_MAX or len(frame.digests) + len(frame.contents) > RANGES_MAX:
            raise ProtocolError("ask: too many ranges without a response")
        self._asked.append(frame)

    def note(self, frame: frames.Differences) -> None:
        """Note which resources the sender lacks, and of which kinds it has any that differ."""
        self._sent_kinds.update(change.kind for change in frame.changes if change.kind in KINDS)
        if self._own is not None:
            self._absent.update(key for each in frame.absent if (key := self._own.find(each)) is not None)

    def forget_deleted(self, get: Callable[[ResourceKey], Resource | None]) -> None:
        """Do not decide about resources that are gone already, such as private keys that public ones have replaced."""
        self._absent = set(filter(get, self._absent))

    def next(self) -> list[Frame] | None:
        """Return the next response; [] if there is more to do, None if nothing was asked."""
        if self._own is None:
            return self._read()
        if not self._asked:
            return None
        frame = self._asked.popleft()
        responses: list[Frame] = []
        if frame.digests:
            responses.append(
                Digests(self._id, tuple(_sums(self._own, Range(*each)) for each in frame.digests))
            )
        if frame.contents:
            responses.append(
                Contents(self._id, tuple(_items(self._own, Range(*each)) for each in frame.contents))
            )
        return responses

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
        by_kind: dict[str, list[Resource]] = {}
        delete: list[ResourceKey] = []
        for stored in filter(None, (self._view.get(*key) for key in sorted(self._absent))):
            if self._is_certain(stored):
                delete.append(stored.key)
            else:
                by_kind.setdefault(stored.kind, []).append(stored)
        deletion_check = MassDeletionCheck(self._rules, held)
        deletion_check.is_behind = self._restored or hold.is_behind
        deletion_check.missing_meshes = [mesh.key for mesh in by_kind.get("Mesh", ())]
        for kind, missing in () if is_outdated else by_kind.items():
            left = present[kind] - len(missing)
            is_empty = not left and kind not in self._sent_kinds
            deletion_check.count(
                kind, present=present[kind], missing=len(missing), received=left, is_empty=is_empty
            )
        for kind in sorted(by_kind, key=lambda kind: kind == "Mesh"):
            keys = [stored.key for stored in by_kind[kind]]
            if deletion_check.holds(kind, by_kind[kind], view, allowed.get(kind, 0)):
                hold.hold_deletions(keys, present[kind])
            else:
                delete += keys
        return delete

    def _is_certain(self, stored: Resource) -> bool:
        """Whether the zone that a resource comes from is known not to have it."""
        return follows_pods(stored) or (not self._to_global and zone_of(stored) in self.current)


def _sums(own: digests.Digests, part: Range) -> tuple[int, int, tuple[int, ...], tuple[int, ...]]:
    parts = tuple(part.parts())
    return (*part, tuple(own.sum(each) for each in parts), tuple(own.count(each) for each in parts))


def _items(own: digests.Digests, part: Range) -> tuple[int, int, tuple[int, ...], tuple[int, ...]]:
    items = own.items(part)
    return (*part, tuple(item.hash for item in items), tuple(item.fingerprint for item in items))
