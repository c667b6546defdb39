"""The kind-specific rules of a write, as one table of hooks for each phase of planning.

    VALIDATE         returns the errors of a put, in addition to those that admission finds
    VALIDATE_DELETE  returns the errors of a deletion
    AFTER_PUT        adds further writes to the transaction of a put
    BEFORE_DELETE    adds further writes to the transaction of a deletion, or refuses it
    CHECK            refuses the whole transaction, or completes it

CHECK runs once, after all operations are planned. The others run for each operation. Warnings do not come from hooks,
but from analyzers; see cp/write/analysis.py.
"""

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import islice

from cp.http_errors import not_valid
from cp.limits import INLINE_WORK_MAX
from cp.runtime.settings.data_source_files import file_errors
from cp.runtime.settings.external_services import unusable_authority_errors, unusable_ca_errors
from cp.runtime.view.cluster_version import unfinished_zone, zones_below
from cp.write import lost_identities
from cp.write.analysis import add_warnings
from cp.write.checks import DELETE, PROCESS
from cp.write.enforcement import binding, rollouts, unenforced
from cp.write.operations import PutOp
from cp.write.plan import Plan, RequestedUpdate, WriteContext
from cp.write.provided_cas import ca_errors
from dp.opa import find_opa, rego
from kds.link_status import permissions_of
from mesh import write_hooks
from mesh.admission.admit import complete
from mesh.admission.defaults import default_policies
from mesh.admission.gated_fields import gated_fields
from mesh.admission.kuma_versions import changes_trust_domain, fixed_domain_error, path_errors
from mesh.admission.validation import validate_delete
from mesh.analysis.analyzers import service_modes
from mesh.confinement.format_syntax import format_errors
from mesh.documents.codec import DEFAULT_MESH
from mesh.documents.json_form import plain
from mesh.errors import FieldError
from mesh.features import FEATURE_OF_KIND
from mesh.formats.go_templates import TemplateError
from mesh.kinds.mesh import MESH
from mesh.kinds.security.meshopa import KIND as MESH_OPA
from mesh.kinds.security.meshopa import is_sandboxed
from mesh.kinds.security.revoked_instances import REVOKED_INSTANCES_MAX, parse_instances, revocation_list_name
from mesh.kinds.zone import ZONE_INSIGHT
from mesh.limits import ERRORS_MAX
from mesh.policy.binding import BINDABLE_KINDS
from mesh.policy.proxyless import mesh_refusal
from mesh.proxies import initial_identity
from mesh.proxies.coverage import has_mtls
from mesh.proxies.identity import trust_domain
from mesh.reader import Reader
from mesh.records import IDENTITY_ARRIVALS, ZONE_REMOVAL
from mesh.registry import KINDS, POLICY_KINDS
from mesh.resource import INITIAL_IDENTITY, PROXYLESS, Resource, is_proxyless
from mesh.work import spend
from mesh.write_hooks import Hooks
from raftstore.types import Absent, Key
from xds.envoy.policies import proxypatch_values

# The time limit for compiling one transaction's Rego. After it, the write is accepted, and proxies report any errors.
REGO_CHECK_S = 3.0
ZONE_CONNECTED = FieldError(
    "zone", "unable to delete Zone, Zone CP is still connected, please shut it down first"
)
PLAINTEXT = (
    "this Mesh has no `mtls`, and replaces the initial one, so everybody who can reach a proxy can call its "
    "application; to get mTLS back, run `raftmesh mesh init` before the first proxy starts"
)

# --- validating --------------------------------------------------------------------------------


def _mesh_errors(plan: WriteContext, update: RequestedUpdate) -> Iterator[FieldError]:
    """Yield an error for each file or external CA that a Mesh names, but the settings do not allow."""
    if update.admitted.step == "resource":
        yield from file_errors(update.resource, plan.config.general.data_source_dir)
        yield from unusable_ca_errors(update.resource, plan.config)


def _identity_errors(plan: WriteContext, update: RequestedUpdate) -> Iterator[FieldError]:
    """Yield an error if a MeshIdentity names an external CA that the settings do not allow."""
    if update.admitted.step == "resource":
        yield from unusable_authority_errors(update.resource, plan.config)


def _feature_errors(plan: WriteContext, update: RequestedUpdate) -> Iterator[FieldError]:
    """Yield an error if the resource's kind is newer than some replica of the cluster can read."""
    feature = FEATURE_OF_KIND.get(update.resource.kind)
    if feature is not None and (refusal := feature.refusal(plan.reader)):
        yield FieldError("type", refusal)


def _zone_feature_errors(plan: WriteContext, update: RequestedUpdate) -> Iterator[FieldError]:
    """On Global, yield an error for each field of a policy that a raftmesh zone could drop from its copy."""
    policy = update.resource
    # An older zone may have joined after the policy was stored. Refusing the same spec would not help that zone.
    if update.admitted.faults or (update.previous is not None and update.previous.spec == policy.spec):
        return
    for path, feature in gated_fields(policy.spec):
        for link in zones_below(plan.config, plan.reader, feature.version):
            if permissions_of(plan.reader, link.zone).allows_mesh(policy.mesh):
                needs = f"{feature.title} needs cluster version {feature.version} in all zones"
                yield FieldError(path, f"{needs}, and {unfinished_zone(link)}")


def _mode_errors(plan: WriteContext, update: RequestedUpdate) -> Iterable[FieldError]:
    """Return an error if a Mesh update omits `meshServices`, and so would delete MeshServices that are in use.

    A rollback is exempt, because it restores the Mesh as it was. It is recognized by asking for no initial policies.
    """
    if update.previous is None or plan.own or not update.operation.initial_policies:
        return ()
    return service_modes.omitted_mode_errors(plan.reader, update.previous, update.resource)


def _patch_errors(plan: WriteContext, update: RequestedUpdate) -> Iterable[FieldError]:
    """Return the errors for which Envoy would reject the values in a MeshProxyPatch."""
    is_unchanged = update.previous is not None and update.previous.spec == update.resource.spec
    strict = not (plan.own or update.operation.lenient or is_unchanged)
    return proxypatch_values.validation_errors(update.resource.spec, plan.patch_budget, strict=strict)


def _format_errors(plan: WriteContext, update: RequestedUpdate) -> Iterable[FieldError]:
    """Return the errors for which Envoy would reject a policy's log formats and header values."""
    return islice(format_errors(update.resource.kind, plain(update.resource.spec)), ERRORS_MAX)


def _proxyless_errors(plan: WriteContext, update: RequestedUpdate) -> Iterator[FieldError]:
    """Yield an error for an invalid proxyless label, or a new proxyless Dataplane in a mesh that allows none."""
    resource, field = update.resource, f'labels["{PROXYLESS}"]'
    if resource.labels.get(PROXYLESS, "false") == "false":
        return
    mesh = plan.reader.get("Mesh", "", resource.mesh)
    is_new = update.previous is None or not is_proxyless(update.previous.labels)
    if not is_proxyless(resource.labels):
        yield FieldError(field, 'must be "true" or "false"')
    elif resource.kind == "Dataplane" and is_new and (refusal := mesh_refusal(mesh)):
        yield FieldError(field, refusal)


def _revocation_errors(plan: WriteContext, update: RequestedUpdate) -> Iterator[FieldError]:
    """Yield an error if a mesh's revocation list would grow beyond the limit of revoked instances.

    The list is limited because it also takes memory in a ZoneEgress, which serves all meshes.
    """
    secret, previous = update.resource, update.previous
    if secret.name != revocation_list_name(secret.mesh) or update.admitted.faults:
        return
    # A list that was merged after a restore may already be longer.
    stored_count = len(parse_instances(secret.mesh, previous.spec.value())) if previous else 0
    if len(parse_instances(secret.mesh, secret.spec.value())) > max(REVOKED_INSTANCES_MAX, stored_count):
        yield FieldError("data", f"must list at most {REVOKED_INSTANCES_MAX} revoked instances; remove some")


# --- adding writes -----------------------------------------------------------------------------


def _add_default_policies(plan: Plan, update: RequestedUpdate) -> None:
    """Add a new Mesh's default policies to its transaction, so that the mesh never exists without them."""
    if update.previous is not None or not update.operation.initial_policies:
        return
    for policy in default_policies(update.resource):
        if plan.reader.get(*policy.key) is None:
            plan.require(Absent(Key(*policy.key)))
            plan.put(complete(policy, plan.control_plane))


def _refuse_mesh_in_use(plan: Plan, mesh: Resource) -> None:
    if not plan.config.store.unsafe_delete and (errors := validate_delete(mesh, plan.reader)):
        raise not_valid(DELETE, errors)


def _begin_zone_removal(plan: Plan, zone: Resource) -> None:
    """Refuse to delete a Zone that is still connected. Otherwise, on Global, record that its removal is pending.

    cp/zones/removal.py then deletes the zone's resources, in transactions of limited size.
    """
    insight = ZONE_INSIGHT.get(plan.reader, "", zone.name)
    if insight is not None and insight.spec.is_online and not plan.config.store.unsafe_delete:
        raise not_valid(DELETE, [ZONE_CONNECTED])
    if plan.is_global:
        plan.put(ZONE_REMOVAL.resource("pending", zone.name))


# --- checking the transaction ------------------------------------------------------------------


def _replace_initial_identity(plan: Plan) -> None:
    """Remove the initial identity if the transaction replaces it, and warn if that leaves its mesh without mTLS."""
    for position, result in enumerate(plan.results):
        written = result.resource if result.key.kind in initial_identity.KINDS else None
        if written is not None and write_hooks.replace_initial_identity(plan, plan.base, written):
            plan.replaces_identity = True
            if not has_mtls(plan.reader, initial_identity.KEY.mesh):
                plan.results[position] = add_warnings(result, [PLAINTEXT])
            return


def _check_trust_domains(plan: Plan) -> None:
    """Refuse a new trust domain that would have no effect: permissions that name it would deny every call.

    Also refuse a new path of the initial identity in a 3.0 mesh, unless the transaction replaces that identity.
    """
    for position, (operation, result) in enumerate(zip(plan.operations, plan.results, strict=True)):
        identity = plan.reader.get(*result.key) if result.key.kind == "MeshIdentity" else None
        if identity is None or plan.own or not isinstance(operation, PutOp) or operation.lenient:
            continue
        previous = plan.base.get(*result.key)
        is_initial = previous is not None and INITIAL_IDENTITY in previous.labels
        if (
            is_initial
            and not plan.replaces_identity
            and (errors := path_errors(identity, previous, plan.reader))
        ):
            raise plan.located(not_valid(PROCESS, errors), position)
        fixed = identity.status and identity.status.trust_domain
        if not fixed or not changes_trust_domain(identity, previous):
            continue
        with contextlib.suppress(TemplateError):
            if trust_domain(replace(identity, status=None), plan.control_plane.zone) == fixed:
                continue
        raise plan.located(not_valid(PROCESS, [fixed_domain_error(fixed)]), position)


def _skip_initial_policies(plan: Plan) -> None:
    """Drop the initial policies that a Mesh skips, if it replaces a new cluster's unused one and brings policies along.

    Otherwise an export would get back the initial policies that its cluster had deleted. A Mesh alone deletes nothing,
    because Terraform's provider skips all by default.
    """
    puts = (result.key for result in plan.results if result.resource is not None)
    if not any(key.mesh == DEFAULT_MESH and key.kind in POLICY_KINDS for key in puts):
        return
    initial, written = MESH.get(plan.base, "", DEFAULT_MESH), MESH.get(plan.reader, "", DEFAULT_MESH)
    if plan.own or initial is None or written is None or initial.created_ms != initial.modified_ms:
        return
    if INITIAL_IDENTITY not in initial.labels or initial_identity.has_had_proxies(plan.base, DEFAULT_MESH):
        return
    wanted = {policy.key for policy in default_policies(written)} | {result.key for result in plan.results}
    for policy in default_policies(initial) if written.spec.skip_creating_initial_policies else ():
        stored = plan.reader.get(*policy.key)
        if stored is not None and stored.key not in wanted and stored.created_ms == stored.modified_ms:
            plan.depend_on(stored.key)
            plan.delete(stored.key)


def _check_provided_cas(plan: Plan) -> None:
    """Check the provided CAs of each written Mesh, whose Secrets the same transaction may write."""
    for position, result in enumerate(() if plan.own else plan.results):
        mesh = result.resource if result.key.kind == "Mesh" else None
        if mesh is not None and (errors := list(ca_errors(mesh, plan.reader))):
            title = f"Could not {'create' if result.created else 'update'} a resource"
            raise plan.located(not_valid(title, errors), position)


def _check_rego(plan: Plan) -> None:
    """Refuse inline Rego that does not compile, if this replica has OPA.

    Copies from Global are not compiled, because leaving one out would allow its requests.
    """
    if not (opa := find_opa()):
        return
    spend(INLINE_WORK_MAX + 1)  # exceeding the inline budget restarts the planning in a thread
    deadline = time.monotonic() + REGO_CHECK_S
    for position, result in enumerate(plan.results):
        if result.resource is None or not MESH_OPA.owns(result.resource):
            continue
        modules = [
            rego.Module(
                f"spec.default.appendPolicies[{index}].rego",
                policy.rego.read(lambda _: b""),
                not policy.ignore_decision,
                is_sandboxed(result.resource),
            )
            for index, policy in enumerate(result.resource.spec.default.append_policies or ())
            if not policy.rego.secret_name
        ]
        try:
            rego.check_modules(opa, modules, deadline - time.monotonic())
        except rego.RegoError as error:
            errors = [FieldError(error.module, f"does not compile: {error.reason}")]
            raise plan.located(not_valid(PROCESS, errors), position) from None
        except OSError:  # OPA could not run or took too long; the proxies will report any errors
            return


def _check_identities(plan: Plan) -> None:
    """Refuse a transaction that would make proxies fall back to plaintext, unless a MeshTLS allows that.

    Also record the proxies that it leaves without an identity, for the warnings, and add the preconditions that keep a
    concurrent write from invalidating this check (see lost_identities.py).
    """
    base = plan.base
    if plan.replaces_identity:
        base, _ = base.with_changes(base.index, [(initial_identity.KEY, None)])
    written = [result.key for result in plan.results if lost_identities.may_matter(base, result.key)]
    if not written:
        return
    view, on_global = plan.reader, plan.is_global
    plan.unidentified = lost_identities.without_identity(base, view, written, on_global=on_global)
    if errors := list(lost_identities.plain_text_errors(base, view, plan.unidentified, on_global=on_global)):
        raise not_valid(PROCESS, errors)
    # Make this transaction conflict with any concurrent one that would have changed the result of the check.
    issuers = sorted(lost_identities.issuers_of_arrivals(base, view, written))
    records = map(IDENTITY_ARRIVALS.key, lost_identities.narrowed_meshes(base, view, written))
    for key in (
        *(issuer.key for issuer in lost_identities.required_issuers(base, written)),
        *issuers,
        *records,
    ):
        plan.depend_on(key)
    for mesh in sorted({key.mesh or key.name for key in issuers}):
        plan.put(IDENTITY_ARRIVALS.resource("written", mesh))


# --- the tables --------------------------------------------------------------------------------

VALIDATE: Hooks[Callable[[WriteContext, RequestedUpdate], Iterable[FieldError]]] = Hooks(
    ("Mesh", _mesh_errors),
    ("Mesh", _mode_errors),
    ("MeshIdentity", _identity_errors),
    (KINDS, _feature_errors),
    (POLICY_KINDS, _zone_feature_errors),
    (("Mesh", "Dataplane"), _proxyless_errors),
    ("MeshProxyPatch", _patch_errors),
    (POLICY_KINDS, _format_errors),
    ("Secret", _revocation_errors),
    ("Secret", rollouts.secret_errors),
    (("Mesh", *POLICY_KINDS), binding.label_errors),
)
VALIDATE_DELETE: Hooks[Callable[[Resource, Reader], Iterable[FieldError]]] = Hooks(
    ("Secret", validate_delete)
)
AFTER_PUT: Hooks[Callable[[Plan, RequestedUpdate], None]] = Hooks(
    ("Mesh", _add_default_policies),
    *write_hooks.AFTER_PUT,
)
BEFORE_DELETE: Hooks[Callable[[Plan, Resource], None]] = Hooks(
    ("Mesh", _refuse_mesh_in_use),
    ("Zone", _begin_zone_removal),
    *write_hooks.BEFORE_DELETE,
)
CHECK: Hooks[Callable[[Plan], None]] = Hooks(
    (initial_identity.KINDS, _replace_initial_identity),
    ("MeshIdentity", _check_trust_domains),
    ("Mesh", _skip_initial_policies),
    ("Mesh", _check_provided_cas),
    (("Mesh", "MeshIdentity", *BINDABLE_KINDS), binding.check_mtls),
    (BINDABLE_KINDS, binding.check_policies),
    ("MeshOPA", _check_rego),
    (unenforced.KINDS, unenforced.check_enforceable),
    (lost_identities.KINDS, _check_identities),
)
