"""The mTLS settings of proxies: the names of their secrets, accepted identities, and server names (SNI)."""

from __future__ import annotations

from dataclasses import dataclass, replace

from mesh import naming
from mesh.kinds.security.revoked_instances import RevokedInstance
from xds.model.inputs.facts import Destination, DestinationPort, MeshFacts, Pairs

# A SPIRE agent serves certificates under their SPIFFE IDs, and under this name the CAs of all its trust domains.
SPIRE_BUNDLE = "ALL"
NO_SERVER = "urn:raftmesh:no-server"
"""The expected identity of a destination without proxies. No certificate has it, whereas an empty list accepts all."""


@dataclass(frozen=True, slots=True)
class Security:
    """The mTLS settings of a proxy: the names of its secrets, and the identities that it trusts.

    trust_prefixes: accepted identities begin with one of them. spiffe: identities come from a MeshIdentity, so
    servers are verified by the ids that their destinations declare. permissive: whether an inbound accepts unencrypted
    requests unless a MeshTLS says otherwise; accepts_plain: whatever it says. has_mesh_ca: peers may have certificates
    of `Mesh.mtls`. names_servers: whether servers must have an identity of their destination. offers_h2: peers may be
    proxyless, and gRPC needs the protocol h2 in the handshake (ALPN). revoked: the clients that servers refuse.
    resumes_sessions: whether a connection may resume an earlier TLS session (ADR 260).
    """

    identity_secret: str
    ca_secret: str
    trust_prefixes: tuple[str, ...]
    spiffe: bool = False
    permissive: bool = False
    accepts_plain: bool = False
    has_mesh_ca: bool = True
    names_servers: bool = True
    offers_h2: bool = False
    revoked: tuple[RevokedInstance, ...] = ()
    resumes_sessions: bool = True

    @property
    def trusts_spiffe_ids(self) -> bool:
        """Whether peers may have certificates of a MeshIdentity."""
        return self.spiffe or self.ca_secret == naming.TRUST_BUNDLE_SECRET

    def for_all_clients(self) -> Security:
        """The same settings, but every certificate of a trusted CA is accepted."""
        return replace(self, trust_prefixes=())


def mesh_security(mesh: MeshFacts, *, unified: bool) -> Security | None:
    """Return the mTLS settings of a proxy whose certificates the mesh's own CA issues."""
    if not mesh.ca:
        return None
    return Security(
        identity_secret=naming.identity_secret_name(mesh.name, unified=unified),
        ca_secret=naming.ca_secret_name(mesh.name, unified=unified),
        trust_prefixes=(naming.domain_prefix(mesh.name),),
        permissive=mesh.permissive,
        accepts_plain=mesh.accepts_plain,
        offers_h2=mesh.proxyless,
    )


@dataclass(frozen=True, slots=True)
class UpstreamTls:
    """The TLS settings of a cluster: our secrets, the accepted identities of the server, and the server name (SNI).

    sni_by_zone: (zone, server name) where endpoints of that zone need another one.
    offers_h2, resumes_sessions: see Security.
    """

    identity_secret: str
    ca_secret: str
    sans: tuple[str, ...]
    sni: str
    sni_by_zone: Pairs = ()
    offers_h2: bool = False
    resumes_sessions: bool = True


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
    if destination.kind == "MeshExternalService":
        sans = egress_ids or (NO_SERVER,)
    else:
        sans = server_ids(security, destination.mesh, destination.identities)
    return UpstreamTls(
        security.identity_secret,
        security.ca_secret,
        sans,
        sni,
        sni_by_zone,
        security.offers_h2,
        security.resumes_sessions,
    )


def server_ids(security: Security, mesh: str, identities: Pairs) -> tuple[str, ...]:
    """Return the URIs of which a server must have one; none while servers may change their IDs unannounced (ADR 38).

    Args:
        identities: The type and value of each identity of the destination, as a MeshService lists them.
    """
    if not security.names_servers:
        return ()
    kinds = ("SpiffeID", "ServiceTag") if security.trusts_spiffe_ids else ("ServiceTag",)
    ids = []
    for wanted in kinds:
        for kind, value in identities:
            if kind == wanted:
                ids.append(value if kind == "SpiffeID" else naming.service_id(mesh, value))
    # Envoy can get the first endpoint of a service before the cluster that has its identity.
    return tuple(ids) or (NO_SERVER,)


def readable_sni(destination: Destination, port: DestinationPort) -> str:
    """Return the server name of a port that is made from the parts of its KRI."""
    return naming.sni(destination.sni_identifier, port.section)


def readable_snis(destination: Destination, port: DestinationPort) -> tuple[str, ...]:
    """Return all forms of `readable_sni` that clients send for a port.

    Kuma 2.14 uses the number of a port, though it has a name, if an outbound of the client's Dataplane does.
    """
    number = str(port.number)
    numbers = () if any(each.section == number for each in destination.ports) else (number,)
    return tuple(naming.sni(destination.sni_identifier, section) for section in (port.section, *numbers))


def hashed_sni(destination: Destination, port: DestinationPort) -> str:
    """Return the server name of a port that begins with a hash."""
    return naming.hashed_sni(destination.identifier, port.number)


def service_tls(security: Security, mesh: str, service: str, sni: str, ids: tuple[str, ...]) -> UpstreamTls:
    """Return the TLS settings for a service known by its tag. ids: the SPIFFE IDs of its proxies."""
    return UpstreamTls(
        security.identity_secret,
        security.ca_secret,
        (*ids, naming.service_id(mesh, service)),
        sni,
        (),
        security.offers_h2,
        security.resumes_sessions,
    )
