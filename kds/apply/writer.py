"""Writes the copies of a source of lists (kds/apply/lists.py) to the log, and remembers what was refused or held."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice

from msgspec import structs

from kds.apply.batch import Unit, transactions
from kds.apply.lists import Message, ReceivedCopies, Result
from kds.link_status import allowed_deletions, truncate_problem
from kds.port import CallRefused, LiveViews
from kds.rules.held_changes import LinkHold
from kds.rules.incoming import IncomingRules
from mesh.records.links import Held, Problem
from mesh.resource import ResourceKey
from mesh.transactions import submit_and_wait
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Precondition, Txn

# One transaction: some milliseconds of every replica's event loop.
WRITES_PER_TXN, TXN_BYTES = 500, 2 << 20
# Reconciling so many takes some milliseconds of the event loop.
COPIES_PER_STEP = 100
# The newest problems are remembered; a peer can cause any number.
PROBLEMS_KEPT = 10_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """The local log, and how writes to it are labelled. preconditions: what must hold for every write of the peer."""

    store: Store
    live: LiveViews
    actor: str
    cause: str
    via: str
    preconditions: Sequence[Precondition] = ()

    def transactions(self, units: Iterable[Unit]) -> Iterator[Txn]:
        """Return the transactions that write the units, without request ids. Each begins with `preconditions`."""
        for writes, preconditions in transactions(units, WRITES_PER_TXN, TXN_BYTES):
            yield Txn(
                tuple(writes),
                (*self.preconditions, *preconditions),
                actor=self.actor,
                cause=self.cause,
                via=self.via,
            )


class CopyWriter:
    """The copies of one stream. refused, held: the present problems, for the status of the link."""

    def __init__(
        self,
        zone: str,
        rules: IncomingRules,
        destination: Destination,
        held: Iterable[Held] = (),
        hold: LinkHold | None = None,
    ) -> None:
        """zone: the name of the link. held: on its previous connection. hold: see ReceivedCopies."""
        self._zone = zone
        self._to = destination
        self.refused: dict[ResourceKey, Problem] = {}
        self.held = {
            each.kind: Held(each.kind, each.deleted, each.present, each.names)
            for each in held
            if each.deleted
        }
        self._hold = hold
        self._copies = ReceivedCopies(rules, self.held, hold)

    def summary(self) -> tuple[Held, ...]:
        """Return the held deletions and changes, by kind."""
        summary = dict(self.held)
        for held in self._hold.summary() if self._hold is not None else ():
            deletions = summary.get(held.kind, held)
            summary[held.kind] = structs.replace(
                deletions, changed=held.changed, changes=held.changes, digest=held.digest
            )
        return tuple(summary[kind] for kind in sorted(summary))

    async def write(self, message: Message, undecodable: Iterable[Problem] = ()) -> Result:
        """Write what a message changes. Raises CallRefused if a precondition of the link fails.

        undecodable: why the copies of `message.unreadable` cannot be decoded.
        """
        for key in (*(copy.key for copy in message.copies), *message.removed):
            self.refused.pop(key, None)
        self._note(undecodable)
        parts = []
        if len(message.copies) > COPIES_PER_STEP:
            for start in range(0, len(message.copies), COPIES_PER_STEP):
                part = Message(message.kind, message.copies[start : start + COPIES_PER_STEP])
                parts.append(await self._write(message.kind, partial(self._copies.reconcile, message=part)))
                await asyncio.sleep(0)
            present = [*(copy.key for copy in message.copies), *message.unreadable]
            message = replace(message, copies=(), unreadable=present)
        last = await self._write(message.kind, partial(self._copies.reconcile, message=message))
        return replace(
            last,
            refused=tuple(problem for each in (*parts, last) for problem in each.refused),
            waiting=tuple(problem for each in (*parts, last) for problem in each.waiting),
        )

    async def settle(self) -> None:
        """The peer has listed all kinds: delete what it lacks, unless that looks like a loss."""
        self._copies.settle()
        self.held = {kind: held for kind, held in self.held.items() if not self._copies.is_decided(kind)}
        await self.retry()

    async def retry(self) -> None:
        """Write what had to wait for its Mesh or for the operator, if it can be written now."""
        for kind in list(self._copies.waiting()):
            for key in [key for key in self.refused if key.kind == kind and self._copies.is_waiting(key)]:
                del self.refused[key]
            await self._write(kind, partial(self._copies.retry, kind=kind))

    async def _write(self, kind: str, reconcile: Callable[..., Result]) -> Result:
        while True:
            view = self._to.live.view
            result = reconcile(view, allowed=allowed_deletions(view, self._zone).get(kind, 0))
            if await self._apply(result):
                break
            self._copies.roll_back()
        self._note((*result.refused, *result.waiting))
        if result.held is not None:
            self.held[kind] = result.held
        elif self._copies.is_decided(kind):
            self.held.pop(kind, None)
        return result

    def _note(self, problems: Iterable[Problem]) -> None:
        for problem in problems:
            kind, mesh, name, reason = truncate_problem(
                problem.kind, problem.mesh, problem.name, problem.reason
            )
            self.refused[ResourceKey(kind, mesh, name)] = Problem(kind, mesh, name, reason, problem.side)
        for oldest in list(islice(self.refused, max(len(self.refused) - PROBLEMS_KEPT, 0))):
            del self.refused[oldest]

    async def _apply(self, result: Result) -> bool:
        """Returns False if another writer has changed a resource, so that the message must be reconciled again."""
        to = self._to
        for txn in to.transactions(result.units):
            try:
                outcome = await submit_and_wait(txn, to.store, to.live)
            except StoreError as error:
                raise CallRefused(
                    "RESOURCE_EXHAUSTED", f"the log refuses these resources: {error}"
                ) from error
            if outcome.failed_precondition is not None:
                if outcome.failed_precondition < len(to.preconditions):
                    raise CallRefused(
                        "UNAVAILABLE", f"the link of zone {self._zone!r} was removed or replaced"
                    )
                return False
        return True
