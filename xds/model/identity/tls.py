"""The mTLS settings of proxies: the names of their secrets, accepted identities, and server names (SNI)."""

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

    Attributes:
        trust_prefixes: The prefixes of the accepted identities.
        spiffe: Whether identities come from a MeshIdentity, so that servers are verified by the IDs that their
            destinations declare.
        permissive: Whether an inbound accepts plaintext unless a MeshTLS says otherwise.
        accepts_plain: Whether an inbound accepts plaintext regardless of any MeshTLS.
        has_mesh_ca: Whether peers may have certificates from `Mesh.mtls`.
        names_servers: Whether servers must present one of their destination's identities.
        offers_h2: Whether to offer h2 by ALPN, which proxyless gRPC peers require.
        revoked: The clients that servers reject.
        resumes_sessions: Whether a connection may resume an earlier TLS session.
        prompt_hello: Whether a connection to a TCP port is only completed by its ClientHello.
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
    prompt_hello: bool = False

    @property
    def trusts_spiffe_ids(self) -> bool:
        """Whether peers may have certificates of a MeshIdentity."""
        return self.spiffe or self.ca_secret == naming.TRUST_BUNDLE_SECRET

    def for_all_clients(self) -> Security:
        """The same settings, but every certificate of a trusted CA is accepted."""
        return replace(self, trust_prefixes=())

    def as_client(self, sans: tuple[str, ...], sni: str, sni_by_zone: Pairs = ()) -> UpstreamTls:
        """Return the TLS settings of a cluster whose servers must present one of these identities."""
        return UpstreamTls(
            self.identity_secret,
            self.ca_secret,
            sans,
            sni,
            sni_by_zone,
            self.offers_h2,
            self.resumes_sessions,
            self.prompt_hello,
        )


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

    Attributes:
        sni_by_zone: (zone, server name) for the zones whose endpoints need another name.
        offers_h2, resumes_sessions, prompt_hello: See Security.
    """

    identity_secret: str
    ca_secret: str
    sans: tuple[str, ...]
    sni: str
    sni_by_zone: Pairs = ()
    offers_h2: bool = False
    resumes_sessions: bool = True
    prompt_hello: bool = False


def upstream_tls(
    security: Security,
    destination: Destination,
    sni: str,
    egress_ids: tuple[str, ...] = (),
    sni_by_zone: Pairs = (),
) -> UpstreamTls | None:
    """Return the TLS settings of a destination's cluster.

    The result is None in PERMISSIVE mode while the destination's proxies do not all have certificates yet.

    Args:
        egress_ids: The server identities to expect for a destination outside the mesh.
    """
    if security.permissive and not destination.tls_ready:
        return None
    if destination.kind == "MeshExternalService":
        sans = egress_ids or (NO_SERVER,)
    else:
        sans = server_ids(security, destination.mesh, destination.identities)
    return security.as_client(sans, sni, sni_by_zone)


def server_ids(security: Security, mesh: str, identities: Pairs) -> tuple[str, ...]:
    """Return the accepted URI SANs of a server; empty while servers may change their IDs unannounced.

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
    """Return a destination port's server name in the readable format, which is built from its KRI."""
    return naming.sni(destination.sni_identifier, port.section)


def readable_snis(destination: Destination, port: DestinationPort) -> tuple[str, ...]:
    """Return all forms of `readable_sni` that clients send for a port.

    Kuma 2.14 uses the number of a port, though it has a name, if an outbound of the client's Dataplane does.
    """
    number = str(port.number)
    numbers = () if any(other_port.section == number for other_port in destination.ports) else (number,)
    return tuple(naming.sni(destination.sni_identifier, section) for section in (port.section, *numbers))


def hashed_sni(destination: Destination, port: DestinationPort) -> str:
    """Return a destination port's server name in the hashed format (see server_names.py)."""
    return naming.hashed_sni(destination.identifier, port.number)
