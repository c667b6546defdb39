"""MeshExternalService: generate the clusters, endpoints and secrets for destinations outside the mesh.

Unless a sidecar may connect directly, it connects to its zone's egress with the service's SNI. The egress authenticates
the client and connects to the external service, with TLS if required.
"""

from __future__ import annotations

import base64
import binascii
import ipaddress
import logging
from collections.abc import Iterable, Iterator
from typing import Any

from mesh.kinds.base import required
from mesh.kinds.services.meshexternalservice import (
    MESH_EXTERNAL_SERVICE,
    DataSource,
    SubjectAltName,
    Tls,
    Verification,
)
from mesh.naming import service_id
from mesh.resource import ORIGIN, ZONE_TAG
from xds.encode import LB_METADATA, SOCKET_METADATA, encode, endpoint_rest, socket_endpoint_frame
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, Fields, named_extension, serialized, socket_address, wrap_value
from xds.envoy.messages import cluster, transparency
from xds.envoy.messages.secrets import certificate_secret
from xds.envoy.messages.sockets import SOCKET, TLS, sds, version_range
from xds.envoy.policies import hooks
from xds.model.external_service import External
from xds.model.identity.spiffe import spiffe_ids_of
from xds.model.inputs.dataplanes import dataplane_facts
from xds.model.inputs.endpoints import Endpoint
from xds.model.inputs.facts import Pairs, destination, is_http, mesh_facts
from xds.model.inputs.other_zones import ingress_endpoints, open_egresses, unreachable_egresses, zone_egresses
from xds.model.inputs.secret_material import secret_value, without_private_keys
from xds.types import CLUSTER, Encoded

log = logging.getLogger(__name__)

SYSTEM_CAS = "/etc/ssl/certs/ca-certificates.crt"


# --- the egress of a zone ------------------------------------------------------------------------


@derivation
def egresses(ctx: Context, mesh: str, zone: str) -> tuple[tuple[str, str, int], ...]:
    """(Dataplane, address, port) of each ready egress of a mesh in a zone."""
    addresses = []
    for key in ctx.lookup("by_label", "Dataplane", mesh, "kuma.io/listener-zoneegress", "enabled"):
        facts = dataplane_facts(ctx, mesh, key.name)
        if facts is None or zone not in ("", facts.zone):
            continue
        for listener in facts.listeners:
            if listener.kind == "ZoneEgress" and listener.ready:
                addresses.append((key.name, listener.address, listener.port))
    return tuple(addresses)


@derivation
def egress_ids(ctx: Context, mesh: str, zone: str) -> tuple[str, ...]:
    """Return the SPIFFE IDs that the egresses of a mesh in a zone may present, of a MeshIdentity or of `Mesh.mtls`."""
    names = dict.fromkeys(name for name, _, _ in egresses(ctx, mesh, zone))
    ids = [spiffe_id for name in names for spiffe_id in spiffe_ids_of(ctx, mesh, name, zone)]
    settings = mesh_facts(ctx, mesh)
    for facts in (dataplane_facts(ctx, mesh, name) for name in names if settings and settings.ca):
        ids += [service_id(mesh, service) for service in facts.services] if facts else []
    return tuple(dict.fromkeys(ids))


@derivation
def has_namesake(ctx: Context, mesh: str, name: str) -> bool:
    """Return whether a zone's own MeshExternalService has the same display name as another, such as one from Global.

    Their hashed SNIs may collide, so the ZoneEgress and its clients use the readable SNI for the zone's service.
    """
    facts = destination(ctx, "MeshExternalService", mesh, name)
    if facts is None or dict(facts.labels).get(ORIGIN) == "global":
        return False
    return len(ctx.lookup("by_display_name", facts.kind, mesh, facts.display_name)) > 1


@derivation
def external_endpoints(
    ctx: Context, mesh: str, name: str, zone: str, from_outside: bool
) -> tuple[Endpoint, ...]:
    """Return the endpoints at which a sidecar reaches an external service: the egresses of its zone.

    The mesh's egress Dataplanes take precedence over ZoneEgresses. Without either, traffic goes to the ingresses of the
    zone to which the service is assigned.

    Args:
        from_outside: Whether the calls come from other zones, whose clients accept only a ZoneEgress's identity.
    """
    facts = destination(ctx, "MeshExternalService", mesh, name)
    if facts is None:
        return ()
    rest = endpoint_rest(facts.labels, ())
    place = dict(facts.labels).get(ZONE_TAG, "")
    own = () if from_outside else egresses(ctx, mesh, zone)
    exits = open_egresses(ctx, "Dataplane", mesh, own) or zone_egresses(ctx, zone)
    if not exits and facts.zone not in ("", zone):
        return ingress_endpoints(ctx, mesh, facts.zone)
    unreachable = unreachable_egresses(ctx, mesh, zone)
    return tuple(
        Endpoint(place, socket_endpoint_frame(*at, rest), facts.labels, *at, at in unreachable)
        for at in exits
    )


# --- clusters and secrets ------------------------------------------------------------------------


@derivation
def external_cluster(ctx: Context, external: External) -> Encoded | None:
    """Return the cluster that connects to a MeshExternalService; None if the service is missing or unusable."""
    resource = MESH_EXTERNAL_SERVICE.get(ctx, external.mesh, external.service)
    facts = destination(ctx, "MeshExternalService", external.mesh, external.service)
    if resource is None or facts is None:
        return None
    verification = resource.spec.tls.verification if resource.spec.tls is not None else None
    if (missing := _missing_secret(ctx, external.mesh, verification)) is not None:
        log.warning(
            "MeshExternalService %s in mesh %s is not sent to proxies: its Secret %s does not exist or is empty",
            external.service,
            external.mesh,
            missing,
        )
        return None
    ca = verification.ca_cert if verification is not None else None
    if ca is not None and not any(pem.strip() for pem in certificates(ctx, external.mesh, ca).values()):
        log.warning(
            "MeshExternalService %s in mesh %s is not sent to proxies: its caCert contains no certificate",
            external.service,
            external.mesh,
        )
        return None
    endpoints = resource.spec.endpoints or ()
    # Validation refuses these, but an earlier release or a Kuma Global may have stored one.
    if any("/" in endpoint.address for endpoint in endpoints):
        log.warning(
            "MeshExternalService %s in mesh %s is not sent to proxies: an endpoint is a Unix socket",
            external.service,
            external.mesh,
        )
        return None
    static = all(_is_address(endpoint.address) for endpoint in endpoints)
    draft = cluster.base(external.name, "STATIC" if static else "STRICT_DNS")
    if not static and not external.ipv6:
        draft["dns_lookup_family"] = "V4_ONLY"
    draft["load_assignment"] = {
        "cluster_name": external.name,
        "endpoints": list(_priorities(endpoints, facts.labels)),
    }
    if is_http(external.protocol):
        cluster.set_http_version(draft, http2=external.protocol != "http")
    if resource.spec.tls is not None and resource.spec.tls.enabled:
        first = endpoints[0].address if endpoints else ""
        draft["transport_socket"] = _socket(ctx, external, resource.spec.tls, first)
    hooks.CLUSTER.apply(draft, external)
    transparency.complete_cluster(draft, caps_rto=external.caps_rto)
    if is_http(external.protocol):
        transparency.complete_server_pool(draft, transparency.TO_OUTSIDE)
    return encode(CLUSTER, external.name, serialized(cluster.CLUSTER, draft))


def client_secret_name(mesh: str, service: str) -> str:
    """Return the name of the secret with the client certificate and key for an external service."""
    return f"external_cert:secret:{mesh}:{service}"


@derivation
def presents_certificate(ctx: Context, mesh: str, service: str) -> bool:
    """Return whether the connections to an external service have a client certificate."""
    resource = MESH_EXTERNAL_SERVICE.get(ctx, mesh, service)
    tls = resource.spec.tls if resource is not None else None
    return tls is not None and bool(tls.enabled) and _has_client_key(tls.verification)


@derivation
def client_secret(ctx: Context, mesh: str, service: str) -> Encoded | None:
    """Return the client certificate and key for an external service; None if it has none, or a Secret is missing."""
    resource = MESH_EXTERNAL_SERVICE.get(ctx, mesh, service)
    if resource is None or not presents_certificate(ctx, mesh, service):
        return None
    verification = required(required(resource.spec.tls).verification)
    if _missing_secret(ctx, mesh, verification) is not None:
        return None
    chain, key = (
        _content(ctx, mesh, required(verification.client_cert)),
        _content(ctx, mesh, required(verification.client_key)),
    )
    return certificate_secret(client_secret_name(mesh, service), without_private_keys(chain), key)


def _has_client_key(verification: Verification | None) -> bool:
    return verification is not None and None not in (verification.client_cert, verification.client_key)


def _missing_secret(ctx: Context, mesh: str, verification: Verification | None) -> str | None:
    """Return the name of the first missing or empty Secret in a service's TLS settings, which Envoy would reject."""
    if verification is None:
        return None
    sources = (verification.ca_cert, verification.client_cert, verification.client_key)
    names = (found.secret_name for found in sources if found is not None)
    return next((name for name in names if name and not secret_value(ctx, mesh, name)), None)


def _is_address(address: str) -> bool:
    try:
        ipaddress.ip_address(address)
    except ValueError:
        return False
    return True


def _priorities(endpoints: Any, labels: Pairs) -> Iterator[Draft]:
    by_priority: dict[int, list[Draft]] = {}
    for endpoint in endpoints:
        draft: Draft = {
            "endpoint": {"address": socket_address(endpoint.address, endpoint.port)},
            "load_balancing_weight": wrap_value(1),
        }
        if labels:
            tags = Fields(dict(labels))
            draft["metadata"] = {"filter_metadata": {LB_METADATA: tags, SOCKET_METADATA: tags}}
        by_priority.setdefault(endpoint.priority or 0, []).append(draft)
    for priority in sorted(by_priority):
        # Envoy counts priorities from zero, but Kuma starts at one here.
        yield {
            "lb_endpoints": by_priority[priority],
            "locality": {"sub_zone": f"priority-{priority}"},
            "priority": priority + 1,
        }


# --- TLS origination -----------------------------------------------------------------------------


def _socket(ctx: Context, external: External, tls: Tls, first_address: str) -> Draft:
    context: Draft = {}
    if tls.version is not None:
        context["tls_params"] = version_range(tls.version.min, tls.version.max)
    if external.protocol in ("http2", "grpc"):
        context["alpn_protocols"] = ["h2"]
    server_name = (tls.verification.server_name if tls.verification else None) or first_address
    _verification(ctx, context, external, tls.verification, server_name)
    fields: Draft = {"common_tls_context": context}
    if not _is_address(server_name):
        fields["sni"] = server_name
    if tls.allow_renegotiation:
        fields["allow_renegotiation"] = True
    return named_extension(SOCKET, TLS + "UpstreamTlsContext", fields)


def _verification(
    ctx: Context, context: Draft, external: External, verification: Verification | None, server_name: str
) -> None:
    if _has_client_key(verification):
        context["tls_certificate_sds_secret_configs"] = [
            sds(client_secret_name(external.mesh, external.service))
        ]
    mode = verification.mode if verification is not None else "Secured"
    if mode in ("SkipAll", "SkipCA"):
        return  # without a CA names prove nothing, and Envoy refuses to verify them
    ca = verification.ca_cert if verification is not None else None
    system = {"filename": external.system_ca or SYSTEM_CAS}
    trusted = system if ca is None else certificates(ctx, external.mesh, ca)
    context["validation_context"] = {"trusted_ca": trusted}
    if mode != "SkipSAN":
        names = (verification.subject_alt_names if verification is not None else None) or ()
        context["validation_context"]["match_typed_subject_alt_names"] = _names(names, server_name)


def _names(names: Iterable[SubjectAltName], server_name: str) -> list[Draft]:
    """Return the SAN matchers for an external server: the configured names, or else the requested server name."""
    matchers = [{("prefix" if san.type == "Prefix" else "exact"): san.value} for san in names]
    matchers = matchers or [{"exact": server_name}]
    kinds = ("DNS", "IP_ADDRESS") if not names else ("DNS", "URI", "IP_ADDRESS")
    return [{"san_type": kind, "matcher": matcher} for matcher in matchers for kind in kinds]


def certificates(ctx: Context, mesh: str, data: DataSource) -> Draft:
    """Return an Envoy DataSource with public data: a private key next to the certificates is removed."""
    pem = without_private_keys(_content(ctx, mesh, data))
    return {"inline_bytes": pem} if data.secret_name or data.text is None else {"inline_string": pem.decode()}


def _content(ctx: Context, mesh: str, data: DataSource) -> bytes:
    """The bytes to which a data source refers."""
    if data.secret_name:
        return secret_value(ctx, mesh, data.secret_name)
    return _base64(data.inline or "") if data.text is None else data.text.encode()


def _base64(text: str) -> bytes:
    try:
        return base64.b64decode(text)
    except binascii.Error:
        return b""
