"""MeshExternalService: a destination outside the mesh."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import checks
from mesh.kinds.base import Kds, KeyMaterial, Kind, Model, Port, SecretName, default
from mesh.kinds.checks import Errors
from mesh.kinds.common import Address, Extension, HostnameGeneratorStatus, Vip
from mesh.limits import SERVICE_NAME_CHARS_MAX
from mesh.reader import Reader
from mesh.resource import Resource

TlsVersionName = Literal["TLSAuto", "TLS10", "TLS11", "TLS12", "TLS13"]


class Match(Model, kw_only=True):
    """The port and protocol under which the mesh reaches the service.

    type: how it gets its host name. port, protocol: what callers use.
    """

    type: Literal["HostnameGenerator"] = default("HostnameGenerator")
    port: Port
    protocol: Literal["tcp", "grpc", "http", "http2"] = default("tcp")


class Endpoint(Model):
    """One address of the service: an IP or a DNS name. Lower priorities are used first.

    address, port: where it listens. priority: lower numbers are used first.
    """

    address: Annotated[str, Meta(min_length=1)]
    port: Port
    priority: Annotated[int, Meta(ge=0, le=128)] | None = None


class TlsVersion(Model):
    """min: the oldest version of TLS. max: the newest."""

    min: TlsVersionName = default("TLSAuto")
    max: TlsVersionName = default("TLSAuto")


class SubjectAltName(Model, kw_only=True):
    """A name that the certificate must have. type: how it is compared. value: the name."""

    type: Literal["Exact", "Prefix"] = default("Exact")
    value: str


class InsecureInline(Model):
    """value: the data as text."""

    value: KeyMaterial


class SecretRef(Model):
    """name, kind: of the Secret."""

    name: SecretName
    kind: Literal["Secret"] = default("Secret")


class DataSource(Model):
    """The source of data: a Secret of the mesh, base64 or text.

    `type`, `insecureInline` and `secretRef` are the form of Kuma 3.0, the others that of 2.14.

    secret: its name. inline: the data in base64. inlineString: the data as text. type: the field that applies, in
    the form of Kuma 3.0.
    """

    secret: SecretName | None = None
    inline: KeyMaterial | None = None
    inline_string: KeyMaterial | None = None
    type: Literal["InsecureInline", "Secret"] | None = None
    insecure_inline: InsecureInline | None = None
    secret_ref: SecretRef | None = None

    @property
    def secret_name(self) -> str | None:
        return self.secret_ref.name if self.secret_ref is not None else self.secret

    @property
    def text(self) -> str | None:
        return self.insecure_inline.value if self.insecure_inline is not None else self.inline_string


class Verification(Model):
    """How the server's certificate is verified, and the client certificate that the proxy presents.

    mode: which checks are skipped; `Secured` for none. serverName: sent as SNI.
    """

    mode: Literal["SkipSAN", "SkipCA", "Secured", "SkipAll"] = default("Secured")
    server_name: str | None = None
    subject_alt_names: tuple[SubjectAltName, ...] | None = None
    ca_cert: DataSource | None = None
    client_cert: DataSource | None = None
    client_key: DataSource | None = None


class Tls(Model):
    """TLS that the proxy originates.

    enabled: whether it does. allowRenegotiation: if the server asks for it.
    """

    enabled: bool = default(False)
    version: TlsVersion | None = None
    allow_renegotiation: bool = default(False)
    verification: Verification | None = None


class MeshExternalService(Model):
    """A destination outside the mesh, reached through the zone's egress. With the label `raftmesh.io/direct: "true"`
    all proxies connect to it themselves, and get its client key; with `direct.raftmesh.io/SERVICE: "true"` those of one
    service. With `raftmesh.io/service: TAG` it is the destination of outbounds with that `kuma.io/service` tag."""

    match: Match
    extension: Extension | None = None
    endpoints: tuple[Endpoint, ...] | None = None
    tls: Tls | None = None


class MeshExternalServiceStatus(Model):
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
    """The data sources that are set, by their fields."""
    sources = {
        "caCert": verification.ca_cert,
        "clientCert": verification.client_cert,
        "clientKey": verification.client_key,
    }
    return ((name, source) for name, source in sources.items() if source is not None)


def _bytes(path: str, verification: Verification) -> Errors:
    """Kuma cannot decode a resource with other values, whatever they would mean."""
    for name, source in _sources(verification):
        if source.inline is not None and not (source.inline and checks.is_base64(source.inline)):
            yield FieldError(f"{path}.{name}.inline", "in body must be of type byte: base64 is required")


def _source(path: str, source: DataSource) -> Errors:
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
    arg="meshexternalservice",
    short="extsvc",
    singular="Mesh External Service",
    plural="Mesh External Services",
    spec_type=MeshExternalService,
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
