"""MeshExternalService: a destination outside the mesh."""

from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import checks
from mesh.kinds.base import Kds, KeyMaterial, Kind, Model, NonEmpty, Port, SecretName, default
from mesh.kinds.checks import Errors
from mesh.kinds.common import Address, Extension, HostnameGeneratorStatus, Vip
from mesh.limits import SERVICE_NAME_CHARS_MAX
from mesh.reader import Reader
from mesh.resource import Resource

TlsVersionName = Literal["TLSAuto", "TLS10", "TLS11", "TLS12", "TLS13"]


class Match(Model, kw_only=True):
    """The port and protocol that applications in the mesh use to call the service.

    Attributes:
        type: The source of the service's hostname. Only HostnameGenerators are supported.
        port: The port that applications call. It may differ from the ports of the endpoints.
        protocol: The protocol that applications speak.
    """

    type: Literal["HostnameGenerator"] = default("HostnameGenerator")
    port: Port
    protocol: Literal["tcp", "grpc", "http", "http2"] = default("tcp")

    @property
    def section(self) -> str:
        """The value by which `sectionName` refers to this port: its number."""
        return str(self.port)

    @property
    def app_protocol(self) -> str:
        """The protocol, under the name that it has in the ports of other destinations."""
        return self.protocol


class Endpoint(Model):
    """A server of the external service.

    Attributes:
        address: The server's IP address or DNS name.
        port: The port on which the server listens.
        priority: The failover priority. An endpoint is used only if those with lower numbers cannot be reached. By
            default, 0.
    """

    address: NonEmpty
    port: Port
    priority: Annotated[int, Meta(ge=0, le=128)] | None = None


class TlsVersion(Model):
    """The range of TLS versions that the proxy offers.

    Attributes:
        min: The oldest allowed version. `TLSAuto` uses the proxy's default.
        max: The newest allowed version. `TLSAuto` uses the proxy's default.
    """

    min: TlsVersionName = default("TLSAuto")
    max: TlsVersionName = default("TLSAuto")


class SubjectAltName(Model, kw_only=True):
    """A subject alternative name (SAN) that is accepted in the server's certificate.

    Attributes:
        type: Whether the SAN must equal `value` or begin with it.
        value: A DNS name, URI or IP address, or a prefix of one.
    """

    type: Literal["Exact", "Prefix"] = default("Exact")
    value: str


class InsecureInline(Model):
    """Data that is stored in the resource itself.

    Attributes:
        value: The data, as plain text.
    """

    value: KeyMaterial


class SecretRef(Model):
    """A reference to a Secret in the same mesh.

    Attributes:
        name: The name of the Secret.
        kind: The kind of the referenced resource.
    """

    name: SecretName
    kind: Literal["Secret"] = default("Secret")


class DataSource(Model):
    """A certificate or key in PEM, from a Secret or inline.

    Use either the form of Kuma 2.14 (one of `secret`, `inline` and `inlineString`) or that of Kuma 3.0 (`type`, with
    `insecureInline` or `secretRef`).

    Attributes:
        secret: The name of a Secret in the same mesh.
        inline: The data itself, base64-encoded.
        inline_string: The data itself, as plain text.
        type: Selects `insecureInline` or `secretRef` as the source, in the form of Kuma 3.0.
    """

    secret: SecretName | None = None
    inline: KeyMaterial | None = None
    inline_string: KeyMaterial | None = None
    type: Literal["InsecureInline", "Secret"] | None = None
    insecure_inline: InsecureInline | None = None
    secret_ref: SecretRef | None = None

    @property
    def secret_name(self) -> str | None:
        """The name of the Secret, in either form; None if the data is inline."""
        return self.secret_ref.name if self.secret_ref is not None else self.secret

    @property
    def text(self) -> str | None:
        """The inline plain text, in either form; None if the data is base64-encoded or in a Secret."""
        return self.insecure_inline.value if self.insecure_inline is not None else self.inline_string


class Verification(Model):
    """The verification of the server's certificate, and the client certificate that the proxy presents.

    Attributes:
        mode: The checks to perform. `Secured` verifies the CA and the subject alternative names, and `SkipSAN` only the
            CA. `SkipCA` and `SkipAll` both verify nothing.
        server_name: The server name to send as SNI and `Host`. By default, each endpoint's DNS name; for an IP address,
            that of the first endpoint.
        subject_alt_names: The accepted names, of which the certificate must have one. By default, `serverName`, or else
            the address of this endpoint or of the first one.
        ca_cert: The CA certificates to trust, in PEM. By default, those of the proxy's host.
        client_cert: The client certificate for mutual TLS, in PEM. It requires `clientKey`.
        client_key: The private key of the client certificate, in PEM. It requires `clientCert`.
    """

    mode: Literal["SkipSAN", "SkipCA", "Secured", "SkipAll"] = default("Secured")
    server_name: str | None = None
    subject_alt_names: tuple[SubjectAltName, ...] | None = None
    ca_cert: DataSource | None = None
    client_cert: DataSource | None = None
    client_key: DataSource | None = None


class Tls(Model):
    """TLS origination: the proxy encrypts the connections to the endpoints.

    Attributes:
        enabled: Whether the proxy connects with TLS.
        allow_renegotiation: Whether the server may renegotiate the TLS session.
    """

    enabled: bool = default(False)
    version: TlsVersion | None = None
    allow_renegotiation: bool = default(False)
    verification: Verification | None = None


class MeshExternalService(Model):
    """A destination outside the mesh, which proxies reach through the zone's egress.

    With the label `raftmesh.io/direct: "true"`, all proxies connect to it directly, and so receive its client key. With
    `direct.raftmesh.io/SERVICE: "true"`, only the proxies of that service do. With `raftmesh.io/service: TAG`, it is
    the destination of the outbounds that have this `kuma.io/service` tag.
    """

    match: Match
    extension: Extension | None = None
    endpoints: tuple[Endpoint, ...] | None = None
    tls: Tls | None = None


class MeshExternalServiceStatus(Model):
    """The virtual IP address and the hostnames that the control plane has assigned to the service."""

    vip: Vip = msgspec.field(default_factory=Vip)
    addresses: tuple[Address, ...] = ()
    hostname_generators: tuple[HostnameGeneratorStatus, ...] = ()


_VERSIONS = ("TLS10", "TLS11", "TLS12", "TLS13")


def validate(resource: Resource[MeshExternalService], reader: Reader) -> Errors:
    service = resource.spec
    if len(resource.display_name) > SERVICE_NAME_CHARS_MAX:
        yield FieldError("name", f"must not be longer than {SERVICE_NAME_CHARS_MAX} characters")
    if service.tls is not None and service.tls.verification is not None:
        yield from _bytes("spec.tls.verification", service.tls.verification)
    if service.extension is not None and not service.extension.type:
        yield FieldError("spec.extension.type", "must not be empty")
    # Unlike in Kuma, proxies use the endpoints and the TLS settings even if there is an extension.
    for position, endpoint in enumerate(service.endpoints or ()):
        if not checks.is_ip(endpoint.address) and not checks.is_dns_name(endpoint.address):
            yield FieldError(
                f"spec.endpoints[{position}].address", "address has to be a valid IP or hostname"
            )
    if service.tls is not None:
        yield from _tls("spec.tls", service.tls)


def _tls(path: str, tls: Tls) -> Errors:
    if tls.version is not None:
        low, high = tls.version.min, tls.version.max
        if low in _VERSIONS and high in _VERSIONS and _VERSIONS.index(low) > _VERSIONS.index(high):
            yield FieldError(f"{path}.version.min", "min version must be lower than max")
    if tls.verification is not None:
        yield from _verification(f"{path}.verification", tls.verification)


def _verification(path: str, verification: Verification) -> Errors:
    if verification.server_name is not None and not checks.is_dns_name(verification.server_name):
        yield FieldError(f"{path}.serverName", "must be a valid DNS name")
    if verification.client_cert is not None and verification.client_key is None:
        yield FieldError(f"{path}.clientKey", "must be defined when clientCert is defined")
    if verification.client_cert is None and verification.client_key is not None:
        yield FieldError(f"{path}.clientCert", "must be defined when clientKey is defined")
    for name, source in _sources(verification):
        yield from _source(f"{path}.{name}", source)


def _sources(verification: Verification) -> Iterator[tuple[str, DataSource]]:
    """Return the field name and the value of each data source that is set."""
    sources = {
        "caCert": verification.ca_cert,
        "clientCert": verification.client_cert,
        "clientKey": verification.client_key,
    }
    return ((name, source) for name, source in sources.items() if source is not None)


def _bytes(path: str, verification: Verification) -> Errors:
    """Check that inline data is base64, because Kuma cannot decode the resource otherwise, even if it is unused."""
    for name, source in _sources(verification):
        if source.inline is not None and not (source.inline and checks.is_base64(source.inline)):
            yield FieldError(f"{path}.{name}.inline", "in body must be of type byte: base64 is required")


def _source(path: str, source: DataSource) -> Errors:
    """Check that a data source uses exactly one of the forms of Kuma 2.14 and 3.0, and that this form is complete."""
    given = [v for v in (source.secret, source.inline, source.inline_string) if v is not None]
    if source.type is None and source.insecure_inline is None and source.secret_ref is None:
        if len(given) != 1:
            yield FieldError(path, "exactly one of secret, inline and inlineString has to be set")
        return
    if given:
        yield FieldError(path, "secret, inline and inlineString cannot be combined with type")
    if source.type is None:
        yield FieldError(f"{path}.type", "must be set")
    fields = {"InsecureInline": ("insecureInline", "secretRef"), "Secret": ("secretRef", "insecureInline")}
    values = {"insecureInline": source.insecure_inline, "secretRef": source.secret_ref}
    for needed, excess in (fields[source.type],) if source.type else ():
        if values[needed] is None:
            yield FieldError(f"{path}.{needed}", f"must be set when type is {source.type}")
        if values[excess] is not None:
            yield FieldError(f"{path}.{excess}", f"must not be set when type is {source.type}")


MESH_EXTERNAL_SERVICE = Kind(
    name="MeshExternalService",
    scope="mesh",
    path="meshexternalservices",
    short="extsvc",
    spec_type=MeshExternalService,
    selectors=("subjectAltNames",),
    status_type=MeshExternalServiceStatus,
    is_destination=True,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
    validate=validate,
    warn=checks.warn_of_server_names,
    example="""
        # Applications call http://payments.extsvc.mesh.local, and the mesh adds TLS.
        name: payments
        spec:
          match: {type: HostnameGenerator, port: 80, protocol: http}
          endpoints:
          - {address: payments.example.com, port: 443}
          tls: {enabled: true}
    """,
)
