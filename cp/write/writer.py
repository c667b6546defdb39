"""Writes resources: plan on the view, submit to the log, and plan again after a conflict.

Every write goes through here: the API, transactions, the defaults at start, the
registration of proxies. The plan's preconditions cover the state that it read, so two writers never
overwrite each other unnoticed, whichever replicas they used.

A replica may lag, and a client may just have written through another one. So a refusal because of the state
(no such mesh, another version) is returned only once this view has everything that was committed when the
request arrived; a write that the state allows needs no such check, as its preconditions are checked by the log.

Exactly once: attempt N of a request has the id `<request id>#N`. A client that retries
with the same id repeats the same attempts, and the log answers each with its first outcome.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from itertools import islice
from typing import TypeVar

from cp.auth import tokens
from cp.auth.roles import Edit
from cp.http_errors import Problem
from cp.limits import INDEX_WAIT_S, KEYS_PER_WRITE_MAX, WRITE_RACES_MAX, WRITE_TIMEOUT_S
from cp.runtime.costly_requests import within_budget
from cp.runtime.metrics import Metrics
from cp.runtime.settings.federation import signs_dataplane_tokens
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.write.backpressure import Backpressure
from cp.write.checks import Allowed, precondition_failed
from cp.write.operations import Operation, Result
from cp.write.plan import Plan
from cp.write.planner import plan
from mesh.registry import Kind
from mesh.resource import ResourceKey
from mesh.view import View
from raftstore.errors import Overloaded, StoreError, UnknownOutcome
from raftstore.port import Store
from raftstore.types import Outcome, Txn

T = TypeVar("T")
Amend = Callable[[Plan], object]
"""Adds writes to each attempt's plan, or refuses it by raising Problem. It has no other effects."""
# Statuses that depend on the state: invalid (no such mesh), not found, in use, precondition failed.
_STATE_MAY_REFUSE = frozenset({400, 404, 409, 412})


@dataclass(frozen=True, slots=True)
class Origin:
    """The actor and cause of a write, and its request id.

    retry: the client chose the id, so the write may have been applied already.
    """

    actor: str = ""
    cause: str = ""
    request_id: str = ""
    retry: bool = False


@dataclass(frozen=True, slots=True)
class Written:
    """The log index of a write, the outcome of each operation, and the plan that was committed."""

    index: int
    results: tuple[Result, ...]
    plan: Plan


def allow_everything(kind: Kind, key: ResourceKey, edit: Edit | None = None) -> None:
    """Authorization of the control plane's own writes."""


async def run_check(check: Callable[[View], T], view: View) -> T:
    """Check or plan a write, under the budget of a request. Raises Problem."""
    return await within_budget("checking this write", "write fewer resources at once", check, view)


class ResourceWriter:
    """Writes resources through one worker's store and view."""

    def __init__(self, store: Store, live: LiveView, config: Config, metrics: Metrics) -> None:
        self._store = store
        self._live = live
        self._config = config
        self._metrics = metrics
        self._backpressure = Backpressure()
        # Replaced if traces are exported.
        self.around_commit: Callable[[Txn], AbstractContextManager[object]] = nullcontext

    async def write(
        self,
        operations: Sequence[Operation],
        origin: Origin,
        allowed: Allowed = allow_everything,
        amend: Amend | None = None,
    ) -> Written:
        """Apply all operations in one transaction, or none. Raises Problem or StoreError.

        A client's write (it has a request id) is refused with Overloaded while this worker does not keep up.
        """
        with self._backpressure.pending_write() if origin.request_id else nullcontext():
            return await self._write(operations, origin, allowed, amend)

    async def _write(
        self, operations: Sequence[Operation], origin: Origin, allowed: Allowed, amend: Amend | None
    ) -> Written:
        request_id = origin.request_id or secrets.token_hex(16)
        deadline = time.monotonic() + WRITE_TIMEOUT_S
        own = allowed is allow_everything
        signing_keys: dict[str, bytes] = {}

        def planned(view: View) -> Plan:
            made = plan(
                view,
                operations,
                self._config,
                allowed=allowed,
                expectations_as_preconditions=origin.retry,
                own=own,
                signing_keys=signing_keys,
            )
            if amend is not None:
                amend(made)
            return made

        async def decided() -> Plan:
            return await (run_check(planned, self._live.view) if own else self.check_with_view(planned))

        for attempt in range(WRITE_RACES_MAX):
            write_plan = await decided()
            if meshes := self._without_signing_key(
                write_plan
            ):  # the write is allowed, or there would be no plan
                left_s = deadline - time.monotonic()
                new = await asyncio.gather(*(asyncio.to_thread(tokens.new_key) for _ in meshes))
                # That time does not count: on a busy machine, each retry would discard its keys and make new ones.
                deadline = time.monotonic() + left_s
                signing_keys |= dict(zip(meshes, new, strict=True))
                write_plan = await decided()
            if time.monotonic() >= deadline:
                raise self._timed_out(origin, attempt)
            outcome = await self._submit(write_plan, origin, f"{request_id}#{attempt}", deadline)
            if outcome.applied:
                return Written(outcome.index, self._results(write_plan, outcome), write_plan)
            await self._live.wait_for(outcome.index, INDEX_WAIT_S)
            expected = write_plan.expected.get(outcome.failed_precondition or 0)
            if expected is not None:
                raise precondition_failed(expected, self._live.view.get(*expected))
            self._metrics.store_conflicts.inc()
        detail = f"write conflict: the resource changed during all {WRITE_RACES_MAX} attempts; retry"
        raise Problem(409, "Conflict", detail)

    def _without_signing_key(self, made: Plan) -> list[str]:
        """Meshes that the plan creates without a key to sign their proxies' tokens."""
        created = [each.key.name for each in made.results if each.created and each.key.kind == "Mesh"]
        if not created or not signs_dataplane_tokens(self._config, made.view):
            return []
        without = (mesh for mesh in created if not tokens.of_dataplanes(mesh).exist(made.view))
        return list(islice(without, KEYS_PER_WRITE_MAX))

    async def check_with_view(self, check: Callable[[View], T]) -> T:
        """Call `check` with this worker's view. If it raises a Problem that depends on the state, call it again
        with a view that has everything committed by now."""
        view = self._live.view
        try:
            return await run_check(check, view)
        except Problem as refused:
            if refused.status not in _STATE_MAY_REFUSE or not await self._has_more_than(view):
                raise
        return await run_check(check, self._live.view)

    async def _has_more_than(self, view: View) -> bool:
        """Catch up with the leader; returns whether there was anything new. Without a leader there is not."""
        try:
            committed = await self._store.read_index(timeout_s=INDEX_WAIT_S)
        except StoreError:
            return False
        return await self._live.wait_for(committed, INDEX_WAIT_S) and self._live.index > view.index

    @staticmethod
    def _timed_out(origin: Origin, attempts: int) -> StoreError:
        """Return the error for failed preconditions. An earlier request with the same id may have been applied."""
        if origin.retry:
            return UnknownOutcome(
                "the write timed out and its outcome is unknown; retry with the same request id"
            )
        if not attempts:
            return Overloaded(
                f"the write was not checked within {WRITE_TIMEOUT_S:g} s: this replica is busy; retry"
            )
        return Overloaded(
            f"write conflict: the resource kept changing for {WRITE_TIMEOUT_S:g} s ({attempts} attempts); retry"
        )

    async def _submit(self, made: Plan, origin: Origin, request_id: str, deadline: float) -> Outcome:
        txn = Txn(
            writes=tuple(made.writes),
            preconditions=tuple(made.preconditions),
            actor=origin.actor,
            request_id=request_id,
            cause=origin.cause,
            via=self._config.raft.node_id,
        )
        timeout_s = max(deadline - time.monotonic(), 0.0)
        with self.around_commit(txn):
            with self._metrics.store.labels("submit").time():
                outcome = await self._store.submit(txn, timeout_s=timeout_s)
            if outcome.applied:
                # The write is in this worker's view before the client gets its response.
                await self._live.wait_for(outcome.index, INDEX_WAIT_S)
        return outcome

    def _results(self, made: Plan, outcome: Outcome) -> tuple[Result, ...]:
        """The planned results. For a retry whose plan already saw its own write, "created" comes from the
        record itself."""
        if outcome.index > made.base_index:
            return tuple(made.results)
        return tuple(self._as_first_response(result, outcome.index) for result in made.results)

    def _as_first_response(self, result: Result, index: int) -> Result:
        stored = self._live.view.get(*result.key)
        if result.resource is None or stored is None or stored.version != index:
            return result
        return replace(result, created=stored.created_ms == stored.modified_ms, resource=stored)
