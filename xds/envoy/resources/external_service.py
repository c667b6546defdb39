"""MeshExternalService: generate the clusters, endpoints and secrets for destinations outside the mesh.

Unless a sidecar may connect directly, it connects to its zone's egress with the service's SNI. The egress authenticates
the client and connects to the external service, with TLS if required.
"""

import logging
from collections.abc import Iterable, Sequence

from mesh.kinds.base import required
from mesh.kinds.services.meshexternalservice import (
    MESH_EXTERNAL_SERVICE,
    DataSource,
    SubjectAltName,
    Tls,
    Verification,
)
from mesh.kinds.services.meshexternalservice import Endpoint as ExternalEndpoint
from mesh.naming import service_id
from mesh.proxies.host_addresses import is_ip
from mesh.resource import ORIGIN, ZONE_TAG
from xds.encode import LB_METADATA, SOCKET_METADATA, endpoint_rest, socket_endpoint_frame
from xds.engine import Context, derivation
from xds.envoy.draft import (
    Draft,
    Fields,
    encode_draft,
    named_extension,
    socket_address,
    wrap_value,
)
from xds.envoy.messages import cluster, outside, transparency
from xds.envoy.messages.secrets import certificate_secret
from xds.envoy.messages.sockets import SOCKET, TLS, offer_tls_1_3, sds, version_range
from xds.envoy.policies import hooks
from xds.envoy.policies.circuitbreaker import configures_outliers
from xds.model.external_service import External
from xds.model.identity.spiffe import spiffe_ids_of
from xds.model.inputs.dataplanes import dataplane_facts
from xds.model.inputs.endpoints import Endpoint
from xds.model.inputs.facts import Pairs, destination, is_http, mesh_facts
from xds.model.inputs.other_zones import (
    egresses,
    ingress_endpoints,
    open_egresses,
    unreachable_egresses,
    zone_egresses,
)
from xds.model.inputs.secret_material import from_base64, secret_value, without_private_keys
from xds.types import CLUSTER, Encoded

log = logging.getLogger(__name__)

SYSTEM_CAS = "/etc/ssl/certs/ca-certificates.crt"
# Each attempt may take the whole connection timeout.
CONNECTION_ATTEMPTS_MAX = 7
_SERVER_NAME_TAG = "raftmesh.io/server-name"
_HEADER_MUTATION = "envoy.extensions.filters.http.header_mutation.v3.HeaderMutation"


# --- the egress of a zone ------------------------------------------------------------------------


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
    exits = open_egresses(ctx, "Dataplane", mesh, () if from_outside else egresses(ctx, mesh, zone))
    settings = mesh_facts(ctx, mesh)
    # Without `Mesh.mtls`, a ZoneEgress has no certificate for this mesh.
    if not exits and settings is not None and settings.ca:
        exits = zone_egresses(ctx, zone)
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
    tls = resource.spec.tls if resource.spec.tls is not None and resource.spec.tls.enabled else None
    has_names = not all(is_ip(endpoint.address) for endpoint in endpoints)
    draft = cluster.base(external.name, "STATIC")
    if is_http(external.protocol):
        cluster.set_http_version(draft, http2=external.protocol != "http")
    # A final dot only turns off the search domains. Neither an SNI nor a certificate has one.
    server_names = [_server_name(endpoint, endpoints[0], tls).removesuffix(".") for endpoint in endpoints]
    if tls is not None:
        draft["transport_socket"] = _socket(ctx, external, tls, server_names[:1])
    hooks.CLUSTER.apply(draft, external)
    localities = _localities(draft, zip(endpoints, server_names, strict=True), facts.labels, external)
    draft["load_assignment"] = {"cluster_name": external.name, "endpoints": localities}
    has_choice = len(endpoints) > 1
    if has_names:
        has_choice |= outside.resolve_names(draft, ipv6=external.ipv6)
    if has_choice and "health_checks" not in draft and not configures_outliers(external.configs):
        outside.eject_unreachable(draft, is_http=is_http(external.protocol))
    if has_choice:
        outside.keep_priorities(draft)
    transparency.complete_cluster(draft, caps_rto=external.caps_rto)
    if is_http(external.protocol):
        transparency.complete_server_pool(draft, transparency.TO_OUTSIDE)
        transparency.detect_dead_outside_servers(draft)
    if tls is not None:
        _complete_tls(ctx, draft, external, tls, server_names)
    return encode_draft(CLUSTER, draft)


@derivation
def connection_attempts(ctx: Context, mesh: str, service: str) -> int:
    """Return how many connection attempts an egress needs to try each endpoint of a service in both IP families."""
    resource = MESH_EXTERNAL_SERVICE.get(ctx, mesh, service)
    endpoints = (resource.spec.endpoints if resource is not None else None) or ()
    if len(endpoints) > 1:
        return min(2 * len(endpoints) + 1, CONNECTION_ATTEMPTS_MAX)
    return 2 if endpoints and not is_ip(endpoints[0].address) else 1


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


def _server_name(endpoint: ExternalEndpoint, first: ExternalEndpoint, tls: Tls | None) -> str:
    """Return the name or IP address by which a client would call an endpoint."""
    if tls is None:
        return endpoint.address
    if tls.verification is not None and tls.verification.server_name:
        return tls.verification.server_name
    # A standby that is listed by its address serves the name of the first endpoint.
    return first.address if is_ip(endpoint.address) and not is_ip(first.address) else endpoint.address


def _localities(
    draft: Draft, servers: Iterable[tuple[ExternalEndpoint, str]], labels: Pairs, external: External
) -> list[Draft]:
    """Return the endpoints of a cluster that has its policies, grouped by priority.

    Args:
        servers: Each endpoint with its server name.
    """
    default_port = 443 if "transport_socket" in draft else 80
    by_priority: dict[int, list[Draft]] = {}
    for endpoint, server_name in servers:
        host = f"[{server_name}]" if ":" in server_name else server_name
        authority = host if endpoint.port == default_port else f"{host}:{endpoint.port}"
        target: Draft = {"address": socket_address(endpoint.address, endpoint.port)}
        # Without a name of the server, requests keep the `Host` that the application has chosen.
        if is_http(external.protocol) and not is_ip(server_name):
            target["hostname"] = authority
        if _checks_without_host(draft):
            target["health_check_config"] = {"hostname": authority}
        tags = dict(labels) | {_SERVER_NAME_TAG: server_name}
        metadata = {LB_METADATA: Fields(dict(labels)), SOCKET_METADATA: Fields(tags)}
        by_priority.setdefault(endpoint.priority or 0, []).append(
            {
                "endpoint": target,
                "load_balancing_weight": wrap_value(1),
                "metadata": {"filter_metadata": metadata},
            }
        )
    # Envoy counts priorities from zero, but Kuma starts at one here.
    return [
        {"lb_endpoints": members, "locality": {"sub_zone": f"priority-{priority}"}, "priority": priority + 1}
        for priority, members in sorted(by_priority.items())
    ]


def _checks_without_host(draft: Draft) -> bool:
    """Return whether a cluster's health checks would send the cluster's name as their `Host`."""
    fields = {"http_health_check": "host", "grpc_health_check": "authority"}
    checks = draft.get("health_checks", ())
    return any(kind in check and host not in check[kind] for check in checks for kind, host in fields.items())


# --- TLS origination -----------------------------------------------------------------------------


def _complete_tls(
    ctx: Context, draft: Draft, external: External, tls: Tls, server_names: Sequence[str]
) -> None:
    """Give each endpoint its own SNI, and remove the headers that describe the application's plain-text request."""
    for name in sorted(set(server_names) - set(server_names[:1])):
        # Its certificate may also be that of the first endpoint.
        socket = _socket(ctx, external, tls, [name, server_names[0]])
        offer_tls_1_3(socket)
        match = {"name": name, "match": Fields({_SERVER_NAME_TAG: name}), "transport_socket": socket}
        draft.setdefault("transport_socket_matches", []).append(match)
    if is_http(external.protocol):
        # Envoy has set it to `http`, which a server that enforces HTTPS answers with a redirect.
        mutations = {"mutations": {"request_mutations": [{"remove": "x-forwarded-proto"}]}}
        removal = named_extension("envoy.filters.http.header_mutation", _HEADER_MUTATION, mutations)
        cluster.set_upstream_filter(draft, removal)


def _socket(ctx: Context, external: External, tls: Tls, server_names: Sequence[str]) -> Draft:
    """Return a transport socket that asks for the first of these names, and accepts a certificate for any."""
    context: Draft = {}
    if tls.version is not None:
        context["tls_params"] = version_range(tls.version.min, tls.version.max)
    if external.protocol in ("http2", "grpc"):
        context["alpn_protocols"] = ["h2"]
    server_names = server_names or [(tls.verification and tls.verification.server_name) or ""]
    _verification(ctx, context, external, tls.verification, server_names)
    fields: Draft = {"common_tls_context": context}
    if not is_ip(server_names[0]):
        fields["sni"] = server_names[0]
    if tls.allow_renegotiation:
        fields["allow_renegotiation"] = True
    return named_extension(SOCKET, TLS + "UpstreamTlsContext", fields)


def _verification(
    ctx: Context,
    context: Draft,
    external: External,
    verification: Verification | None,
    server_names: Sequence[str],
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
        context["validation_context"]["match_typed_subject_alt_names"] = _names(names, server_names)


def _names(names: Iterable[SubjectAltName], server_names: Sequence[str]) -> list[Draft]:
    """Return the SAN matchers for an external server: the configured names, or else the server names."""
    matchers = [{("prefix" if san.type == "Prefix" else "exact"): san.value} for san in names]
    matchers = matchers or [{"exact": name} for name in server_names]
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
    return from_base64(data.inline or "") if data.text is None else data.text.encode()
