"""Find the places at which a denial, or the mode Strict, would let a client through although it is meant for them.

`doctor` reports them, and cp/write/enforcement/unenforced.py refuses the writes that would add one.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from mesh.admission.labels import PROXY_TYPE, ZONE_EGRESS_LISTENER
from mesh.analysis.context import AnalysisContext
from mesh.analysis.grants import TargetPermissions
from mesh.analysis.status.binding import ALLOWING, client_matches, covers
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY, is_cross_mesh
from mesh.kinds.proxies.zoneproxy import ZONE_EGRESS
from mesh.kinds.security.meshidentity import MESH_IDENTITY
from mesh.kinds.security.meshtls import KIND as MESH_TLS
from mesh.kinds.services.meshexternalservice import MESH_EXTERNAL_SERVICE
from mesh.naming import domain_prefix
from mesh.policy.binding import PERMISSION
from mesh.policy.matching.proxy import Endpoint, Proxy, gateway_proxy, item_of, proxy_in
from mesh.policy.matching.targetref import consider, ordered_policies
from mesh.policy.metadata import Meta, Role
from mesh.policy.values import Item, elements, target_of
from mesh.proxies.coverage import (
    has_issuing_identity,
    has_mesh_ca,
    has_mtls,
    is_open_to_plain_text,
    permissive_policies,
)
from mesh.proxies.external_access import may_connect
from mesh.reader import Reader, indexed
from mesh.resource import (
    DISPLAY_NAME,
    EFFECT,
    K8S_NAMESPACE,
    ORIGIN,
    SERVICE_TAG,
    ZONE,
    Resource,
    is_proxyless,
)

WITHOUT_MTLS = "policy-without-mtls"


class Gap(NamedTuple):
    """A place at which a policy is not enforced: its problem code, and a clause that follows the policy's name."""

    code: str
    message: str


class _Gateway(NamedTuple):
    name: str
    proxy: Proxy
    is_cross_mesh: bool = False


class _Port(NamedTuple):
    """An inbound that accepts plaintext, as the only endpoint of its proxy."""

    name: str
    proxy: Proxy


def restricts(policy: Resource) -> bool:
    """Return whether a MeshTrafficPermission denies a client, or a MeshTLS is strict, and is no shadow policy."""
    spec = policy.spec
    if policy.labels.get(EFFECT) == "shadow":
        return False
    if MESH_TLS.owns(policy):
        return any(entry.default.mode == "Strict" for entry in (*spec.rules, *spec.from_))
    return any(entry.default.action == "Deny" for entry in spec.from_) or any(
        rule.default.deny for rule in spec.rules
    )


def gaps(policy: Resource, context: AnalysisContext) -> Iterator[Gap]:
    """Yield the gaps of a policy that restricts clients, also at proxies that other resources foresee."""
    view, mesh = context.view, policy.mesh
    if not has_mtls(view, mesh):
        yield Gap(WITHOUT_MTLS, "has no effect, because its mesh has no mTLS")
        return
    yield from _at_gateways(view, policy, context.shared(_gateways, mesh))
    if policy.kind != PERMISSION:
        return
    if context.shared(_has_permissive_mode, mesh):
        foreseen = _foreseen_ports(context, item_of(policy))
        yield from _at_ports(view, policy, [*context.shared(_permissive_ports, mesh), *foreseen])
    yield from _at_external_services(policy, context)
    yield from _overruled(view, policy)
    if not has_issuing_identity(view, mesh):
        yield from _by_labels(policy, context)


def is_exposed(context: AnalysisContext, dataplane: Resource) -> bool:
    """Return whether a proxy may accept clients without a certificate. Each registration asks, so this is cheap."""
    return (
        dataplane.spec.is_builtin_gateway
        or not has_mtls(context.view, dataplane.mesh)
        or context.shared(_has_permissive_mode, dataplane.mesh)
    )


def gaps_at(policy: Resource, context: AnalysisContext, dataplane: Resource) -> Iterator[Gap]:
    """Yield the gaps of a denial at one proxy."""
    view = context.view
    proxy = proxy_in(view, dataplane)
    if not has_mtls(view, policy.mesh):
        if consider(view, item_of(policy), proxy).selected:
            yield from gaps(policy, context)
    elif dataplane.spec.is_builtin_gateway:
        yield from _at_gateways(view, policy, [_Gateway(dataplane.display_name, proxy)])
    else:
        yield from _at_ports(view, policy, list(_open_ports(view, proxy)))


def _is_for_all(policy: Item) -> bool:
    target = target_of(policy)
    return target["kind"] == "Mesh" and target.get("proxyTypes") != ["Gateway"]


def _server_names(denial: Resource) -> list[str]:
    """Return the server name (SNI) of each entry that denies; "" for any. Only an egress has server names."""
    by_tags = ["" for entry in denial.spec.from_ if entry.default.action == "Deny"]
    matches = (match for rule in denial.spec.rules for match in rule.default.deny or ())
    return [*by_tags, *(match.sni.value if match.sni else "" for match in matches)]


# --- gateways --------------------------------------------------------------------------------------


def _at_gateways(view: Reader, policy: Resource, gateways: Sequence[_Gateway]) -> Iterator[Gap]:
    item = item_of(policy)
    is_for_all = _is_for_all(item)
    for gateway in gateways:
        # A policy for all proxies is not meant for the clients of a gateway, unless they are in other meshes.
        is_meant = not is_for_all or (gateway.is_cross_mesh and policy.kind == PERMISSION)
        if is_meant and consider(view, item, gateway.proxy).selected:
            part = "the cross-mesh listeners of " if is_for_all else ""
            yield Gap("policy-at-gateway", f"has no effect at {part}the gateway {gateway.name}")


def _gateways(context: AnalysisContext, mesh: str) -> list[_Gateway]:
    """Return the builtin gateways of a mesh, including those that have no proxy yet."""
    view = context.view
    gateways = []
    for gateway in MESH_GATEWAY.list(view, mesh):
        for selector in gateway.spec.selectors:
            proxy = gateway_proxy(Meta("Dataplane", mesh, "", {}), item_of(gateway), "", selector.match or {})
            gateways.append(_Gateway(gateway.display_name, proxy, is_cross_mesh(gateway)))
    for dataplane in indexed(view, "by_label", "Dataplane", mesh, PROXY_TYPE, "gateway"):
        if dataplane.spec.is_builtin_gateway:
            gateways.append(_Gateway(dataplane.display_name, proxy_in(view, dataplane)))
    return gateways


# --- permissive ports ------------------------------------------------------------------------------


def _at_ports(view: Reader, denial: Resource, ports: Sequence[_Port]) -> Iterator[Gap]:
    item = item_of(denial)
    for port in ports if "" in _server_names(denial) else ():
        if consider(view, item, port.proxy).endpoints:
            yield Gap(
                "denial-in-permissive-mode",
                f"does not deny clients without TLS, which permissive mode accepts at {port.name}",
            )


def _has_permissive_mode(context: AnalysisContext, mesh: str) -> bool:
    resource = MESH.get(context.view, "", mesh)
    backend = resource.spec.enabled_ca if resource is not None else None
    return (backend is not None and backend.mode == "PERMISSIVE") or any(
        permissive_policies(context.view, mesh)
    )


def _proxies(context: AnalysisContext, mesh: str) -> list[Proxy]:
    view = context.view
    return [
        proxy_in(view, dataplane) for dataplane in DATAPLANE.list(view, mesh) if dataplane.spec.networking
    ]


def _permissive_ports(context: AnalysisContext, mesh: str) -> list[_Port]:
    view = context.view
    ports = [port for proxy in context.shared(_proxies, mesh) for port in _open_ports(view, proxy)]
    for policy in MESH_TLS.list(view, mesh):
        ports += _foreseen_ports(context, item_of(policy))
    return ports


def _open_ports(view: Reader, proxy: Proxy) -> Iterator[_Port]:
    # A gRPC server cannot accept both TLS and plaintext.
    for inbound in () if proxy.gateway or is_proxyless(proxy.meta.labels) else proxy.endpoints:
        alone = replace(proxy, endpoints=(inbound,))
        if is_open_to_plain_text(view, alone):
            yield _Port(f"{proxy.meta.display_name}:{inbound.port}", alone)


def _foreseen_ports(context: AnalysisContext, policy: Item) -> list[_Port]:
    """Return a port with just what a policy selects by, if that is permissive and the policy awaits its proxies."""
    view, meta, target = context.view, policy.meta, target_of(policy)
    proxies = context.shared(_proxies, meta.mesh)
    if not _is_for_all(policy) and any(consider(view, policy, proxy).selected for proxy in proxies):
        return []
    labels = {label: meta.labels[label] for label in (ORIGIN, ZONE, K8S_NAMESPACE) if label in meta.labels}
    labels |= target.get("labels") or {}
    tags = dict(target.get("tags") or {})
    if name := target.get("name"):
        labels[DISPLAY_NAME] = tags[SERVICE_TAG] = name
    inbound = Endpoint("", 0, target.get("sectionName") or "", tags)
    proxy = Proxy(Meta("Dataplane", meta.mesh, "", labels), (inbound,))
    name = (
        "new proxies" if _is_for_all(policy) else f'the future proxies of {meta.kind} "{meta.display_name}"'
    )
    return [_Port(name, proxy)] if is_open_to_plain_text(view, proxy) else []


# --- external services -----------------------------------------------------------------------------


def _at_external_services(denial: Resource, context: AnalysisContext) -> Iterator[Gap]:
    view, item, code = context.view, item_of(denial), "denial-of-external-service"
    services = MESH_EXTERNAL_SERVICE.list(view, denial.mesh)
    if not services:
        return
    target = target_of(item)
    named = (
        ""
        if target["kind"] == "Dataplane"
        else (target.get("tags") or {}).get(SERVICE_TAG) or target.get("name")
    )
    egresses = indexed(view, "by_label", "Dataplane", denial.mesh, ZONE_EGRESS_LISTENER, "enabled")
    # A policy for all proxies of a namespace selects no egress of the platform.
    is_at_egress = (_is_for_all(item) and item.meta.role is Role.SYSTEM) or any(
        consider(view, item, proxy_in(view, egress)).selected for egress in egresses
    )
    # Without an egress of its own, a mesh depends on one for all meshes, even if that has not started yet.
    is_unchecked = _is_open_at_zone_egress(view, denial.mesh) and (not egresses or ZONE_EGRESS.list(view, ""))
    server_names, callers = _server_names(denial), _denied_services(denial)
    for service in services:
        name = service.display_name
        if name == named and not view.lookup("dataplane_by_service", denial.mesh, name):
            yield Gap(code, f"does not apply to the external service {name}: it selects proxies")
        elif not is_at_egress or not any(not sni or name in sni for sni in server_names):
            continue
        elif may_connect(view, service, callers):
            yield Gap(
                code, f"does not apply to the external service {name}, to which proxies connect directly"
            )
        elif is_unchecked:
            yield Gap(code, f"does not apply at a ZoneEgress, which lets all proxies call {name}")


def _is_open_at_zone_egress(view: Reader, mesh: str) -> bool:
    resource = MESH.get(view, "", mesh)
    routing = resource.spec.routing if resource is not None else None
    is_closed = routing is not None and routing.default_forbid_mesh_external_service_access
    return not is_closed and has_mesh_ca(view, mesh)


def _denied_services(denial: Resource) -> list[str]:
    """Return the services that a denial names, by a tag or as the end of a SPIFFE ID."""
    clients = (entry.target_ref for entry in denial.spec.from_ if entry.default.action == "Deny")
    matches = (match for rule in denial.spec.rules for match in rule.default.deny or ())
    return [
        *((client.tags or {}).get(SERVICE_TAG) or client.name or "" for client in clients),
        *(match.spiffe_id.value.rpartition("/")[2] for match in matches if match.spiffe_id),
    ]


# --- permissions for all clients -------------------------------------------------------------------


def _overruled(view: Reader, denial: Resource) -> Iterator[Gap]:
    """Yield a gap if a denial of all clients yields to a permission for all clients that is no more specific."""
    item = item_of(denial)
    if _action_for_all(item) != "Deny" or item.meta.authority:
        return
    target = target_of(item)
    policies = [
        policy
        for policy in ordered_policies(view, PERMISSION, denial.mesh)
        if not policy.meta.shadow and _applies_wherever(policy, item)
    ]
    if by_identity := [policy for policy in policies if policy.spec.get("rules")]:
        allowing = [policy for policy in by_identity if _allows_trust_domain(view, policy)]
        if allowing and target["kind"] != "Mesh":
            # A denial for certain proxies holds, unless `rules` are for certain proxies, too.
            inbounds = [by_identity, *TargetPermissions(view, denial.mesh, target).inbounds]
            tops = (target_of(other) for at in inbounds for other in at if other.spec.get("rules"))
            allowing = allowing if any(top["kind"] != "Mesh" for top in tops) else []
    else:
        last = [policy for policy in policies if _action_for_all(policy)][-1:]
        allowing = [policy for policy in last if _action_for_all(policy) != "Deny"]
    for policy in allowing:
        name = policy.meta.display_name
        yield Gap("denial-overruled", f'is overruled by the {PERMISSION} "{name}", which allows all clients')


def _applies_wherever(policy: Item, denial: Item) -> bool:
    meta, target = policy.meta, target_of(policy)
    return (
        meta.written_in in ("", denial.meta.written_in)
        and (meta.role is Role.SYSTEM or meta.namespace == denial.meta.namespace)
        and (_is_for_all(policy) or target == target_of(denial))
    )


def _action_for_all(policy: Item) -> str:
    """Return the action of a permission's last `from` entry for all clients, or ""."""
    entries = [entry for entry in elements(policy, "from") if entry["targetRef"]["kind"] == "Mesh"]
    return str(entries[-1]["default"].get("action")) if entries else ""


def _allows_trust_domain(view: Reader, policy: Item) -> bool:
    """Return whether the `rules` of a permission allow a whole trust domain of its own mesh."""
    mesh = policy.meta.mesh
    statuses = (identity.status for identity in MESH_IDENTITY.list(view, mesh))
    domains = [mesh, *(status.trust_domain for status in statuses if status and status.trust_domain)]
    everybody = [{"spiffeID": {"type": "Prefix", "value": domain_prefix(domain)}} for domain in domains]
    return any(covers(match, each) for _, match in client_matches(policy, *ALLOWING) for each in everybody)


# --- labels ----------------------------------------------------------------------------------------


def _by_labels(denial: Resource, context: AnalysisContext) -> Iterator[Gap]:
    """Yield a gap for each denied tag that a client has only as a label, which certificates do not contain."""
    clients = (entry.target_ref for entry in denial.spec.from_ if entry.default.action == "Deny")
    for client in clients:
        for key, value in (client.tags or {}).items():
            if key != SERVICE_TAG and (name := context.shared(_first_untagged, denial.mesh, key, value)):
                yield Gap(
                    "denial-by-label",
                    f"does not deny {name}, which has {key}={value} as a label, not as a tag",
                )


def _first_untagged(context: AnalysisContext, mesh: str, key: str, value: str) -> str:
    """Return the name of the first Dataplane that has a label but not the same tag, or ""."""
    labelled = set(context.view.lookup("by_label", "Dataplane", mesh, key, value))
    if not labelled:
        return ""
    untagged = labelled.difference(context.view.lookup("dataplane_by_tag", mesh, key, value))
    return min(untagged).name if untagged else ""
