"""Plans a write: from the client's operations to one transaction of the log, as a pure function of a view.

`plan` takes a view and operations, and returns guards, writes and the resulting state.
Each operation is checked against the state after the previous ones, meshes first, so one
transaction may create a mesh and everything in it, in any order. Whatever the checks relied on becomes a
guard: if another writer changes it in between, the transaction fails and is planned again.

The order of the checks, and so which of several faults is reported, is Kuma's: the mesh
exists, the document decodes, it agrees with the URL, its labels are valid, its content is valid.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from cp.auth import tokens
from cp.auth.roles import ROLE_KINDS, Edit
from cp.problems import Problem, bad_request, not_found, not_valid
from cp.runtime.settings.data_source_files import file_faults
from cp.runtime.settings.external_services import unusable_authorities
from cp.runtime.settings.schema import Config
from cp.write.checks import (
    PROCESS,
    Allowed,
    check_target,
    check_writable,
    control_plane_of,
    decoded,
    expect_mesh,
    precondition_failed,
)
from cp.write.denied_traffic import with_misfits, with_mismatches
from cp.write.kuma_zones import not_for_kuma
from cp.write.lost_identities import (
    Unidentified,
    identity_warnings,
    issuers_of_arrivals,
    may_matter,
    narrowed_meshes,
    plain_text_faults,
    relied_on,
    without_identity,
)
from cp.write.needed_secrets import needed_secrets
from cp.write.operations import DeleteOp, Expect, Operation, PutOp, Result, in_order, located
from cp.write.provided_authorities import authority_faults
from mesh.admission.admit import AdmissionResult, admit_document, complete
from mesh.admission.defaults import default_policies
from mesh.admission.labels import check_delete, only_sent
from mesh.admission.validation import validate_delete
from mesh.documents.codec import decode, encode_value
from mesh.errors import FieldError
from mesh.health import permissions, protocols
from mesh.health.log_files import log_file_warnings
from mesh.health.outbounds import unreachable_outbounds
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.meshproxypatch import KIND as MESH_PROXY_PATCH
from mesh.kinds.zone import ZONE_INSIGHT
from mesh.proxies import mtls_rollout
from mesh.records import IDENTITY_ARRIVALS, MTLS_STEP, ZONE_REMOVAL
from mesh.redaction import HIDDEN, hidden_fields
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import Change, View
from raftstore.types import (
    Absent,
    AbsentScope,
    Delete,
    DeleteScope,
    Exists,
    Guard,
    Key,
    Put,
    Scope,
    VersionIs,
    Write,
)
from xds.envoy.policies import proxypatch_values

STILL_HIDDEN = f"{HIDDEN} is a placeholder for a hidden key: send the key itself, or the name of a Secret"
ZONE_CONNECTED = FieldError(
    "zone", "unable to delete Zone, Zone CP is still connected, please shut it down first"
)
DATAPLANES_LEFT = FieldError("mesh", "unable to delete mesh, there are still some dataplanes attached")


class Plan:
    """A transaction under construction. `expected`: for each guard that is a client's precondition, its
    resource; if any other guard fails, the cause is a race, and the write is planned again."""

    def __init__(self, base: View) -> None:
        self.base_index = base.index
        self.guards: list[Guard] = []
        self._guarded: set[Guard] = set()
        self.writes: list[Write] = []
        self.results: list[Result] = []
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

    def guard(self, guard: Guard, expected: ResourceKey | None = None) -> None:
        """Make the transaction depend on `guard`. Idempotent."""
        if guard in self._guarded:
            return
        self._guarded.add(guard)
        if expected is not None:
            self.expected[len(self.guards)] = expected
        self.guards.append(guard)

    def put(self, resource: Resource) -> None:
        self.writes.append(Put(Key(*resource.key), encode_value(resource)))
        self._changed.append((resource.key, resource))

    def delete(self, write: Write, gone: Iterable[ResourceKey]) -> None:
        """Add a deletion; `gone`: all keys that it deletes."""
        self.writes.append(write)
        self._changed += [(key, None) for key in gone]


def plan(
    view: View,
    operations: Sequence[Operation],
    config: Config,
    *,
    allowed: Allowed,
    expectations_as_guards: bool = False,
    own: bool = False,
    signing_keys: Mapping[str, bytes] | None = None,
) -> Plan:
    """Plan one transaction. Raises Problem for the first operation that is refused.

    own: a write of the control plane itself, to which the restrictions of the API do not apply.

    signing_keys: by mesh, a key (PEM) for the tokens of its proxies, written unless the mesh has one.

    expectations_as_guards: leave `expect` to the log alone, so that the retry of an applied write
    returns the first result instead of a conflict.
    """
    made = Plan(view)
    planner = _Planner(view, made, config, allowed, expectations_as_guards, own)
    results: dict[int, Result] = {}
    for position in in_order(operations):
        operation = operations[position]
        try:
            if isinstance(operation, PutOp):
                planner.put(operation)
            else:
                planner.delete(operation)
        except Problem as problem:
            raise located(problem, position, operation) if len(operations) > 1 else problem from None
        results[position] = made.results[-1]
    made.results = [results[position] for position in range(len(operations))]
    for position, result in () if own else results.items():
        try:
            planner.check_authorities(result)
        except Problem as problem:
            raise (
                located(problem, position, operations[position]) if len(operations) > 1 else problem
            ) from None
    planner.check_identities()
    if any(result.key.kind in permissions.KINDS for result in made.results):
        made.results = with_mismatches(made.results, made.view)
    if any(result.key.kind in protocols.KINDS for result in made.results):
        made.results = with_misfits(made.results, made.view)
    for mesh, key in (signing_keys or {}).items():
        planner.add_signing_key(mesh, key)
    return made


class _Planner:
    def __init__(
        self, base: View, made: Plan, config: Config, allowed: Allowed, as_guards: bool, own: bool
    ) -> None:
        self._base = base
        self._plan = made
        self._config = config
        self._allowed = allowed
        self._as_guards = as_guards
        self._own = own
        self._control_plane = control_plane_of(config, base)
        self._patches = proxypatch_values.Budget()

    # --- put ------------------------------------------------------------------------------

    def put(self, operation: PutOp) -> None:
        if operation.kind and operation.name:  # authorize before reporting faults of the document
            key = ResourceKey(operation.kind, operation.mesh or "", operation.name)
            check_target(self._plan.view, self._config, key, self._allowed)
        admitted = admit_document(operation.document, self._control_plane, self._plan.view, own=self._own)
        resource, previous = decoded(admitted, operation, own=self._own), admitted.previous
        if not operation.adds_labels:
            resource = replace(resource, labels=only_sent(resource.labels, operation.document))
        kind = KINDS[resource.kind]
        if not self._own:
            check_writable(kind, self._config, self._base)
        if kind.scope == "mesh":
            self._need_mesh(resource.mesh)
        self._authorize(resource.key, Edit(previous, resource))
        if fields := hidden_fields(resource):
            raise not_valid(PROCESS, [FieldError(field, STILL_HIDDEN) for field in fields])
        self._check_accepted(admitted, resource)
        self._guard_record(resource.key, operation.expect, previous)
        self._plan.put(resource)
        warnings = self._warnings(admitted, resource)
        if self._control_plane.mode == "global" and not self._own:
            warnings += tuple(not_for_kuma(resource, self._plan.view))
        self._plan.results.append(Result(resource.key, previous is None, resource, warnings))
        if resource.kind == "Mesh" and previous is None and operation.initial_policies:
            self._add_default_policies(resource)
        if resource.kind == "Mesh" and previous is not None:
            self._begin_mtls_rollout(previous, resource)

    def _authorize(self, key: ResourceKey, edit: Edit) -> None:
        """Check the right to the write itself, and to read the secrets that it can disclose or use."""
        self._allowed(KINDS[key.kind], key, edit)
        admin_port = self._config.bootstrap_server.params.admin_port
        for secret, reason in () if self._own else needed_secrets(edit, admin_port):
            try:
                self._allowed(KINDS[secret.kind], secret)
            except Problem as refused:
                raise Problem(refused.status, refused.title, f"{refused.detail}: {reason}") from None

    def check_authorities(self, result: Result) -> None:
        """Check the provided authorities of a written Mesh, whose Secrets the same transaction may write."""
        mesh = result.resource
        if mesh is None or mesh.kind != "Mesh":
            return
        if faults := list(authority_faults(mesh, self._plan.view)):
            raise not_valid(f"Could not {'create' if result.created else 'update'} a resource", faults)

    def check_identities(self) -> None:
        """Refuse a transaction that leads to plain text by omission; note which proxies it leaves without identity."""
        made = self._plan
        written = [result.key for result in made.results if may_matter(self._base, result.key)]
        if not written:
            return
        on_global = self._control_plane.mode == "global"
        made.unidentified = without_identity(self._base, made.view, written, on_global=on_global)
        if faults := list(plain_text_faults(self._base, made.view, made.unidentified, on_global=on_global)):
            raise not_valid(PROCESS, faults)
        self._guard_identities(written)
        warnings = identity_warnings(made.unidentified)
        made.results = [
            replace(each, warnings=(*each.warnings, *warnings.get(each.key, ()))) for each in made.results
        ]

    def _guard_identities(self, written: Sequence[ResourceKey]) -> None:
        """Make the transaction conflict with those that would have changed the result of `check_identities`."""
        made, base = self._plan, self._base
        issuers = sorted(issuers_of_arrivals(base, made.view, written))
        records = map(IDENTITY_ARRIVALS.key, narrowed_meshes(base, made.view, written))
        for key in (*(each.key for each in relied_on(base, written)), *issuers, *records):
            self._guard_record(key, Expect(), base.get(*key))
        for mesh in sorted({key.mesh or key.name for key in issuers}):
            made.put(IDENTITY_ARRIVALS.resource("written", mesh))

    def _check_accepted(self, admitted: AdmissionResult, resource: Resource) -> None:
        """Raise Problem for faults found by admission, forbidden files in a Mesh, and what Envoy would refuse."""
        if admitted.step == "request":
            raise bad_request(admitted.refusal)
        faults = list(admitted.faults)
        if MESH.owns(resource) and admitted.step == "resource":
            faults += file_faults(resource, self._config.general.data_source_dir)
            faults += unusable_authorities(resource, self._config)
        if MESH_PROXY_PATCH.owns(resource):
            faults += proxypatch_values.faults(resource.spec, self._patches)
        if faults:
            verb = "create" if admitted.previous is None else "update"
            stored = admitted.step == "resource"
            raise not_valid(f"Could not {verb} a resource" if stored else PROCESS, faults)

    def _warnings(self, admitted: AdmissionResult, resource: Resource) -> tuple[str, ...]:
        if resource.kind in ROLE_KINDS and self._config.access.type == "static":
            without_effect = f"access.type is static: {resource.kind} has no effect; set it to rbac"
            return (*admitted.warnings, without_effect)
        if MESH_PROXY_PATCH.owns(resource):
            return (*admitted.warnings, *proxypatch_values.warnings(resource.spec))
        if files := tuple(log_file_warnings(resource, self._config.defaults.access_log_dirs)):
            return (*admitted.warnings, *files)
        return (*admitted.warnings, *unreachable_outbounds(resource, self._plan.view))

    def _need_mesh(self, mesh: str) -> None:
        expect_mesh(self._plan.view, mesh)
        if self._base.get("Mesh", "", mesh) is not None:
            self._plan.guard(Exists(Key("Mesh", "", mesh)))

    def _add_default_policies(self, mesh: Resource) -> None:
        """Write the default policies in the same transaction, so that the mesh never exists without them."""
        for policy in default_policies(mesh):
            if self._plan.view.get(*policy.key) is None:
                self._plan.guard(Absent(Key(*policy.key)))
                self._plan.put(complete(policy, self._control_plane))

    def _begin_mtls_rollout(self, previous: Resource, mesh: Resource) -> None:
        """Write the first step in the same transaction if running proxies have to switch mTLS on or off."""
        if self._control_plane.mode == "global":
            return  # it serves no proxies, so nothing would end the step
        key, view = MTLS_STEP.key(mesh.name), self._plan.view
        if (
            under_way := view.get(*key)
        ) is not None:  # it changes its direction, unless it ends before this write
            self._guard_record(key, Expect(), under_way)
            return
        if (record := mtls_rollout.first_record(view, previous, mesh)) is not None:
            self._guard_record(key, Expect(), None)
            self._plan.put(record)

    def add_signing_key(self, mesh: str, key: bytes) -> None:
        """Write a signing key in the same transaction, so that tokens for the mesh's proxies can be issued at once."""
        keys, view = tokens.of_dataplanes(mesh), self._plan.view
        if view.get("Mesh", "", mesh) is None or keys.exist(view):
            return
        secret = decode(tokens.key_document(keys, key))
        self._plan.guard(Absent(Key(*secret.key)))
        self._plan.put(complete(secret, self._control_plane))

    # --- delete ---------------------------------------------------------------------------

    def delete(self, operation: DeleteOp) -> None:
        key, title = operation.key, "Could not delete a resource"
        kind = KINDS[key.kind]
        removes_copy = self._removes_copy(key)
        if not self._own and not removes_copy:
            check_writable(kind, self._config, self._base)
        if kind.scope == "mesh" and self._plan.view.get("Mesh", "", key.mesh) is None and not removes_copy:
            raise not_found("Failed to retrieve Mesh")
        self._allowed(kind, key)
        previous = self._plan.view.get(*key)
        if previous is None:
            if operation.expect.exists or operation.expect.version:
                raise precondition_failed(key, previous)
            raise not_found(title)
        self._authorize(key, Edit(previous, None))
        if not removes_copy and (faults := check_delete(previous, self._control_plane)):
            raise not_valid(PROCESS, faults)
        if key.kind != "Mesh" and (faults := validate_delete(previous, self._plan.view)):
            raise not_valid(title, faults)
        self._guard_record(key, operation.expect, previous)
        if key.kind == "Mesh":
            self._delete_owned(key.name, title)
        if key.kind == "Zone":
            self._begin_zone_removal(key.name, title)
        self._plan.delete(Delete(Key(*key)), [key])
        insight = key._replace(kind=kind.has_insight)  # deleted together with its resource
        if kind.has_insight and self._plan.view.get(*insight) is not None:
            self._plan.delete(Delete(Key(*insight)), [insight])
        self._plan.results.append(Result(key))

    def _removes_copy(self, key: ResourceKey) -> bool:
        """Whether an administrator of Global deletes what a zone has sent. Others get Kuma's refusals."""
        stored = self._plan.view.get(*key) if self._config.mode == "global" else None
        if stored is None or stored.origin != "zone" or self._config.api_server.read_only:
            return False
        try:
            self._allowed(KINDS["GlobalSecret"], ResourceKey("GlobalSecret", "", ""))
        except Problem:
            return False
        return not KINDS[key.kind].read_only

    def _delete_owned(self, mesh: str, title: str) -> None:
        """Delete everything in a mesh. Refused while it has Dataplanes, unless store.unsafeDelete is set."""
        view = self._plan.view
        if not self._config.store.unsafe_delete:
            if view.list("Dataplane", mesh):
                raise not_valid(title, [DATAPLANES_LEFT])
            self._plan.guard(AbsentScope(Scope("Dataplane", mesh)))
        owned = (r.key for kind in KINDS.values() if kind.scope == "mesh" for r in view.list(kind.name, mesh))
        self._plan.delete(DeleteScope(Scope(None, mesh)), list(owned))
        if view.get(*(record := IDENTITY_ARRIVALS.key(mesh))) is not None:
            self._plan.delete(Delete(Key(*record)), [record])

    def _begin_zone_removal(self, zone: str, title: str) -> None:
        """What came from the zone is removed afterwards, in transactions of limited size (cp/zones/removal.py)."""
        insight = ZONE_INSIGHT.get(self._plan.view, "", zone)
        if insight is not None and insight.spec.is_online and not self._config.store.unsafe_delete:
            raise not_valid(title, [ZONE_CONNECTED])
        if self._control_plane.mode == "global":
            self._plan.put(ZONE_REMOVAL.resource("pending", zone))

    # --- guards ---------------------------------------------------------------------------

    def _guard_record(self, key: ResourceKey, expect: Expect, previous: Resource | None) -> None:
        """Guard the state on which the plan is based (a version, or absence), and the client's precondition."""
        stored = self._base.get(*key)
        record = Key(*key)
        if expect and not self._as_guards and not expect.holds(previous):
            raise precondition_failed(key, previous)
        if expect and self._as_guards:
            if expect.version is not None:
                self._plan.guard(VersionIs(record, expect.version), key)
            elif expect.absent:
                self._plan.guard(Absent(record), key)
            else:
                self._plan.guard(Exists(record), key)
        if previous is not None and stored is None:
            return  # written earlier in this transaction, where it was guarded
        self._plan.guard(Absent(record) if stored is None else VersionIs(record, stored.version))
