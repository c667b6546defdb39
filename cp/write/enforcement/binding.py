"""Refuse writes that would weaken a binding policy: an administrator's policy that others cannot override.

Enforcement in the proxies does not rely on `check_policies`. A weakening policy that was stored earlier, or in a race,
has no effect either.

The mark is a label, because Kuma's tools and zones drop unknown fields. Making all system policies binding would change
Kuma's semantics. Giving binding policies the highest precedence would forbid stricter ones, and not stop lists that are
appended. A second JWT filter and a second OPA would let teams add issuers and Rego, but cost each pod a process.
"""

from collections.abc import Iterator, Sequence

from cp.auth.roles import Edit
from cp.http_errors import Problem, not_valid
from cp.write.checks import ALL_GLOBAL_SECRETS, PROCESS
from cp.write.needed_secrets import Needed
from cp.write.plan import Plan, RequestedUpdate, WriteContext
from mesh.analysis.analyzers.matching import population_of
from mesh.analysis.codes import CODES
from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Category, Needs, analyzer, verbatim
from mesh.analysis.status.binding import assumed_bindings, compare, conflicts_at
from mesh.analysis.status.population import Population
from mesh.errors import FieldError
from mesh.indexes import target_term
from mesh.kinds.base import required
from mesh.limits import STATUS_FINDINGS_MAX
from mesh.policy.binding import BINDABLE_KINDS, PASSTHROUGH, binding_policies, describe, requiring_mtls
from mesh.policy.matching.proxy import item_of
from mesh.policy.metadata import Authority, Role
from mesh.policy.values import Item, target_of
from mesh.proxies.coverage import has_issuing_identity, has_mesh_ca
from mesh.reader import Reader
from mesh.redaction import secret_references
from mesh.resource import BINDING, ENV, K8S_NAMESPACE, ZONE, Resource, ResourceKey, differs, is_binding

_SUPPORTING_KINDS = ("Mesh", "MeshIdentity", "MeshTrust", "MeshExternalService", "Secret")
# The control plane sets these labels of a proxy.
_ASSIGNED_LABELS = (K8S_NAMESPACE, ZONE, ENV)
_FIELD = f'labels["{BINDING}"]'


def _enforced(context: WriteContext | AnalysisContext, mesh: str) -> list[Item]:
    """Return the binding policies of a mesh that restrict writes on this control plane.

    On Global, those of zones are left out, because a zone's policies must not block Global's.
    """
    lowest = Authority.GLOBAL if context.control_plane.mode == "global" else Authority.ZONE
    reader = context.reader if isinstance(context, WriteContext) else context.view
    policies = binding_policies(reader, mesh)
    return [policy for policy in policies if policy.meta.authority >= lowest and not policy.meta.shadow]


# --- authorizing ---------------------------------------------------------------------------------


def needed_rights(context: WriteContext, edit: Edit) -> Iterator[Needed]:
    """Require administrator rights for an edit of a policy that others cannot override, or of a resource it uses."""
    versions = [resource for resource in edit if resource is not None]
    for resource in versions:
        # This label alone decides, because a zone may interpret the other labels differently than Global.
        if resource.kind in BINDABLE_KINDS and resource.labels.get(BINDING) == "true":
            reason = f"only an administrator may write or delete {describe(item_of(resource).meta)}"
            yield Needed(ALL_GLOBAL_SECRETS, reason)
    key = versions[0].key
    if key.kind in _SUPPORTING_KINDS:
        for policy in _enforced(context, key.mesh or key.name):
            if _relies_on(context.reader, policy, key, edit):
                reason = (
                    f"this change of a {key.kind} could weaken {describe(policy.meta)}; ask an administrator"
                )
                yield Needed(ALL_GLOBAL_SECRETS, reason)


def _relies_on(reader: Reader, policy: Item, key: ResourceKey, edit: Edit) -> bool:
    """Return whether editing a supporting resource, such as a Secret or the Mesh, could weaken a binding policy."""
    before, after = edit
    if not differs(before, after):
        return False
    if key.kind == "Secret":
        stored = reader.get(*policy.meta.key)
        return stored is not None and any(name == key.name for _, name in secret_references(stored))
    if key.kind == "MeshExternalService":
        return policy.meta.kind == PASSTHROUGH and after is not None
    if key.kind == "Mesh":
        if before is None or after is None:
            return True  # its policies are deleted with it
        if before.spec.mtls == after.spec.mtls:
            return False
    return requiring_mtls([policy]) is not None


# --- validating ----------------------------------------------------------------------------------


def label_errors(context: WriteContext, update: RequestedUpdate) -> Iterator[FieldError]:
    """Yield an error if a resource's binding label is invalid, or is set on a resource that cannot be binding."""
    resource = update.resource
    if resource.labels.get(BINDING, "false") == "false":
        return
    if resource.kind not in BINDABLE_KINDS:
        yield FieldError(_FIELD, f"only these kinds can be binding: {', '.join(BINDABLE_KINDS)}; remove it")
    elif not is_binding(resource.labels):
        yield FieldError(_FIELD, 'must be "true" or "false", on a policy with the role system')


def check_mtls(plan: Plan) -> None:
    """Refuse a transaction that leaves a binding policy without the mTLS that it requires."""
    for position, result in enumerate(() if plan.is_partial else plan.results):
        key = result.key
        mesh = key.mesh or key.name
        is_issuer = key.kind in ("Mesh", "MeshIdentity")
        if not (is_issuer or key.kind in BINDABLE_KINDS):
            continue
        if has_mesh_ca(plan.view, mesh) or has_issuing_identity(plan.view, mesh):
            continue
        for policy in _enforced(plan, mesh):
            if (is_issuer or policy.meta.key == key) and requiring_mtls([policy]):
                reason = (
                    f"{describe(policy.meta)} requires mTLS, which the mesh would not have; "
                    f"enable mTLS, or remove the policy's label {BINDING}"
                )
                field = {"Mesh": "mtls", "MeshIdentity": "spec.provider"}.get(key.kind, _FIELD)
                raise plan.located(not_valid(PROCESS, [FieldError(field, reason)]), position)


def check_policies(plan: Plan) -> None:
    """Raise Problem (403) if a transaction adds or changes a policy so that it would weaken a binding one."""
    populations: dict[str, Population] = {}
    for position, result in enumerate(plan.results):
        policy = result.resource
        if policy is None or policy.kind not in BINDABLE_KINDS:
            continue
        # Unchanged policies pass, so that a directory can still be applied after one of its policies was overruled.
        is_unchanged = not differs(plan.base.get(*policy.key), policy)
        binding = _enforced(plan, policy.mesh)
        if is_unchanged or not binding:
            continue
        population = populations.setdefault(policy.mesh, Population(plan.view, policy.mesh))
        if errors := _weakening_errors(population, policy, binding):
            detail = f"{errors[0].field}: {errors[0].reason}"
            raise plan.located(Problem(403, "Forbidden", detail, errors), position)


def _weakening_errors(population: Population, stored: Resource, binding: Sequence[Item]) -> list[FieldError]:
    policy = item_of(stored)
    if policy.meta.shadow:
        return []
    if target_term(stored) is None and policy.meta.role is Role.SYSTEM:
        # A default for the whole mesh may have binding exceptions.
        conflicts = conflicts_at(policy, assumed_bindings(population.reader, policy, binding), None)
    else:
        conflicts = list(compare(population, stored, binding).conflicts)
    remedy = CODES["weakens-binding"].remedy
    return [
        FieldError(field, f"would weaken {describe(meta)}; {remedy}")
        for field, meta in conflicts[:STATUS_FINDINGS_MAX]
    ]


@analyzer(
    "binding-side-effect",
    inputs=BINDABLE_KINDS,
    needs=Needs.RELATED,
    category=Category.NOTICE,
    wording=verbatim,
)
def check_binding_side_effects(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the policies that a binding policy overrules, and a selector that workload owners can evade."""
    if not is_binding(policy.labels) or required(context.write).leaves_unchanged(policy):
        return
    if binding := _enforced(context, policy.mesh):
        population = context.shared(population_of, policy.mesh)
        for warning in (*_selector_warnings(policy), *_overruled(population, policy, binding)):
            yield about(policy, "binding-side-effect", "has a side effect", warning)


def _selector_warnings(policy: Resource) -> Iterator[str]:
    ref = target_of(item_of(policy))
    chosen = [field for field in ("name", "sectionName", "tags") if ref.get(field)]
    chosen += [f'labels["{label}"]' for label in ref.get("labels") or () if label not in _ASSIGNED_LABELS]
    if chosen:
        yield (
            f"spec.targetRef.{chosen[0]}: the author of a pod or a Dataplane can change this, and so leave or join "
            f"the binding policy; prefer the whole mesh, or the labels {', '.join(_ASSIGNED_LABELS)}"
        )


def _overruled(population: Population, written: Resource, binding: Sequence[Item]) -> Iterator[str]:
    """Yield a warning for each stored policy that a binding one overrules, since its restrictions are lost, too."""
    for kind in BINDABLE_KINDS:
        for other in population.reader.list(kind, written.mesh):
            conflicts = compare(population, other, binding).conflicts
            if fields := [field for field, meta in conflicts if meta.key == written.key]:
                yield f'{kind} "{other.name}" is overruled, because its {fields[0]} would weaken this policy'
