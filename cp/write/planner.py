"""Turn a client's operations into one transaction of the Raft log, without writing anything.

`plan` takes a view and operations, and returns preconditions, writes and the resulting state. Each operation is checked
against the state after the previous ones. Meshes are planned first, so one transaction may create a mesh and its
contents in any order. The state on which the checks have relied becomes preconditions: if another writer changes it
first, the transaction fails, and writer.py plans it again.

The checks run in Kuma's order, so that the same error is reported if there are several: the mesh exists, the document
decodes, it agrees with the URL, its labels are valid, and its content is valid. The rules for single kinds are in
cp/write/hooks.py.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from cp.auth import tokens
from cp.auth.roles import Edit
from cp.http_errors import Problem, bad_request, not_found, not_valid
from cp.limits import INLINE_OPERATIONS_MAX, INLINE_WORK_MAX
from cp.runtime.settings.schema import Config
from cp.runtime.settings.security_profile import is_strict
from cp.write import hooks
from cp.write.analysis import context_of_plan, with_warnings
from cp.write.checks import (
    ALL_GLOBAL_SECRETS,
    DELETE,
    PROCESS,
    Allowed,
    check_not_of_namespace,
    check_owner,
    check_target,
    check_writable,
    copy_of_zone,
    decode_resource,
    document_of_object,
    expect_mesh,
    is_allowed,
    precondition_failed,
    tolerated_mistakes,
    with_mistakes,
    with_unusable_patterns,
)
from cp.write.copied_addresses import with_copied_address
from cp.write.enforcement import binding, budgets, namespaces, rollouts
from cp.write.needed_secrets import Needed, needed_secrets
from cp.write.operations import DeleteOp, Expect, Operation, PutOp, Result, in_order
from cp.write.plan import Plan, RequestedUpdate, WriteContext, first_with_others
from mesh.admission.admit import admit_document, complete
from mesh.admission.labels import check_delete, only_sent
from mesh.analysis.registry import Needs
from mesh.documents.codec import decode
from mesh.errors import FieldError
from mesh.kinds.base import required
from mesh.reader import Reader
from mesh.redaction import HIDDEN, hidden_fields
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from mesh.work import spend
from raftstore.types import (
    Absent,
    Exists,
    Key,
    VersionIs,
)

REFUSALS_MAX = 100
STILL_HIDDEN = f"{HIDDEN} is a placeholder for a hidden key: send the key itself, or the name of a Secret"


def plan(
    view: View,
    operations: Sequence[Operation],
    config: Config,
    *,
    allowed: Allowed,
    expectations_as_preconditions: bool = False,
    own: bool = False,
    is_partial: bool = False,
    signing_keys: Mapping[str, bytes] | None = None,
) -> Plan:
    """Authorize and validate a list of operations, and return the plan of the transaction that applies them.

    Args:
        allowed: Authorizes each operation for its author.
        expectations_as_preconditions: Whether the client's preconditions are checked only by the log, and not against
            `view`. The retry of an applied write then gets its first result instead of a conflict.
        own: Whether the control plane itself writes, in which case the API's restrictions do not apply.
        is_partial: Whether `view` lacks resources that will exist. The checks that a mesh has mTLS are then skipped.
        signing_keys: PEM keys for signing dataplane tokens, by mesh. Each is stored unless its mesh already has one.

    Raises:
        Problem: An operation, or the transaction as a whole, is refused. Its field `others` has the refusals of
            further operations.
    """
    if len(operations) > INLINE_OPERATIONS_MAX:
        spend(INLINE_WORK_MAX + 1)  # moves the planning to a thread before any of it is done in vain
    write_plan = Plan(view, operations, config, own=own, is_partial=is_partial)
    planner = _Planner(write_plan, allowed, expectations_as_preconditions)
    results: dict[int, Result] = {}
    refusals: list[Problem] = []
    for position in in_order(operations):
        try:
            results[position] = planner.add(operations[position])
        except Problem as problem:
            refusals.append(write_plan.located(problem, position))
            if own or len(refusals) == REFUSALS_MAX:
                break
    if refusals:
        raise first_with_others(refusals)
    write_plan.results = [results[position] for position in range(len(operations))]
    for check in hooks.CHECK.of_any({result.key.kind for result in write_plan.results}):
        check(write_plan)
    # Nobody would read the warnings about the control plane's own writes.
    if not own:
        context = context_of_plan(write_plan)
        write_plan.results = with_warnings(write_plan.results, context, Needs.DOCUMENT, Needs.RELATED)
    for mesh, key in (signing_keys or {}).items():
        planner.add_signing_key(mesh, key)
    return write_plan


def check_put(reader: Reader, operation: PutOp, config: Config, *, allowed: Allowed) -> RequestedUpdate:
    """Authorize and validate one put without planning a transaction, and return its update. Raises Problem."""
    return _Checker(WriteContext(reader, config), allowed).check(operation)


class _Checker:
    """The authorization and validation of single puts, which need no transaction."""

    def __init__(self, context: WriteContext, allowed: Allowed) -> None:
        self._context, self._allowed = context, allowed
        self._config, self._own = context.config, context.own

    def check(self, operation: PutOp) -> RequestedUpdate:
        """Decode, authorize and validate a put, and return the update that it requests. Raises Problem."""
        view, control_plane = self._context.reader, self._context.control_plane
        if operation.kind and operation.name:  # authorize before reporting errors of the document
            key = ResourceKey(operation.kind, operation.mesh or "", operation.name)
            check_target(view, self._config, key, self._allowed)
        document, is_object = operation.document, operation.from_kubernetes
        if is_object:
            document = document_of_object(document, control_plane, view)
        else:
            check_not_of_namespace(document, self._config)
        admitted = admit_document(document, control_plane, view, own=self._own, is_labelled=is_object)
        if not (self._own or operation.lenient):
            admitted = with_unusable_patterns(with_mistakes(admitted, document, operation))
        resource = decode_resource(admitted, operation, own=self._own)
        if not operation.adds_labels:
            resource = replace(resource, labels=only_sent(resource.labels, document))
        is_new_copy = operation.lenient and not is_object and admitted.previous is None
        # A tenant could name the address of another service, and so attract its calls for a moment.
        if is_new_copy and self._may_read_all_secrets():
            resource = with_copied_address(resource, required(admitted.sent).decoded)
        kind = KINDS[resource.kind]
        if not self._own and not is_object:
            check_writable(kind, self._config, view)
        if kind.scope == "mesh":
            expect_mesh(view, resource.mesh)
        is_of_tenant = is_object and namespaces.is_of_tenant(resource, self._config)
        if is_of_tenant:
            resource = namespaces.with_trust_label(resource, self._config)
        else:
            self._authorize(resource.key, Edit(admitted.previous, resource))
        if not is_object:
            check_owner(admitted.previous, resource, self._config)
        if fields := hidden_fields(resource):
            raise not_valid(PROCESS, [FieldError(field, STILL_HIDDEN) for field in fields])
        update = RequestedUpdate(admitted.previous, resource, operation, admitted)
        self._validate(update)
        if not self._own:
            for edit in rollouts.implied_edits(view, update):
                self._authorize_secrets(edit)
        if is_of_tenant:
            namespaces.check_membership(resource, view)
            namespaces.check_namespace(resource, self._config)
        return update

    def _authorize(self, key: ResourceKey, edit: Edit) -> None:
        """Check that the author may make an edit, and may read the secrets that it can disclose or use."""
        self._allowed(KINDS[key.kind], key, edit)
        if not self._own:
            self._authorize_secrets(edit)

    def _authorize_secrets(self, edit: Edit) -> None:
        needed: Iterable[Needed] = ()
        if not self._may_read_all_secrets():
            needed = needed_secrets(
                edit, self._config, is_strict=is_strict(self._config, self._context.reader)
            )
        for secret, reason in (*binding.needed_rights(self._context, edit), *needed):
            try:
                self._allowed(KINDS[secret.kind], secret)
            except Problem as refused:
                raise Problem(refused.status, refused.title, f"{refused.detail}: {reason}") from None

    def _may_read_all_secrets(self) -> bool:
        """Return whether the author may read every secret, so that it does not matter which ones a write needs."""
        return all(
            is_allowed(self._allowed, ResourceKey(kind, "", "")) for kind in ("GlobalSecret", "Secret")
        )

    def _validate(self, update: RequestedUpdate) -> None:
        """Raise Problem (400) if admission or the VALIDATE hooks have found errors in a resource."""
        admitted = update.admitted
        if admitted.step == "request":
            raise bad_request(admitted.refusal)
        errors = list(admitted.faults)
        for hook in hooks.VALIDATE.of(update.resource.kind):
            errors += hook(self._context, update)
        if errors:
            verb = "create" if update.previous is None else "update"
            title = f"Could not {verb} a resource" if admitted.step == "resource" else PROCESS
            raise not_valid(title, errors)


class _Planner(_Checker):
    """A checker that also adds each accepted operation, with its preconditions and hooks, to a plan."""

    def __init__(self, made: Plan, allowed: Allowed, as_preconditions: bool) -> None:
        super().__init__(made, allowed)
        self._plan, self._base, self._as_preconditions = made, made.base, as_preconditions
        self._declared: dict[ResourceKey, PutOp] = {}

    def add(self, operation: Operation) -> Result:
        """Check one operation, add it to the plan, and return its result. Raises Problem if it is refused."""
        return self._put(operation) if isinstance(operation, PutOp) else self._delete(operation)

    # --- put ------------------------------------------------------------------------------

    def _put(self, operation: PutOp) -> Result:
        update = self.check(operation)
        resource, previous = update.resource, update.previous
        if (
            operation.is_declaration
            and self._declared.setdefault(resource.key, operation).document != operation.document
        ):
            reason = f'{resource.kind} "{resource.name}" is declared twice; rename or remove one of them'
            raise not_valid(PROCESS, [FieldError("name", reason)])
        if resource.mesh and self._base.get("Mesh", "", resource.mesh) is not None:
            self._plan.require(Exists(Key("Mesh", "", resource.mesh)))
        self._require_record(resource.key, operation.expect, previous)
        budgets.charge(self._plan, update, self._allowed)
        self._plan.put(resource)
        self._plan.sent[resource.key] = required(update.admitted.sent)
        for hook in hooks.AFTER_PUT.of(resource.kind):
            hook(self._plan, update)
        return Result(
            resource.key, previous is None, resource, tolerated_mistakes(update.admitted, operation)
        )

    def add_signing_key(self, mesh: str, key: bytes) -> None:
        """Add a mesh's token signing key to the transaction, unless the mesh is absent or already has one.

        Dataplane tokens can then be issued as soon as the mesh exists.
        """
        keys, view = tokens.of_dataplanes(mesh), self._plan.reader
        if view.get("Mesh", "", mesh) is None or keys.exist(view):
            return
        secret = decode(tokens.key_document(keys, key))
        self._plan.require(Absent(Key(*secret.key)))
        self._plan.put(complete(secret, self._plan.control_plane))

    # --- delete ---------------------------------------------------------------------------

    def _delete(self, operation: DeleteOp) -> Result:
        key = operation.key
        kind = KINDS[key.kind]
        removes_copy = operation.from_kubernetes or self._removes_copy(key)
        if not self._own and not removes_copy:
            if (stored := self._plan.reader.get(*key)) and self._plan.is_global and stored.origin == "zone":
                self._allowed(kind, key)
                raise copy_of_zone(stored)
            check_writable(kind, self._config, self._base)
        if kind.scope == "mesh" and self._plan.reader.get("Mesh", "", key.mesh) is None and not removes_copy:
            raise not_found("Failed to retrieve Mesh")
        self._allowed(kind, key)
        previous = self._plan.reader.get(*key)
        # A Mesh must be deleted with its contents, so it is written again first.
        if previous is None and key in self._base.unreadable and kind.name != "Mesh":
            self._require_record(key, operation.expect, None)
            self._plan.delete(key)
            return Result(key)
        if previous is None:
            if operation.expect.exists or operation.expect.version:
                raise precondition_failed(key, previous)
            raise not_found(DELETE)
        self._authorize(key, Edit(previous, None))
        if not operation.from_kubernetes:
            check_owner(previous, None, self._config)
        if not removes_copy and (errors := check_delete(previous, self._plan.control_plane)):
            raise not_valid(PROCESS, errors)
        for validate in hooks.VALIDATE_DELETE.of(kind.name):
            if errors := list(validate(previous, self._plan.reader)):
                raise not_valid(DELETE, errors)
        self._require_record(key, operation.expect, previous)
        for hook in hooks.BEFORE_DELETE.of(kind.name):
            hook(self._plan, previous)
        self._plan.delete(key)
        insight = key._replace(kind=kind.has_insight)  # deleted together with its resource
        if kind.has_insight and self._plan.reader.get(*insight) is not None:
            self._plan.delete(insight)
        return Result(key)

    def _removes_copy(self, key: ResourceKey) -> bool:
        """Return whether an administrator is deleting Global's copy from a zone that Global no longer knows.

        While the zone exists, the resource would stay in effect there, unseen.
        """
        stored = self._plan.reader.get(*key) if self._config.mode == "global" else None
        if stored is None or stored.origin != "zone" or self._config.api_server.read_only:
            return False
        if not self._own and self._plan.reader.get("Zone", "", stored.zone) is not None:
            return False
        return is_allowed(self._allowed, ALL_GLOBAL_SECRETS) and not KINDS[key.kind].read_only

    # --- preconditions ---------------------------------------------------------------------------

    def _require_record(self, key: ResourceKey, expect: Expect, previous: Resource | None) -> None:
        """Enforce the client's precondition, and make the transaction fail if the resource changes concurrently."""
        record = Key(*key)
        if key in self._base.unreadable:
            # Roles cannot judge what it contains, so only administrators replace it.
            self._allowed(KINDS["GlobalSecret"], ALL_GLOBAL_SECRETS)
        if expect and not self._as_preconditions and not expect.holds(previous):
            raise precondition_failed(key, previous)
        if expect and self._as_preconditions:
            if expect.version is not None:
                self._plan.require(VersionIs(record, expect.version), key)
            elif expect.absent:
                self._plan.require(Absent(record), key)
            else:
                self._plan.require(Exists(record), key)
        self._plan.depend_on(key)
