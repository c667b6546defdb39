"""Derives the resources that a changed plan or group needs before it is applied, in small steps.

A changed plan may name hundreds of resources that have not been derived yet: when a proxy with its own policies
connects, or mTLS is enabled in a mesh. Deriving them in one step would block the event loop; sending them one by one
would send references to resources that the proxy lacks. So they are derived in chunks and kept, and applied together
once the last one is ready. If the plan changes meanwhile, its new needs are checked from the start, most of which are
then derived already.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from xds.engine import Engine, Query


@dataclass(slots=True)
class _Progress:
    """value: of the plan or group whose needs are derived. watched: the results derived for it so far."""

    value: Any
    needs: Iterator[Query]
    watched: list[Query] = field(default_factory=list)


class Precomputation:
    """The plans and groups whose needs are being derived."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._progress: dict[Query, _Progress] = {}

    def advance(
        self, query: Query, value: Any, needs: Callable[[Any], Iterable[Query]], until_ran: int
    ) -> bool:
        """Derive what `value` of `query` needs, until the engine has run `until_ran` derivations. Returns whether all
        of it is derived."""
        progress = self._progress.get(query)
        if progress is None or progress.value is not value:
            watched = [] if progress is None else progress.watched
            progress = self._progress[query] = _Progress(value, iter(needs(value)), watched)
        if progress.watched and not self._engine.prepare(progress.watched[-1]):  # it may have been unwound
            return False
        for needed in progress.needs:
            self._engine.watch(needed)
            progress.watched.append(needed)
            if not self._engine.prepare(needed) or self._engine.ran >= until_ran:
                return False
        return True

    def end(self, query: Query) -> None:
        """Release the results kept for a plan or group that was applied or is no longer needed. Idempotent."""
        progress = self._progress.pop(query, None)
        for watched in progress.watched if progress is not None else ():
            self._engine.unwatch(watched)
