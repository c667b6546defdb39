"""Finds permissions and TLS modes that are not enforced as they are written."""

from collections.abc import Iterator

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.idle_denials import gaps, restricts
from mesh.analysis.registry import Category, Needs, analyzer
from mesh.kinds.policy_structs import REQUESTS
from mesh.naming import domain_prefix
from mesh.policy.binding import PERMISSION
from mesh.policy.matching.proxy import item_of, proxy_in
from mesh.policy.matching.targetref import consider
from mesh.proxies.coverage import has_issuing_identity, has_mtls
from mesh.proxies.insights import recorded_capabilities
from mesh.resource import Resource, is_proxyless
from mesh.wording import some_of


@analyzer(
    "policy-without-mtls",
    "permission-by-tags",
    "denial-of-old-id",
    "policy-at-gateway",
    "denial-in-permissive-mode",
    "denial-of-external-service",
    "denial-overruled",
    "denial-by-label",
    inputs=[PERMISSION, "MeshTLS"],
    affected_by=["Mesh", "MeshIdentity"],
    needs=Needs.RELATED,
)
def check_enforcement(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a permission or TLS mode that the mesh's certificates or proxies cannot enforce as it is written."""
    if policy.labels.get("kuma.io/effect") == "shadow":
        return
    if policy.kind == PERMISSION and has_issuing_identity(context.view, policy.mesh):
        yield from _with_identities(policy)
    first_messages: dict[str, str] = {}
    for code, message in gaps(policy, context) if restricts(policy) else ():
        first_messages.setdefault(code, message)
    for code, message in first_messages.items():
        yield about(policy, code, message)


def _with_identities(policy: Resource) -> Iterator[Diagnostic]:
    spec = policy.spec
    actions = {entry.default.action for entry in spec.from_ if entry.target_ref.kind != "Mesh"}
    if actions:
        effect = "it denies all of them" if "Deny" in actions else "it allows none of them"
        message = f"selects clients by tags, which the certificates of a MeshIdentity do not have: {effect}"
        yield about(policy, "permission-by-tags", message)
    denied = [
        entry.spiffe_id.value for rule in spec.rules for entry in rule.default.deny or () if entry.spiffe_id
    ]
    old = [entry for entry in denied if entry.startswith(domain_prefix(policy.mesh))]
    if old and old == denied:
        message = (
            f"denies {old[0]}, an ID of Mesh.mtls: a client with a MeshIdentity is only denied while this zone "
            "knows its Dataplane or its MeshService"
        )
        yield about(policy, "denial-of-old-id", message)


@analyzer("late-authorization", inputs=[PERMISSION], needs=Needs.PROXIES, category=Category.NOTICE)
def check_tcp_authorization(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Name the selected proxies that connect to a TCP application before they decide on a permission."""
    if not has_mtls(context.view, policy.mesh):
        return
    view = context.view
    item = item_of(policy)
    names = [
        dataplane.name
        for dataplane in context.shared(_authorizing_late, policy.mesh)
        if consider(view, item, proxy_in(view, dataplane)).selected
    ]
    if names:
        message = (
            f"does not keep denied callers from opening connections to the TCP ports of {some_of(names)}"
        )
        yield about(policy, "late-authorization", message)


def _authorizing_late(context: AnalysisContext, mesh: str) -> list[Resource]:
    """Return the Dataplanes whose connected Envoy opens TCP connections to the application before authorizing them."""
    dataplanes = []
    for insight in context.view.list("DataplaneInsight", mesh):
        if not insight.spec.metadata or recorded_capabilities(insight).denies_early:
            continue
        dataplane = context.view.get("Dataplane", mesh, insight.name)
        if dataplane is None or not insight.spec.is_online or is_proxyless(dataplane.labels):
            continue
        inbounds = dataplane.spec.networking.inbound if dataplane.spec.networking else ()
        if any(inbound.app_protocol not in REQUESTS for inbound in inbounds):
            dataplanes.append(dataplane)
    return dataplanes
