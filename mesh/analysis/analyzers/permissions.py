"""Denials and TLS modes that do not have the effect that their text suggests (docs/adr/0064)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from typing import NamedTuple

from mesh.admission.labels import PROXY_TYPE
from mesh.kinds.mesh import MESH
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
from mesh.reader import Reader
from mesh.resource import SERVICE_TAG, Resource, is_binding

PERMISSION = "MeshTrafficPermission"
KINDS = frozenset({PERMISSION, "MeshTLS", "MeshIdentity", "Mesh"})
"""The kinds on which the findings of this module depend."""


class Mismatch(NamedTuple):
    """code: of diagnostics.CODES. message: a predicate of the policy."""

    policy: Resource
    code: str
    message: str


def mismatches(reader: Reader, mesh: str, among: Sequence[Resource] | None = None) -> Iterator[Mismatch]:
    """Yield the policies of a mesh that its certificates or proxies cannot enforce as they are written. among: the
    MeshTrafficPermissions and MeshTLS policies to look at; None: all."""
    has_ca = has_mesh_ca(reader, mesh)
    has_ids = has_issuing_identity(reader, mesh)
    restricting = []
    for policy in (*reader.list(PERMISSION, mesh), *reader.list("MeshTLS", mesh)) if among is None else among:
        if policy.labels.get("kuma.io/effect") == "shadow":
            continue
        if not has_ca and not has_ids and restricts(policy):
            yield Mismatch(policy, "policy-without-mtls", "has no effect, because its mesh has no mTLS")
        elif has_ids and policy.kind == PERMISSION:
            yield from _with_identities(policy)
        if (has_ca or has_ids) and restricts(policy):
            restricting.append(policy)
    denials = [policy for policy in restricting if policy.kind == PERMISSION]
    yield from _at_gateways(reader, mesh, restricting)
    if denials:
        yield from _in_permissive_mode(reader, mesh, denials)
        yield from _at_external_services(reader, mesh, denials)
    if not has_ids:
        yield from _by_labels(reader, mesh, denials)


def restricts(policy: Resource) -> bool:
    """Return whether a MeshTrafficPermission denies a client, or a MeshTLS is strict."""
    spec = policy.spec
    if MESH_TLS.owns(policy):
        return any(each.default.mode == "Strict" for each in (*spec.rules, *spec.from_))
    return any(each.default.action == "Deny" for each in spec.from_) or any(
        rule.default.deny for rule in spec.rules
    )


def _with_identities(policy: Resource) -> Iterator[Mismatch]:
    spec = policy.spec
    actions = {each.default.action for each in spec.from_ if each.target_ref.kind != "Mesh"}
    if actions:
        effect = "it denies all of them" if "Deny" in actions else "it allows none of them"
        message = f"selects clients by tags, which the certificates of a MeshIdentity do not have: {effect}"
        yield Mismatch(policy, "permission-by-tags", message)
    denied = [
        each.spiffe_id.value for rule in spec.rules for each in rule.default.deny or () if each.spiffe_id
    ]
    old = [each for each in denied if each.startswith(domain_prefix(policy.mesh))]
    if old and old == denied:
        message = (
            f"denies {old[0]}, an ID of Mesh.mtls: a client with a MeshIdentity is only denied while this zone "
            "knows its Dataplane or its MeshService"
        )
        yield Mismatch(policy, "denial-of-old-id", message)


def _is_for_all(policy: Resource) -> bool:
    target = target_of(item_of(policy))
    return target["kind"] == "Mesh" and target.get("proxyTypes") != ["Gateway"]


def _at_gateways(reader: Reader, mesh: str, policies: Sequence[Resource]) -> Iterator[Mismatch]:
    """A policy for all proxies is not meant for the clients of gateways, unless these are in other meshes."""
    gateways = list(_gateways(reader, mesh)) if policies else []
    for policy in policies:
        item, is_for_all = item_of(policy), _is_for_all(policy)
        for name, proxy, is_cross_mesh in gateways:
            is_meant = not is_for_all or (is_cross_mesh and policy.kind == PERMISSION)
            if is_meant and consider(reader, item, proxy).selected:
                what = "the cross-mesh listeners of " if is_for_all else ""
                yield Mismatch(policy, "policy-at-gateway", f"has no effect at {what}the gateway {name}")
                break


def _gateways(reader: Reader, mesh: str) -> Iterator[tuple[str, Proxy, bool]]:
    """The builtin gateways, also those without a proxy: (name, proxy, whether it has a cross-mesh listener)."""
    for gateway in MESH_GATEWAY.list(reader, mesh):
        is_cross_mesh = (
            any(each.cross_mesh for each in gateway.spec.conf.listeners) if gateway.spec.conf else False
        )
        for selector in gateway.spec.selectors:
            proxy = gateway_proxy(Meta("Dataplane", mesh, "", {}), item_of(gateway), "", selector.match or {})
            yield gateway.display_name, proxy, is_cross_mesh
    for key in sorted(reader.lookup("by_label", "Dataplane", mesh, PROXY_TYPE, "gateway")):
        if (dataplane := reader.get(*key)) is not None and dataplane.spec.is_builtin_gateway:
            yield dataplane.display_name, proxy_in(reader, dataplane), False


def _in_permissive_mode(reader: Reader, mesh: str, denials: Sequence[Resource]) -> Iterator[Mismatch]:
    """Judged by the targets of the policies as they are written, without looking at proxies."""
    modes = [
        (policy, config.mode)
        for policy in MESH_TLS.list(reader, mesh)
        if policy.labels.get("kuma.io/effect") != "shadow"
        for config in policy.spec.configs
        if config.mode
    ]
    resource = MESH.get(reader, "", mesh)
    backend = resource.spec.enabled_ca if resource is not None else None
    by_default = backend is not None and backend.mode == "PERMISSIVE"
    is_open = allows_plain_text(reader, mesh) if any(_is_for_all(each) for each, _ in modes) else by_default
    for denial in denials:
        if is_binding(denial.labels):
            applies = any(mode == "Permissive" and is_binding(policy.labels) for policy, mode in modes)
        elif _is_for_all(denial):
            applies = is_open or any(mode == "Permissive" and not _is_for_all(each) for each, mode in modes)
        else:
            own = {mode for each, mode in modes if each.spec.target_ref == denial.spec.target_ref}
            applies = "Permissive" in own if own else is_open
        if applies:
            message = "does not deny clients without TLS, which permissive mode accepts"
            yield Mismatch(denial, "denial-in-permissive-mode", message)


def _at_external_services(reader: Reader, mesh: str, denials: Sequence[Resource]) -> Iterator[Mismatch]:
    names = sorted(each.display_name for each in MESH_EXTERNAL_SERVICE.list(reader, mesh))
    resource = MESH.get(reader, "", mesh)
    routing = resource.spec.routing if resource is not None else None
    is_closed = routing is not None and routing.default_forbid_mesh_external_service_access
    is_open = names and not is_closed and has_mesh_ca(reader, mesh) and ZONE_EGRESS.list(reader, "")
    for denial in denials:
        target = target_of(item_of(denial))
        name = (target.get("tags") or {}).get(SERVICE_TAG) or target.get("name")
        if (
            name in names
            and target["kind"] != "Dataplane"
            and not reader.lookup("dataplane_by_service", mesh, name)
        ):
            message = f"does not apply to the external service {name}: it selects proxies"
            yield Mismatch(denial, "denial-of-external-service", message)
        elif is_open and _is_for_all(denial):
            message = f"does not apply at a ZoneEgress, which lets all proxies call {names[0]}"
            yield Mismatch(denial, "denial-of-external-service", message)


def _by_labels(reader: Reader, mesh: str, denials: Sequence[Resource]) -> Iterator[Mismatch]:
    """Certificates contain the tags of a proxy, but not its labels."""

    @cache
    def missed(key: str, value: str) -> str:
        labelled = set(reader.lookup("by_label", "Dataplane", mesh, key, value))
        untagged = labelled and labelled.difference(reader.lookup("dataplane_by_tag", mesh, key, value))
        return min(untagged).name if untagged else ""

    for denial in denials:
        clients = (each.target_ref for each in denial.spec.from_ if each.default.action == "Deny")
        for key, value in (pair for ref in clients for pair in (ref.tags or {}).items()):
            if key != SERVICE_TAG and (name := missed(key, value)):
                message = f"does not deny {name}, which has {key}={value} as a label, not as a tag"
                yield Mismatch(denial, "denial-by-label", message)
                break
