"""mTLS between proxies: transport sockets refer to secrets by name.

Clusters and listeners do not contain certificates: they refer to secrets, which are sent on the same stream. So
renewing a certificate changes one small resource of one proxy, and all clients can share a cluster.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from mesh import naming
from xds.envoy.draft import ADS, Draft, Typed, named
from xds.envoy.inputs.facts import Destination, DestinationPort, MeshFacts, Pairs

TLS = "envoy.extensions.transport_sockets.tls.v3."
SOCKET = "envoy.transport_sockets.tls"
ALPN_MESH = "kuma"
SPIRE_CLUSTER = "system_identity_sds-spire-agent"
# A SPIRE agent serves certificates under their SPIFFE IDs, and under this name the CAs of all its trust domains.
SPIRE_BUNDLE = "ALL"


@dataclass(frozen=True, slots=True)
class Security:
    """The mTLS settings of a proxy: the names of its secrets, and the identities that it trusts.

    trust_prefixes: accepted identities begin with one of them. spiffe: identities come from a MeshIdentity, so
    servers are verified by the ids that their destinations declare. permissive: whether an inbound accepts unencrypted
    requests unless a MeshTLS says otherwise; accepts_plain: whatever it says. has_mesh_ca: peers may have certificates
    of `Mesh.mtls`. names_servers: whether servers must have an identity of their destination.
    """

    identity_secret: str
    ca_secret: str
    trust_prefixes: tuple[str, ...]
    spiffe: bool = False
    permissive: bool = False
    accepts_plain: bool = False
    has_mesh_ca: bool = True
    names_servers: bool = True

    @property
    def trusts_spiffe_ids(self) -> bool:
        """Whether peers may have certificates of a MeshIdentity."""
        return self.spiffe or self.ca_secret == naming.TRUST_BUNDLE_SECRET

    def for_all_clients(self) -> Security:
        """The same settings, but every certificate of a trusted CA is accepted."""
        return replace(self, trust_prefixes=())


def mesh_security(mesh: MeshFacts, *, unified: bool) -> Security | None:
    """The mTLS settings of a proxy whose certificates the mesh's own CA issues."""
    if not mesh.ca:
        return None
    return Security(
        identity_secret=naming.identity_secret_name(mesh.name, unified=unified),
        ca_secret=naming.ca_secret_name(mesh.name, unified=unified),
        trust_prefixes=(naming.domain_prefix(mesh.name),),
        permissive=mesh.permissive,
        accepts_plain=mesh.accepts_plain,
    )


@dataclass(frozen=True, slots=True)
class UpstreamTls:
    """The TLS settings of a cluster: our secrets, the accepted identities of the server, and the server name (SNI).

    sni_by_zone: (zone, server name) where endpoints of that zone need another one.
    """

    identity_secret: str
    ca_secret: str
    sans: tuple[str, ...]
    sni: str
    sni_by_zone: Pairs = ()


def upstream_tls(
    security: Security,
    destination: Destination,
    sni: str,
    egress_ids: tuple[str, ...] = (),
    sni_by_zone: Pairs = (),
) -> UpstreamTls | None:
    """The TLS settings for a destination with a server name. None while its proxies also accept unencrypted traffic
    (mode PERMISSIVE) and do not have certificates yet.

    egress_ids: the identities of the servers for a destination outside the mesh.
    """
    if security.permissive and not destination.tls_ready:
        return None
    external = destination.kind == "MeshExternalService"
    sans = egress_ids if external else tuple(_sans(security, destination)) or security.trust_prefixes
    return UpstreamTls(security.identity_secret, security.ca_secret, sans, sni, sni_by_zone)


def _sans(security: Security, destination: Destination) -> Iterable[str]:
    kinds = ("SpiffeID", "ServiceTag") if security.trusts_spiffe_ids else ("ServiceTag",)
    for wanted in kinds if security.names_servers else ():
        for kind, value in destination.identities:
            if kind == wanted:
                yield value if kind == "SpiffeID" else naming.service_id(destination.mesh, value)


def readable_sni(destination: Destination, port: DestinationPort) -> str:
    """The server name of a port that is made from the parts of its KRI."""
    return naming.sni(destination.identifier, port.section)


def readable_snis(destination: Destination, port: DestinationPort) -> tuple[str, ...]:
    """All forms of `readable_sni` that clients send for a port.

    Kuma 2.14 uses the number of a port, though it has a name, if an outbound of the client's Dataplane does.
    """
    number = str(port.number)
    numbers = () if any(each.section == number for each in destination.ports) else (number,)
    return tuple(naming.sni(destination.identifier, section) for section in (port.section, *numbers))


def hashed_sni(destination: Destination, port: DestinationPort) -> str:
    """The server name of a port that begins with a hash."""
    return naming.hashed_sni(destination.identifier, port.number)


def service_tls(security: Security, mesh: str, service: str, sni: str, ids: tuple[str, ...]) -> UpstreamTls:
    """The TLS settings for a service known by its tag. ids: the SPIFFE IDs of its proxies."""
    return UpstreamTls(
        security.identity_secret, security.ca_secret, (*ids, naming.service_id(mesh, service)), sni
    )


def upstream_socket(tls: UpstreamTls) -> Draft:
    """The transport socket of a cluster."""
    context = _common(tls.identity_secret, tls.ca_secret, [_matcher(san) for san in tls.sans])
    context["alpn_protocols"] = [ALPN_MESH]
    return named(SOCKET, TLS + "UpstreamTlsContext", {"common_tls_context": context, "sni": tls.sni})


def _matcher(san: str) -> Draft:
    """Matches an identity, or all that begin with a prefix, which ends in a slash."""
    return {"prefix" if san.endswith("/") else "exact": san}


def member_socket(security: Security) -> Draft:
    """The transport socket of a cluster whose server may be any proxy of the mesh."""
    prefixes = [{"prefix": prefix} for prefix in security.trust_prefixes]
    context = _common(security.identity_secret, security.ca_secret, prefixes)
    context["alpn_protocols"] = [ALPN_MESH]
    return named(SOCKET, TLS + "UpstreamTlsContext", {"common_tls_context": context})


def downstream_socket(security: Security) -> Draft:
    """The transport socket of an inbound filter chain, which only accepts proxies of the mesh."""
    context = _common(
        security.identity_secret,
        security.ca_secret,
        [{"prefix": prefix} for prefix in security.trust_prefixes],
    )
    fields = {"common_tls_context": context, "require_client_certificate": {"value": True}}
    return named(SOCKET, TLS + "DownstreamTlsContext", fields)


def server_socket(certificates: tuple[str, ...], alpn: tuple[str, ...] = ("h2", "http/1.1")) -> Draft:
    """The transport socket of a gateway: it presents certificates, and clients need none. alpn: the protocols that it
    offers."""
    context: Draft = {
        "tls_certificate_sds_secret_configs": [sds(name) for name in certificates],
        "alpn_protocols": list(alpn),
        "tls_params": {"tls_minimum_protocol_version": "TLSv1_2"},
    }
    fields = {"common_tls_context": context, "require_client_certificate": {"value": False}}
    return named(SOCKET, TLS + "DownstreamTlsContext", fields)


def file_socket(certificate: str, key: str) -> Draft:
    """The transport socket of a listener without client authentication. The certificate is read from files."""
    pair = {"certificate_chain": {"filename": certificate}, "private_key": {"filename": key}}
    context = {"tls_certificates": [pair]}
    fields = {"common_tls_context": context, "require_client_certificate": {"value": False}}
    return named(SOCKET, TLS + "DownstreamTlsContext", fields)


def _common(identity: str, ca: str, matchers: list[Draft]) -> Draft:
    sans = [{"san_type": "URI", "matcher": matcher} for matcher in matchers]
    return {
        "tls_certificate_sds_secret_configs": [sds(identity)],
        "combined_validation_context": {
            "default_validation_context": {"match_typed_subject_alt_names": sans} if sans else {},
            "validation_context_sds_secret_config": sds(ca),
        },
    }


def sds(name: str) -> Draft:
    """The reference to a secret. Keys reach Envoy in no other way, so no patch, dump or statistic can contain them."""
    if name != SPIRE_BUNDLE and not name.startswith("spiffe://"):
        return {"name": name, "sds_config": ADS}
    agent = {"envoy_grpc": {"cluster_name": SPIRE_CLUSTER}}
    source = {"api_type": "GRPC", "transport_api_version": "V3", "grpc_services": [agent]}
    return {"name": name, "sds_config": {"api_config_source": source, "resource_api_version": "V3"}}


def common_context(socket: Draft) -> Draft:
    """The CommonTlsContext inside a transport socket, to be edited."""
    typed: Typed = socket["typed_config"]
    context: Draft = typed["common_tls_context"]
    return context
