"""Finds permissions and TLS modes that are not enforced as they are written (docs/adr/0064)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from mesh.admission.labels import PROXY_TYPE
from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Category, Needs, analyzer
from mesh.kinds.mesh import MESH
from mesh.kinds.policy_structs import REQUESTS
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY
from mesh.kinds.proxies.zoneproxy import ZONE_EGRESS
from mesh.kinds.security.meshtls import KIND as MESH_TLS
from mesh.kinds.services.meshexternalservice import MESH_EXTERNAL_SERVICE
from mesh.naming import domain_prefix
from mesh.policy.matching.proxy import Proxy, gateway_proxy, item_of, proxy_in
from mesh.policy.matching.targetref import consider
from mesh.policy.metadata import Meta
from mesh.policy.values import target_of
from mesh.proxies.coverage import allows_plain_text, has_issuing_identity, has_mesh_ca
from mesh.proxies.types import EARLY_DENIAL_FEATURE
from mesh.reader import Reader
from mesh.resource import SERVICE_TAG, Resource, is_binding, is_proxyless
from mesh.wording import some_of

PERMISSION = "MeshTrafficPermission"


@analyzer(
    "policy-without-mtls",
    "permission-by-tags",
    "denial-of-old-id",
    "policy-at-gateway",
    "denial-in-permissive-mode",
    "denial-of-external-service",
    "denial-by-label",
    inputs=[PERMISSION, "MeshTLS"],
    affected_by=["Mesh", "MeshIdentity"],
    needs=Needs.RELATED,
)
def check_enforcement(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a permission or TLS mode that the mesh's certificates or proxies cannot enforce as it is written."""
    if policy.labels.get("kuma.io/effect") == "shadow":
        return
    has_ca, has_identities = context.shared(_issuers, policy.mesh)
    if has_identities and policy.kind == PERMISSION:
        yield from _with_identities(policy)
    if not restricts(policy):
        return
    if not has_ca and not has_identities:
        yield about(policy, "policy-without-mtls", "has no effect, because its mesh has no mTLS")
        return
    yield from _at_gateways(policy, context)
    if policy.kind == PERMISSION:
        yield from _in_permissive_mode(policy, context)
        yield from _at_external_services(policy, context)
        if not has_identities:
            yield from _by_labels(policy, context)


def _issuers(context: AnalysisContext, mesh: str) -> tuple[bool, bool]:
    """Return whether Mesh.mtls issues certificates, and whether a MeshIdentity does."""
    return has_mesh_ca(context.view, mesh), has_issuing_identity(context.view, mesh)


def restricts(policy: Resource) -> bool:
    """Return whether a MeshTrafficPermission denies a client, or a MeshTLS is strict."""
    spec = policy.spec
    if MESH_TLS.owns(policy):
        return any(entry.default.mode == "Strict" for entry in (*spec.rules, *spec.from_))
    return any(entry.default.action == "Deny" for entry in spec.from_) or any(
        rule.default.deny for rule in spec.rules
    )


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


def _is_for_all(policy: Resource) -> bool:
    target = target_of(item_of(policy))
    return target["kind"] == "Mesh" and target.get("proxyTypes") != ["Gateway"]


class _Gateway(NamedTuple):
    name: str
    proxy: Proxy
    is_cross_mesh: bool


def _at_gateways(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    item = item_of(policy)
    is_for_all = _is_for_all(policy)
    for gateway in context.shared(_gateways, policy.mesh):
        # A policy for all proxies is not meant for the clients of a gateway, unless they are in other meshes.
        is_meant = not is_for_all or (gateway.is_cross_mesh and policy.kind == PERMISSION)
        if is_meant and consider(context.view, item, gateway.proxy).selected:
            part = "the cross-mesh listeners of " if is_for_all else ""
            yield about(policy, "policy-at-gateway", f"has no effect at {part}the gateway {gateway.name}")
            return


def _gateways(context: AnalysisContext, mesh: str) -> list[_Gateway]:
    """Return the builtin gateways of a mesh, including those that have no proxy yet."""
    view = context.view
    gateways = []
    for gateway in MESH_GATEWAY.list(view, mesh):
        listeners = gateway.spec.conf.listeners if gateway.spec.conf else ()
        is_cross_mesh = any(listener.cross_mesh for listener in listeners)
        for selector in gateway.spec.selectors:
            proxy = gateway_proxy(Meta("Dataplane", mesh, "", {}), item_of(gateway), "", selector.match or {})
            gateways.append(_Gateway(gateway.display_name, proxy, is_cross_mesh))
    for key in sorted(view.lookup("by_label", "Dataplane", mesh, PROXY_TYPE, "gateway")):
        dataplane = view.get(*key)
        if dataplane is not None and dataplane.spec.is_builtin_gateway:
            gateways.append(_Gateway(dataplane.display_name, proxy_in(view, dataplane), is_cross_mesh=False))
    return gateways


def _in_permissive_mode(denial: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a denying permission that plaintext clients bypass, because its proxies use permissive mTLS.

    The policies' targetRefs are compared as they are written, without matching them against proxies.
    """
    modes, is_open = context.shared(_tls_modes, denial.mesh)
    permissive = (policy for policy, mode in modes if mode == "Permissive")
    if is_binding(denial.labels):
        applies = any(is_binding(policy.labels) for policy in permissive)
    elif _is_for_all(denial):
        applies = is_open or any(not _is_for_all(policy) for policy in permissive)
    else:
        own_modes = {mode for policy, mode in modes if policy.spec.target_ref == denial.spec.target_ref}
        applies = "Permissive" in own_modes if own_modes else is_open
    if applies:
        message = "does not deny clients without TLS, which permissive mode accepts"
        yield about(denial, "denial-in-permissive-mode", message)


def _tls_modes(context: AnalysisContext, mesh: str) -> tuple[list[tuple[Resource, str]], bool]:
    """Return each MeshTLS with the mode that it sets, and whether the mesh accepts plain text by default."""
    modes: list[tuple[Resource, str]] = []
    for policy in MESH_TLS.list(context.view, mesh):
        if policy.labels.get("kuma.io/effect") != "shadow":
            modes += [(policy, config.mode) for config in policy.spec.configs if config.mode]
    if any(_is_for_all(policy) for policy, _ in modes):
        return modes, allows_plain_text(context.view, mesh)
    resource = MESH.get(context.view, "", mesh)
    backend = resource.spec.enabled_ca if resource is not None else None
    return modes, backend is not None and backend.mode == "PERMISSIVE"


def _at_external_services(denial: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    names = context.shared(_external_service_names, denial.mesh)
    target = target_of(item_of(denial))
    name = (target.get("tags") or {}).get(SERVICE_TAG) or target.get("name") or ""
    is_external = name in names and not context.view.lookup("dataplane_by_service", denial.mesh, name)
    if is_external and target["kind"] != "Dataplane":
        message = f"does not apply to the external service {name}: it selects proxies"
        yield about(denial, "denial-of-external-service", message)
    elif names and _is_for_all(denial) and _has_open_egress(context.view, denial.mesh):
        message = f"does not apply at a ZoneEgress, which lets all proxies call {names[0]}"
        yield about(denial, "denial-of-external-service", message)


def _external_service_names(context: AnalysisContext, mesh: str) -> list[str]:
    return sorted(service.display_name for service in MESH_EXTERNAL_SERVICE.list(context.view, mesh))


def _has_open_egress(view: Reader, mesh: str) -> bool:
    resource = MESH.get(view, "", mesh)
    routing = resource.spec.routing if resource is not None else None
    if routing is not None and routing.default_forbid_mesh_external_service_access:
        return False
    return has_mesh_ca(view, mesh) and bool(ZONE_EGRESS.list(view, ""))


def _by_labels(denial: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report a permission that denies clients by a tag that one of them has only as a label.

    That client is not denied, because certificates contain tags but no labels.
    """
    clients = (entry.target_ref for entry in denial.spec.from_ if entry.default.action == "Deny")
    for client in clients:
        for key, value in (client.tags or {}).items():
            if key != SERVICE_TAG and (name := context.shared(_first_untagged, denial.mesh, key, value)):
                message = f"does not deny {name}, which has {key}={value} as a label, not as a tag"
                yield about(denial, "denial-by-label", message)
                return


def _first_untagged(context: AnalysisContext, mesh: str, key: str, value: str) -> str:
    """Return the name of the first Dataplane that has a label but not the same tag, or ""."""
    labelled = set(context.view.lookup("by_label", "Dataplane", mesh, key, value))
    if not labelled:
        return ""
    untagged = labelled.difference(context.view.lookup("dataplane_by_tag", mesh, key, value))
    return min(untagged).name if untagged else ""


@analyzer("late-authorization", inputs=[PERMISSION], needs=Needs.PROXIES, category=Category.NOTICE)
def check_tcp_authorization(policy: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Name the selected proxies that connect to a TCP application before they decide on a permission (ADR 237)."""
    if not any(context.shared(_issuers, policy.mesh)):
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
        features = (insight.spec.metadata or {}).get("features")
        if not isinstance(features, list | tuple) or EARLY_DENIAL_FEATURE in features:
            continue
        dataplane = context.view.get("Dataplane", mesh, insight.name)
        if dataplane is None or not insight.spec.is_online or is_proxyless(dataplane.labels):
            continue
        inbounds = dataplane.spec.networking.inbound if dataplane.spec.networking else ()
        if any(inbound.app_protocol not in REQUESTS for inbound in inbounds):
            dataplanes.append(dataplane)
    return dataplanes
