"""Mesh: the parent of Dataplanes and policies, with the settings that apply to all of them."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta, field

from mesh.errors import FieldError
from mesh.formats.durations import parse_long_ms, parse_s
from mesh.kinds import checks, mesh_backends
from mesh.kinds.base import Duration, Kds, Kind, Model, Tags, UInt32
from mesh.kinds.checks import Errors
from mesh.kinds.common import DataSource, Loading
from mesh.kinds.mesh_backends import Conf, Logging, Metrics, Tracing
from mesh.kinds.security.rollout import is_trusted
from mesh.limits import CERTIFICATES_BYTES_MAX, KEY_BYTES_MAX, MESH_NAME_CHARS_MAX, NEW_RSA_BITS_MAX
from mesh.reader import Reader
from mesh.resource import Resource


class Rotation(Model):
    """expiration: the lifetime of a certificate."""

    expiration: str = ""


class DpCert(Model):
    """The certificates of proxies."""

    rotation: Rotation | None = None
    request_timeout: Duration | None = None


class RootChain(Model):
    request_timeout: Duration | None = None


class CaCert(Model):
    """The certificate that a builtin CA gets."""

    rsa_bits: UInt32 | None = field(default=None, name="RSAbits")
    expiration: str = ""


class AuthorityConf(Model):
    """The contents of a CA's `conf`: `caCert` for builtin, `cert` and `key` for provided, `authority`
    and optionally `cert` for external ones."""

    ca_cert: CaCert | None = None
    cert: DataSource | None = None
    key: DataSource | None = None
    authority: str = ""


class CertificateAuthorityBackend(Model):
    """One certificate authority. `conf` depends on `type`: builtin, provided, vault, acmpca, certmanager or command.

    name: for `enabledBackend`. type: such as `builtin` or `provided`. conf: its settings. mode: `PERMISSIVE` also
    accepts clients without TLS.
    """

    name: str = ""
    type: str = ""
    dp_cert: DpCert | None = None
    conf: Annotated[Conf | None, Meta(extra={"redact": AuthorityConf})] = None
    mode: Literal["STRICT", "PERMISSIVE"] = "STRICT"
    root_chain: RootChain | None = None


EXTERNAL_TYPES = ("vault", "acmpca", "certmanager", "command")
"""Types of CAs that keep their key: `conf.authority` names one in the settings of the control plane."""


def external_roots(mesh: str, backend: CertificateAuthorityBackend) -> Conf:
    """Return the DataSource of an external CA's roots: `conf.cert`, or a Secret that the control plane creates."""
    given = (backend.conf or {}).get("cert")
    return given if isinstance(given, dict) else {"secret": f"{mesh}.ca-external-cert-{backend.name}"}


class Mtls(Model):
    """mTLS of the whole mesh. It is enabled while `enabledBackend` names a backend.

    enabledBackend: the name of one of `backends`.
    """

    enabled_backend: str = ""
    backends: tuple[CertificateAuthorityBackend, ...] = ()
    skip_validation: bool = False


class Outbound(Model):
    """passthrough: whether redirected traffic may reach unknown destinations. loading: whether a redirected proxy gets
    `All` destinations (the default), or each one `OnDemand`, when its workload first calls it."""

    passthrough: bool | None = None
    loading: Loading | None = None


class Networking(Model):
    outbound: Outbound | None = None


class Routing(Model):
    """Where traffic goes. localityAwareLoadBalancing: prefer the own zone. zoneEgress: leave the zone through its
    egress. defaultForbidMeshExternalServiceAccess: deny calls of MeshExternalServices."""

    locality_aware_load_balancing: bool = False
    zone_egress: bool = False
    default_forbid_mesh_external_service_access: bool = False


class TagRule(Model):
    """Tags that a Dataplane must have (requirement) or must not have (restriction); "*" is any value.

    tags: their names and values; `*` for any value.
    """

    tags: Tags | None = None


class DataplaneProxyConstraints(Model):
    requirements: tuple[TagRule, ...] = ()
    restrictions: tuple[TagRule, ...] = ()


class Constraints(Model):
    dataplane_proxy: DataplaneProxyConstraints | None = None


MeshServicesMode = Literal["Disabled", "Everywhere", "ReachableBackends", "Exclusive"]


class MeshServices(Model):
    """mode: whether services are tags (`Disabled`), MeshServices (`Exclusive`), or both."""

    mode: MeshServicesMode = "Disabled"


KumaVersion = Literal["2.14", "3.0"]


class Mesh(Model):
    """A mesh.

    compatibility: the Kuma version whose defaults and rules apply where versions differ (docs/kuma/compatibility.md).
    The control plane sets it when the mesh is created, and only users change it. Older meshes without it are 2.14.

    skipCreatingInitialPolicies: kinds of which a new mesh gets no default policy; `*` for all.
    """

    compatibility: KumaVersion | None = None
    mtls: Mtls | None = field(default=None, name="mtls")
    tracing: Tracing | None = None
    logging: Logging | None = None
    metrics: Metrics | None = None
    networking: Networking | None = None
    routing: Routing | None = None
    constraints: Constraints | None = None
    skip_creating_initial_policies: tuple[str, ...] = ()
    mesh_services: MeshServices | None = None

    @property
    def enabled_ca(self) -> CertificateAuthorityBackend | None:
        """The CA that issues certificates, or None while mTLS is off."""
        if self.mtls is None or not self.mtls.enabled_backend:
            return None
        wanted = self.mtls.enabled_backend
        return next((b for b in self.mtls.backends if b.name == wanted), None)

    @property
    def is_3_0(self) -> bool:
        """Whether the rules of Kuma 3.0 apply."""
        return self.compatibility == "3.0"

    @property
    def mesh_services_mode(self) -> MeshServicesMode:
        if self.mesh_services is not None:
            return self.mesh_services.mode
        return "Exclusive" if self.is_3_0 else "Disabled"

    @property
    def passthrough(self) -> bool:
        """Whether traffic to unknown destinations is allowed; by default only in meshes of 2.14."""
        outbound = self.networking.outbound if self.networking else None
        if outbound is None or outbound.passthrough is None:
            return not self.is_3_0
        return outbound.passthrough

    @property
    def loading(self) -> Loading:
        """How redirected proxies load their destinations, unless their Dataplanes say."""
        outbound = self.networking.outbound if self.networking else None
        return (outbound.loading if outbound else None) or "All"

    @property
    def zone_egress(self) -> bool:
        return self.routing is not None and self.routing.zone_egress


_TIMEOUT_S_MAX = 60  # a request to an external CA occupies one of few slots
_CA_TYPES = ("builtin", "provided", *EXTERNAL_TYPES)
_BACKENDS_MAX = 1


def restricts_outbound(setting: bool | None, *, is_3_0: bool) -> bool:
    """Whether a redirected proxy that declares no destinations reaches none. setting: `defaults.restrictOutbound`."""
    return is_3_0 if setting is None else setting


def validate(resource: Resource[Mesh], reader: Reader) -> Errors:
    mesh = resource.spec
    if len(resource.name) > MESH_NAME_CHARS_MAX:
        yield FieldError("name", f"cannot be longer than {MESH_NAME_CHARS_MAX} characters")
    if mesh.mtls is not None:
        yield from _mtls(mesh.mtls)
    if mesh.logging is not None:
        yield from mesh_backends.check_logging(mesh.logging)
    if mesh.tracing is not None:
        yield from mesh_backends.check_tracing(mesh.tracing)
    if mesh.metrics is not None:
        yield from mesh_backends.metrics(mesh.metrics)
    if mesh.constraints is not None:
        yield from _constraints(mesh.constraints)
    if mesh.zone_egress and (mesh.mtls is None or not mesh.mtls.enabled_backend):
        yield FieldError("mtls", "has to be set when zoneEgress enabled")
    previous = reader.get("Mesh", "", resource.name)
    if previous is not None and not (
        mesh.mtls and is_trusted(reader, resource.name, mesh.mtls.enabled_backend)
    ):
        yield from _ca_change(previous.spec, mesh)


def _mtls(mtls: Mtls) -> Errors:
    if len(mtls.backends) > _BACKENDS_MAX:
        yield FieldError("mtls.backends", f"cannot have more than {_BACKENDS_MAX} backends")
    yield from mesh_backends.names("mtls.backends", mtls.backends, required=False)
    message = "has to be set to one of the backends in the mesh"
    yield from mesh_backends.check_chosen("mtls.enabledBackend", mtls.enabled_backend, mtls.backends, message)
    for position, backend in enumerate(mtls.backends):
        yield from _ca(f"mtls.backends[{position}]", backend)


def _ca(path: str, backend: CertificateAuthorityBackend) -> Errors:
    rotation = backend.dp_cert.rotation if backend.dp_cert else None
    if rotation is not None and rotation.expiration and not _is_long_duration(rotation.expiration):
        yield FieldError("mtls.dpcert.rotation.expiration", "has to be a valid format")
    if backend.type not in _CA_TYPES:
        yield FieldError(f"{path}.type", "could not find installed plugin for this type")
        return
    conf, unreadable = mesh_backends.read_conf(AuthorityConf, backend.conf)
    if unreadable:
        yield FieldError(f"{path}.conf", unreadable)
    elif backend.type in EXTERNAL_TYPES:
        yield from _external(path, backend, conf)
    elif conf.authority:
        yield FieldError(
            f"{path}.conf.authority", f"is only allowed with the types {', '.join(EXTERNAL_TYPES)}"
        )
    elif backend.type == "provided":
        yield from _source(f"{path}.conf.cert", conf.cert, CERTIFICATES_BYTES_MAX)
        yield from _source(f"{path}.conf.key", conf.key, KEY_BYTES_MAX)
    elif conf.ca_cert is not None:
        yield from _builtin(f"{path}.conf.caCert", conf.ca_cert)


def _external(path: str, backend: CertificateAuthorityBackend, conf: AuthorityConf) -> Errors:
    setting = "the control plane's setting externalAuthorities"
    for name in sorted((backend.conf or {}).keys() - {"authority", "cert"}):
        yield FieldError(
            f"{path}.conf.{name}", f"is not allowed; addresses, credentials and commands are in {setting}"
        )
    if not conf.authority:
        yield FieldError(f"{path}.conf.authority", f"must name an entry of {setting}")
    if conf.cert is not None:
        yield from _source(f"{path}.conf.cert", conf.cert, CERTIFICATES_BYTES_MAX)
    for name, section in (("dpCert", backend.dp_cert), ("rootChain", backend.root_chain)):
        if section is not None and section.request_timeout and not _is_timeout(section.request_timeout):
            yield FieldError(
                f"{path}.{name}.requestTimeout", f"must be greater than 0s and at most {_TIMEOUT_S_MAX}s"
            )


def _is_timeout(text: str) -> bool:
    try:
        return 0 < parse_s(text) <= _TIMEOUT_S_MAX
    except ValueError:
        return False


def _is_long_duration(text: str) -> bool:
    try:
        parse_long_ms(text)
    except ValueError:
        return False
    return True


def _source(path: str, source: DataSource | None, bytes_max: int) -> Errors:
    if source is None:
        yield FieldError(path, "has to be defined")
        return
    sources = {
        "secret": source.secret,
        "file": source.file,
        "inline": source.inline,
        "inlineString": source.inline_string,
    }
    given = {form: text for form, text in sources.items() if text is not None}
    if not given:
        yield FieldError(path, "data source has to be chosen. Available sources: secret, file, inline")
    for form, text in given.items():
        if not text:
            yield FieldError(path if form == "inlineString" else f"{path}.{form}", "cannot be empty")
        elif len(text) > (bytes_max * 4 // 3 + 4 if form == "inline" else bytes_max):
            yield FieldError(f"{path}.{form}", f"must be PEM of at most {bytes_max} bytes")


def _builtin(path: str, certificate: CaCert) -> Errors:
    if certificate.rsa_bits is not None and certificate.rsa_bits > NEW_RSA_BITS_MAX:
        yield FieldError(f"{path}.RSAbits", f"has to be at most {NEW_RSA_BITS_MAX}")
    if certificate.expiration and not _is_long_duration(certificate.expiration):
        yield FieldError(f"{path}.expiration", "has to be a valid format, such as 10y")


def _constraints(constraints: Constraints) -> Errors:
    proxies = constraints.dataplane_proxy
    if proxies is None:
        return
    for name, rules in (("requirements", proxies.requirements), ("restrictions", proxies.restrictions)):
        for position, rule in enumerate(rules):
            yield from checks.tag_rule(f"constraints.dataplaneProxy.{name}[{position}].tags", rule.tags)


def _ca_change(previous: Mesh, mesh: Mesh) -> Errors:
    """Refuse to replace the CA while mTLS is on: proxies would reject each other's certificates."""
    was = previous.mtls.enabled_backend if previous.mtls else ""
    now = mesh.mtls.enabled_backend if mesh.mtls else ""
    if was and now and was != now:
        message = "Changing CA when mTLS is enabled is forbidden. Disable mTLS first and then change the CA"
        yield FieldError("mtls.enabledBackend", message)
    elif previous.enabled_ca is not None and mesh.enabled_ca is not None:
        types = previous.enabled_ca.type, mesh.enabled_ca.type
        if sum(each in EXTERNAL_TYPES for each in types) == 1:
            message = f"cannot change from {types[0]} to {types[1]} at once; use `raftmesh mesh rotate-ca`"
            yield FieldError("mtls.backends[0].type", message)


MESH = Kind(
    name="Mesh",
    scope="global",
    path="meshes",
    arg="mesh",
    short="m",
    singular="Mesh",
    plural="Meshes",
    spec_type=Mesh,
    wrapped=False,
    kds=Kds.GLOBAL_TO_ZONES,
    hashed_name=False,
    has_insight="MeshInsight",
    validate=validate,
    example="""
        # A mesh with mTLS from a generated CA. Calls are denied until a MeshTrafficPermission allows them.
        name: shop
        meshServices: {mode: Exclusive}
        mtls:
          enabledBackend: ca-1
          backends:
          - {name: ca-1, type: builtin}
    """,
)
