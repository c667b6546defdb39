"""The transaction that a client's write becomes, while it is under construction."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cp.http_errors import Problem
from cp.runtime.settings.schema import Config
from cp.write.checks import control_plane_of
from cp.write.lost_identities import Unidentified
from cp.write.operations import Operation, PutOp, Result, locate_problem
from mesh.admission.admit import AdmissionResult, Sent
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of, require_unchanged
from mesh.view import Change, View
from mesh.write_hooks import Update
from raftstore.types import AbsentScope, Delete, DeleteScope, Key, Precondition, Scope, Write
from xds.envoy.policies import proxypatch_values


@dataclass(frozen=True, slots=True)
class RequestedUpdate(Update):
    """An update that a client has asked for."""

    operation: PutOp
    admitted: AdmissionResult


class WriteContext:
    """What the checks of single resources depend on.

    Attributes:
        own: The control plane itself writes, so the restrictions of the API do not apply.
    """

    def __init__(self, base: Reader, config: Config, *, own: bool = False) -> None:
        self._reader, self.config, self.own = base, config, own
        self.control_plane = control_plane_of(config, base)
        self.patch_budget = proxypatch_values.Budget()

    @property
    def view(self) -> Reader:
        """The state before the write."""
        return self._reader


class Plan(WriteContext):
    """Implements `mesh.write_hooks.Draft`.

    Attributes:
        base: The state on which the plan is based.
        expected: For each precondition that the client has set, by position, its resource. If any other precondition
            fails, the cause is a race, and the write is planned again.
        is_partial: The base lacks resources that will exist, so it does not tell whether a mesh has mTLS.
    """

    def __init__(
        self,
        base: View,
        operations: Sequence[Operation],
        config: Config,
        *,
        own: bool,
        is_partial: bool = False,
    ) -> None:
        super().__init__(base, config, own=own)
        self.base, self.base_index = base, base.index
        self.operations = operations
        self.is_partial = is_partial
        self.is_global = config.mode == "global"
        self.preconditions: list[Precondition] = []
        self._required: set[Precondition] = set()
        self.writes: list[Write] = []
        self.results: list[Result] = []
        self.sent: dict[ResourceKey, Sent] = {}
        self.unidentified: list[Unidentified] = []
        self.expected: dict[int, ResourceKey] = {}
        self._view = base
        self._changed: list[Change] = []  # not yet in the view: most plans end before it is read

    @property
    def view(self) -> View:
        """The state after the operations so far."""
        if self._changed:
            self._view, _ = self._view.with_changes(self._view.index, self._changed)
            self._changed = []
        return self._view

    def require(self, precondition: Precondition, expected: ResourceKey | None = None) -> None:
        """Make the transaction depend on `precondition`. Idempotent."""
        if precondition in self._required:
            return
        self._required.add(precondition)
        if expected is not None:
            self.expected[len(self.preconditions)] = expected
        self.preconditions.append(precondition)

    def depend_on(self, key: ResourceKey) -> None:
        """See Draft."""
        self.require(require_unchanged(self.base, key))

    def put(self, resource: Resource) -> None:
        """See Draft."""
        self.writes.append(put_of(resource))
        self._changed.append((resource.key, resource))

    def delete(self, key: ResourceKey) -> None:
        """See Draft."""
        self.writes.append(Delete(Key(*key)))
        self._changed.append((key, None))

    def delete_contents(self, mesh: str) -> None:
        """See Draft."""
        view = self.view
        if not self.config.store.unsafe_delete:
            self.require(AbsentScope(Scope("Dataplane", mesh)))
        self.writes.append(DeleteScope(Scope(None, mesh)))
        kinds = (kind.name for kind in KINDS.values() if kind.scope == "mesh")
        self._changed += [(each.key, None) for kind in kinds for each in view.list(kind, mesh)]

    def located(self, problem: Problem, position: int) -> Problem:
        """Return the error of the operation at a position; it names the operation if there are several."""
        return (
            locate_problem(problem, position, self.operations[position])
            if len(self.operations) > 1
            else problem
        )
