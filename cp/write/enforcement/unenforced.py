"""In the strict security profile, refuse a write after which the proxies could not enforce a security policy.

That is the write of the policy, such as a denial in a mesh without mTLS, or a later one that opens a way around a
stored denial, such as a permissive port.

Only admission depends on the profile, so the same resources configure the same proxies in all zones. A policy in a mesh
without proxies passes, because no call can pass yet, and a mesh may be set up in any order.
"""

from collections.abc import Iterator

from cp.http_errors import not_valid
from cp.runtime.settings.security_profile import is_strict
from cp.write.checks import PROCESS
from cp.write.operations import PutOp
from cp.write.plan import Plan
from mesh.analysis.analyzers.opa import open_ports
from mesh.analysis.codes import CODES
from mesh.analysis.context import AnalysisContext
from mesh.analysis.idle_denials import WITHOUT_MTLS, Gap, gaps, gaps_at, is_exposed, restricts
from mesh.errors import FieldError
from mesh.features import cluster_version
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.policy.binding import OPA, PERMISSION, TLS
from mesh.policy.matching.proxy import item_of
from mesh.policy.values import target_of
from mesh.proxies.callers import services_behind_role
from mesh.proxies.coverage import has_mtls
from mesh.reader import Reader
from mesh.records import CLUSTER_VERSION
from mesh.resource import ALLOW_UNENFORCED, EFFECT, SERVICE_TAG, Resource, ResourceKey, differs, is_binding
from mesh.wording import some_of

_POLICIES = (PERMISSION, TLS, OPA, "MeshJWT")
# The kinds that decide where clients need no certificate. So does the deletion of a binding permission.
_SURROUNDINGS = ("Mesh", "MeshIdentity", "MeshGateway", "MeshExternalService", TLS, PERMISSION)
KINDS = tuple(dict.fromkeys((*_POLICIES, *_SURROUNDINGS, "Dataplane")))
# The cluster version from which all replicas make these checks.
_CHECKED_SINCE = 7
_LABEL = f'{ALLOW_UNENFORCED}: "true"'


def check_enforceable(plan: Plan) -> None:
    """Raise Problem (400) if a written security policy would not be enforced, or a stored denial no longer.

    The state after the transaction counts, because it may also enable mTLS, or label the denial.
    """
    if plan.is_partial or not is_strict(plan.config, plan.base):
        return
    # Migrations, rollbacks and guards, which ask for no initial policies, reproduce a state that has existed.
    if any(isinstance(operation, PutOp) and not operation.initial_policies for operation in plan.operations):
        return
    before, after = (AnalysisContext(view, plan.control_plane) for view in (plan.base, plan.reader))
    examined: set[str] = set()
    for position, result in enumerate(plan.results):
        key, written, stored = result.key, result.resource, plan.base.get(*result.key)
        if written and not differs(stored, written):
            continue
        errors: list[str] = []
        if written is not None and key.kind == "Dataplane":
            errors += _opened_by_proxy(before, after, written)
        elif not plan.own:
            if written is not None and key.kind in _POLICIES:
                errors += _of_policy(after, written)
            if not errors and _may_open(key, stored) and (mesh := key.mesh or key.name) not in examined:
                examined.add(mesh)
                errors += _opened_in_mesh(before, after, mesh)
        if errors:
            raise plan.located(not_valid(PROCESS, [FieldError("spec", errors[0])]), position)


def _may_open(key: ResourceKey, stored: Resource | None) -> bool:
    if key.kind == PERMISSION:
        return stored is not None and is_binding(stored.labels)
    return key.kind in _SURROUNDINGS


def _of_policy(after: AnalysisContext, policy: Resource) -> Iterator[str]:
    """Yield why a written policy would not be enforced, with a remedy."""
    if _is_marked(policy) or policy.labels.get(EFFECT) == "shadow":
        return
    otherwise = f"or set the label {_LABEL} to store the policy anyway"
    if services := _behind_targeted_role(after.view, policy):
        yield f"its targetRef names a role, and so selects no proxy; name the service {some_of(services)}, {otherwise}"
    elif policy.kind == OPA:
        if ports := open_ports(after.view, policy):
            yield f"{ports}; declare the protocol if it is HTTP, select other proxies, {otherwise}"
    elif (
        policy.kind in (PERMISSION, TLS)
        and restricts(policy)
        and (gap := next(_in_use(after.view, policy, gaps(policy, after)), None))
    ):
        yield f"{_explained(gap)}, {otherwise}"


def _behind_targeted_role(view: Reader, policy: Resource) -> list[str]:
    """Return the services of the instances, if a policy selects by a service tag that is only their role."""
    target = target_of(item_of(policy))
    name = target.get("name") if target["kind"].startswith("MeshService") else None
    name = name or (target.get("tags") or {}).get(SERVICE_TAG, "")
    if view.lookup("dataplane_by_service", policy.mesh, name):
        return []
    return services_behind_role(view, policy.mesh, name)


def _opened_in_mesh(before: AnalysisContext, after: AnalysisContext, mesh: str) -> Iterator[str]:
    """Yield an error for a stored denial that has a new gap."""
    if not has_mtls(before.view, mesh):  # none had any effect
        return
    for denial in after.shared(_denials, mesh):
        found = list(_in_use(after.view, denial, gaps(denial, after)))
        known = set(gaps(denial, before)) if found else set()
        if gap := next((gap for gap in found if gap not in known), None):
            yield _about_stored(denial, gap)
            return


def _opened_by_proxy(before: AnalysisContext, after: AnalysisContext, dataplane: Resource) -> Iterator[str]:
    """Yield an error if a proxy is the first at which a denial has some kind of gap.

    A proxy that has run before must be able to start again. So only the denials count that this cluster has checked.
    """
    view, mesh = after.view, dataplane.mesh
    if cluster_version(view) < _CHECKED_SINCE or not is_exposed(after, dataplane):
        return
    for denial in after.shared(_denials, mesh):
        is_checked = denial.version > CLUSTER_VERSION.version(view) and denial.origin != "global"
        gap = next(gaps_at(denial, after, dataplane), None) if is_checked else None
        if gap is not None and not any(
            known.code == gap.code
            for other in DATAPLANE.list(before.view, mesh)
            for known in gaps_at(denial, before, other)
        ):
            yield _about_stored(denial, gap)
            return


def _in_use(view: Reader, policy: Resource, found: Iterator[Gap]) -> Iterator[Gap]:
    """Leave out the lack of mTLS in a mesh without proxies, which is still being set up."""
    return (gap for gap in found if gap.code != WITHOUT_MTLS or DATAPLANE.list(view, policy.mesh))


def _denials(context: AnalysisContext, mesh: str) -> list[Resource]:
    policies = context.view.list(PERMISSION, mesh)
    return [policy for policy in policies if restricts(policy) and not _is_marked(policy)]


def _is_marked(policy: Resource) -> bool:
    return policy.labels.get(ALLOW_UNENFORCED) == "true"


def _explained(gap: Gap) -> str:
    return f"{gap.message}; {CODES[gap.code].remedy}"


def _about_stored(denial: Resource, gap: Gap) -> str:
    return (
        f'with this write, the {PERMISSION} "{denial.display_name}" {_explained(gap)}, '
        f"or first delete that denial, or give it the label {_LABEL}"
    )
