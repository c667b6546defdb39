"""In the strict security profile, refuse a security policy that the proxies could not enforce (ADR 162).

An example is a MeshTrafficPermission that denies calls in a mesh without mTLS.
"""

from __future__ import annotations

from cp.http_errors import not_valid
from cp.runtime.settings.security_profile import is_strict
from cp.write.checks import PROCESS
from cp.write.operations import PutOp
from cp.write.plan import Plan
from mesh.analysis.analyzers.opa import open_ports
from mesh.analysis.analyzers.permissions import restricts
from mesh.errors import FieldError
from mesh.policy.binding import OPA, PERMISSION, TLS
from mesh.proxies.coverage import has_issuing_identity, has_mesh_ca
from mesh.reader import Reader
from mesh.resource import ALLOW_UNENFORCED, EFFECT, Resource

KINDS = (PERMISSION, TLS, OPA)


def check_enforceable(plan: Plan) -> None:
    """Raise Problem (400) if a written security policy would not be enforced.

    Policies are checked against the state after the transaction, because it may also enable mTLS.
    """
    if plan.own or plan.is_partial or not is_strict(plan.config, plan.base):
        return
    for position, (operation, result) in enumerate(zip(plan.operations, plan.results, strict=True)):
        policy = result.resource
        if policy is None or policy.kind not in KINDS:
            continue
        # Migrations, rollbacks and guards, which ask for no initial policies, reproduce a state that has existed.
        if isinstance(operation, PutOp) and not operation.initial_policies:
            continue
        # A mesh without proxies is still being set up, so its policies are accepted, as they are by Kuma.
        if not plan.view.count("Dataplane", policy.mesh):
            continue
        stored = plan.base.get(*policy.key)
        is_unchanged = stored is not None and (stored.spec, stored.labels) == (policy.spec, policy.labels)
        is_marked = policy.labels.get(ALLOW_UNENFORCED) == "true" or policy.labels.get(EFFECT) == "shadow"
        if not is_unchanged and not is_marked and (gap := _gap(plan.view, policy)):
            reason = f'{gap}, or set the label {ALLOW_UNENFORCED}: "true" to store the policy anyway'
            raise plan.located(not_valid(PROCESS, [FieldError("spec", reason)]), position)


def _gap(reader: Reader, policy: Resource) -> str:
    """Return why a policy would not be enforced, with a remedy; "" if it would."""
    if policy.kind == OPA:
        ports = open_ports(reader, policy)
        return ports and f"{ports}; declare the protocol if it is HTTP, select other proxies"
    if restricts(policy) and not (
        has_mesh_ca(reader, policy.mesh) or has_issuing_identity(reader, policy.mesh)
    ):
        return (
            "would refuse no call, because its mesh has no mTLS; enable mTLS first, with `raftmesh mesh init`"
        )
    return ""
