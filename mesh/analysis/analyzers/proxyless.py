"""Analyzers of the policies and mesh settings that proxyless gRPC workloads cannot follow."""

from collections.abc import Iterator

from msgspec.structs import replace

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Needs, analyzer
from mesh.kinds.mesh import MESH, Mesh
from mesh.kinds.proxies.pods import RESERVED_PORT
from mesh.kinds.security.meshidentity import MESH_TRUST
from mesh.kinds.security.meshtls import KIND as MESH_TLS
from mesh.policy.initial import is_default_policy
from mesh.policy.matching.proxy import item_of, proxy_in
from mesh.policy.matching.targetref import consider
from mesh.policy.proxyless import mesh_refusal, unfollowed
from mesh.proxies.coverage import has_mesh_ca, intended_identity
from mesh.reader import Reader, indexed
from mesh.registry import POLICY_KINDS
from mesh.resource import PROXYLESS, Resource, is_proxyless
from mesh.wording import some_of

NAMES_SHOWN = 3


@analyzer("proxyless-ignored", "proxyless-closed", inputs=POLICY_KINDS, needs=Needs.PROXIES)
def check_proxyless_policies(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report the settings that the selected proxyless workloads cannot follow."""
    for code, message in _unsupported_settings(context.view, policy):
        problem = about(policy, code, message)
        is_expected = is_default_policy(policy.kind, policy.mesh, policy.display_name)
        yield replace(problem, severity="info") if is_expected else problem


def _unsupported_settings(reader: Reader, policy: Resource) -> Iterator[tuple[str, str]]:
    """Yield a diagnostic code and message if a policy selects proxyless workloads that do not support its settings."""
    if not (workloads := indexed(reader, "by_label", "Dataplane", policy.mesh, PROXYLESS, "true")):
        return
    item = item_of(policy)
    settings = unfollowed(item)
    is_permissive = MESH_TLS.owns(policy) and any(
        config.mode == "Permissive" for config in policy.spec.configs
    )
    if item.meta.shadow or not (settings or is_permissive):
        return
    names = [
        workload.name for workload in workloads if consider(reader, item, proxy_in(reader, workload)).selected
    ]
    if not names:
        return
    who = f"the proxyless workload{'s' * (len(names) > 1)} {some_of(names, NAMES_SHOWN)}"
    where = "" if settings == ("spec",) else f" in {some_of(settings, NAMES_SHOWN)}"
    if not settings:
        yield "proxyless-ignored", f"cannot be permissive at {who}: gRPC servers accept only mTLS"
    elif POLICY_KINDS[policy.kind].protects:
        yield (
            "proxyless-closed",
            f"cannot be enforced{where} by {who}, so the calls that it applies to are refused",
        )
    else:
        yield "proxyless-ignored", f"has no effect{where} at {who}"


@analyzer("proxyless-unsupported", inputs=["Dataplane"], needs=Needs.VIEW)
def check_proxyless_workload(workload: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a proxyless workload whose certificates or ports gRPC does not support."""
    mesh = MESH.get(context.view, "", workload.mesh) if is_proxyless(workload.labels) else None
    if mesh is not None:
        for message in _diagnose_workload(context.view, mesh, workload):
            yield about(workload, "proxyless-unsupported", message)


def _diagnose_workload(reader: Reader, mesh: Resource[Mesh], workload: Resource) -> Iterator[str]:
    if refusal := mesh_refusal(mesh):
        yield f"cannot use mTLS with sidecars: {refusal}"
    identity = intended_identity(reader, workload)
    if identity is not None and identity.spec.provider.type == "Spire":
        yield f"gets no configuration: gRPC cannot take its certificate from SPIRE (MeshIdentity {identity.name})"
    domains = {trust.spec.trust_domain for trust in MESH_TRUST.list(reader, mesh.name)}
    if len(domains | ({mesh.name} if has_mesh_ca(reader, mesh.name) else set())) > 1:
        yield "refuses peers of other trust domains: gRPC cannot tell which CA may issue which identity"
    for inbound in workload.spec.networking.inbound:
        if inbound.app_protocol != "grpc" and inbound.port != RESERVED_PORT:
            yield (
                f"is proxyless, and its port {inbound.port} has the protocol {inbound.app_protocol} instead of grpc: "
                "the mesh neither reaches nor protects it"
            )
