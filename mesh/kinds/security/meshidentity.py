"""MeshIdentity and MeshTrust: the identities of proxies, and the CAs that they trust."""

import re
from collections.abc import Iterator
from typing import Annotated, Literal, NamedTuple

import msgspec
from msgspec import Meta, field

from mesh.errors import FieldError
from mesh.formats.go_templates import AnyLabels, TemplateError, parse
from mesh.kinds import checks
from mesh.kinds.base import (
    Duration,
    FreeForm,
    Kds,
    KeyMaterial,
    Kind,
    Model,
    SecretName,
    required,
)
from mesh.kinds.checks import Errors
from mesh.kinds.common import Condition, LabelSelector
from mesh.kinds.mesh import EXTERNAL_TYPES
from mesh.kinds.policy_checks import non_negative_duration
from mesh.limits import CERTIFICATES_BYTES_MAX
from mesh.reader import Reader
from mesh.resource import Resource


class IdentitySelector(Model):
    """The proxies that get the identity.

    If several MeshIdentities select a proxy, the one with the most labels takes precedence, and then the first by name.

    Attributes:
        dataplane: Selects Dataplanes by their labels. An empty selector selects all; without one, none is selected.
    """

    dataplane: LabelSelector | None = None


class SpiffeId(Model):
    """Go templates for the two parts of the SPIFFE ID, `spiffe://<trustDomain><path>`.

    Attributes:
        trust_domain: The template for the trust domain, which can use `.Mesh` and `.Zone`. By default, `{{ .Mesh }}.{{
            .Zone }}.mesh.local`.
        path: The template for the path, which must begin with `/`. By default, `/ns/{{ .Namespace }}/sa/{{
            .ServiceAccount }}` on Kubernetes, and `/workload/{{ .Workload }}` elsewhere.
    """

    trust_domain: str | None = None
    path: str | None = None


class EnvVar(Model):
    """An environment variable of the control plane replicas that holds the data.

    Attributes:
        name: The name of the variable.
    """

    name: str


class File(Model):
    """A file on the hosts of the control plane replicas that holds the data.

    Attributes:
        path: The file's absolute path, without `..`.
    """

    path: str


class InsecureInline(Model):
    """Data that is stored in the resource itself.

    Attributes:
        value: The data, as plain text.
    """

    value: KeyMaterial


class SecretRef(Model):
    """A reference to a Secret in the same mesh.

    Attributes:
        kind: The kind of the referenced resource.
        name: The name of the Secret.
    """

    kind: Literal["Secret"]
    name: SecretName


class SecureDataSource(Model):
    """The source of a certificate or private key in PEM.

    Attributes:
        type: The type of source, which selects the field `file`, `secretRef`, `envVar` or `insecureInline`.
    """

    type: Literal["File", "Secret", "EnvVar", "InsecureInline"]
    file: File | None = None
    secret_ref: SecretRef | None = None
    env_var: EnvVar | None = None
    insecure_inline: InsecureInline | None = None


class Ca(Model):
    """A CA that you provide, instead of a generated one.

    Attributes:
        certificate: The source of the CA's certificate, in PEM.
        private_key: The source of the CA's private key, in PEM.
    """

    certificate: SecureDataSource | None = None
    private_key: SecureDataSource | None = None


class Autogenerate(Model):
    """The generation of a CA by the control plane.

    Attributes:
        enabled: Whether the control plane generates a self-signed CA, and stores it in Secrets. `ca` must then be
            absent.
    """

    enabled: bool | None = None


class CertificateParameters(Model):
    """The settings for the certificates that are issued to proxies.

    Attributes:
        expiry: The lifetime of a proxy certificate. By default, 24h.
    """

    expiry: Duration | None = None


class Bundled(Model):
    """The provider with which the control plane itself issues certificates, from a generated or provided CA.

    Attributes:
        mesh_trust_creation: Whether the control plane creates a MeshTrust for the CA, so that proxies trust it. By
            default, `Enabled`.
        insecure_allow_self_signed: Whether a self-signed CA, such as a generated one, is accepted. By default, false.
    """

    mesh_trust_creation: Literal["Enabled", "Disabled"] | None = None
    insecure_allow_self_signed: bool | None = None
    autogenerate: Autogenerate | None = None
    ca: Ca | None = None
    certificate_parameters: CertificateParameters | None = None


class SpireAgent(Model):
    """The connection from Envoy to the SPIRE agent.

    Attributes:
        timeout: The timeout for connecting to the agent. By default, 1s.
    """

    timeout: Duration | None = None


class Spire(Model):
    """The provider with which the SPIRE agent on each proxy's host issues certificates."""

    agent: SpireAgent | None = None


class ProviderExtension(Model):
    """An external CA, which signs the certificates with a key that the control plane does not have.

    Attributes:
        name: The type of the CA: `vault`, `acmpca`, `certmanager` or `command`.
        config: `authority` is the CA's name in the setting `externalAuthorities`, and `roots` has the CA certificates
            that proxies trust, in PEM. `expiry` is the lifetime of a proxy certificate; by default, 24h.
    """

    name: str
    config: FreeForm = None


class ExternalAuthority(NamedTuple):
    """The `name` and the `config` of a ProviderExtension."""

    type: str
    authority: str
    roots: str
    expiry: str


class Provider(Model):
    """The issuer of the certificates.

    An identity without a provider issues none. It only announces its SPIFFE IDs to clients, ahead of a change.

    Attributes:
        type: The type of provider. The field of the same name holds its settings.
    """

    type: Literal["Bundled", "Spire", "Extension"]
    bundled: Bundled | None = None
    spire: Spire | None = None
    extension: ProviderExtension | None = None


class MeshIdentity(Model):
    """A SPIFFE identity for the selected proxies, and the issuer of their certificates."""

    selector: IdentitySelector | None = None
    spiffe_id: SpiffeId | None = field(default=None, name="spiffeID")
    provider: Provider | None = None


class MeshIdentityStatus(Model):
    """The state of the identity, as observed by the control plane.

    Attributes:
        conditions: The identity's conditions. `Ready` says whether its certificates can be issued.
        trust_domain: The trust domain, as it was rendered when the identity first became ready. It does not change
            afterwards.
    """

    conditions: tuple[Condition, ...] = ()
    trust_domain: str | None = None


class Pem(Model):
    """CA certificates in PEM format.

    Attributes:
        value: One or more PEM-encoded certificates.
    """

    value: Annotated[str, Meta(extra={"redact": "keys"})]


class CaBundle(Model):
    """A set of trusted CA certificates.

    Attributes:
        type: The format of the certificates. Only `Pem` is supported.
    """

    type: Literal["Pem"]
    pem: Pem | None = None


class Origin(Model):
    """The MeshIdentity for which the MeshTrust was generated.

    Attributes:
        kri: The KRI (Kuma resource identifier) of the MeshIdentity.
    """

    kri: str | None = None


class MeshTrust(Model, kw_only=True):
    """The CA certificates that the mesh's proxies trust for one SPIFFE trust domain.

    Attributes:
        trust_domain: The trust domain: the part of a SPIFFE ID between `spiffe://` and the path.
    """

    origin: Origin | None = None
    trust_domain: Annotated[str, Meta(max_length=253)]
    ca_bundles: Annotated[tuple[CaBundle, ...], Meta(min_length=1)]


class MeshTrustStatus(Model):
    """The provenance of the MeshTrust, as recorded by the control plane."""

    origin: Origin | None = None


_AUTHORITY_FIELDS = ExternalAuthority._fields[1:]
MANAGER = "meshidentity"
"""The value of the label `kuma.io/managed-by` on the Secrets that are generated for a MeshIdentity."""


def bundled_of(identity: Resource) -> Bundled | None:
    """Return the settings of a MeshIdentity's `Bundled` provider; None if it has another provider, or none."""
    provider: Provider | None = identity.spec.provider
    return (provider.bundled or Bundled()) if provider is not None and provider.type == "Bundled" else None


def external_authority_of(identity: Resource) -> ExternalAuthority | None:
    """Return the external CA that signs for a MeshIdentity; None if it has another provider, or none."""
    provider: Provider | None = identity.spec.provider
    extension = provider.extension if provider is not None and provider.type == "Extension" else None
    if extension is None or extension.name not in EXTERNAL_TYPES:
        return None
    config = extension.config if isinstance(extension.config, dict) else {}
    return ExternalAuthority(extension.name, *(str(config.get(name, "")) for name in _AUTHORITY_FIELDS))


def creates_trust(identity: Resource) -> bool:
    """Return whether each zone writes a MeshTrust with the CA of an identity."""
    bundled = bundled_of(identity)
    if bundled is None:
        return external_authority_of(identity) is not None
    return bundled.mesh_trust_creation != "Disabled"


def generated_names(display_name: str) -> tuple[str, str]:
    """Return the names of the Secrets for the certificate and the key of a generated CA, which are Kuma's."""
    return f"{display_name}-root-ca", f"{display_name}-private-key"


def ca_secret_names(identity: Resource) -> tuple[str, str]:
    """Return the names of the Secrets with an identity's CA certificate and key; "" for one that is in no Secret."""
    bundled = bundled_of(identity)
    if bundled is None:
        return "", ""
    if bundled.ca is None:
        return generated_names(identity.display_name)
    sources = bundled.ca.certificate, bundled.ca.private_key
    certificate, key = (source.secret_ref.name if source and source.secret_ref else "" for source in sources)
    return certificate, key


def origin_of(trust: Resource[MeshTrust, MeshTrustStatus]) -> str:
    """Return the KRI of the MeshIdentity for which a zone wrote a MeshTrust; "" if a user did."""
    origin = trust.status.origin if trust.status else None
    return (origin.kri or "") if origin else ""


def origin_name(trust: Resource) -> str:
    """Return the display name of the MeshIdentity for which a MeshTrust was generated; "" if a user wrote it.

    Unlike `parse_kri`, this accepts the underscores that labels may put into a KRI.
    """
    return origin_of(trust).removesuffix("_").rpartition("_")[2]


# An example proxy for checking the templates.
_SAMPLE = {
    "Mesh": "mesh",
    "Zone": "zone",
    "Namespace": "namespace",
    "ServiceAccount": "account",
    "Workload": "workload",
    "Service": "service",
    "TrustDomain": "domain",
    "ClusterDomain": "cluster",
}
# For each type of source: the field with its settings, and the field within those that must not be empty.
_SOURCES = {
    "File": ("file", "path"),
    "Secret": ("secretRef", "name"),
    "EnvVar": ("envVar", "name"),
    "InsecureInline": ("insecureInline", "value"),
}
_DEFINED = "must be defined"
_TRUST_DOMAIN = re.compile(r"[a-z0-9._-]{1,253}")
_PEM = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----\s+([A-Za-z0-9+/=\s]*)-----END \1-----")


def is_trust_domain(text: str) -> bool:
    """Return whether the text is a valid SPIFFE trust domain (SPIFFE-ID.md, 2.1)."""
    return _TRUST_DOMAIN.fullmatch(text) is not None


def validate_identity(resource: Resource[MeshIdentity], reader: Reader) -> Errors:
    identity = resource.spec
    if identity.spiffe_id is not None:
        yield from _spiffe_id("spec.spiffeID", identity.spiffe_id)
    if identity.provider is not None:
        yield from _provider("spec.provider", identity.provider)
    if (authority := external_authority_of(resource)) is not None:
        config = required(required(identity.provider).extension).config
        yield from _authority("spec.provider.extension.config", authority, config)


def _authority(path: str, authority: ExternalAuthority, config: object) -> Errors:
    for name in config if isinstance(config, dict) else ():
        if name not in _AUTHORITY_FIELDS:
            reason = "is unknown; addresses and credentials belong in the setting externalAuthorities"
            yield FieldError(f"{path}.{name}", reason)
    if not authority.authority:
        yield FieldError(f"{path}.authority", "must name an entry of the setting externalAuthorities")
    is_public = "PRIVATE KEY" not in authority.roots
    if (
        len(authority.roots) > CERTIFICATES_BYTES_MAX
        or not is_public
        or not _has_certificate(authority.roots)
    ):
        reason = f"must be at most {CERTIFICATES_BYTES_MAX} bytes of CA certificates in PEM, without a key"
        yield FieldError(f"{path}.roots", reason)
    try:
        yield from non_negative_duration(authority.expiry or None, f"{path}.expiry")
    except ValueError:
        yield FieldError(f"{path}.expiry", "must be a duration, such as 24h")


def _spiffe_id(path: str, spiffe_id: SpiffeId) -> Errors:
    """Check that the templates parse, and render to a valid trust domain and path for a sample proxy."""
    for name, text in (("trustDomain", spiffe_id.trust_domain), ("path", spiffe_id.path)):
        if not text:
            continue
        try:
            template = parse(text)
        except TemplateError as error:
            yield FieldError(f"{path}.{name}", f"couldn't parse template: {error}")
            continue
        try:
            rendered = template.render(_SAMPLE, AnyLabels())
        except TemplateError:  # this is only a warning, which warn_identity reports
            continue
        if name == "path" and not rendered.startswith("/"):
            yield FieldError(f"{path}.path", "must start with /")
        if name == "trustDomain" and not is_trust_domain(rendered):
            yield FieldError(f"{path}.trustDomain", "must render to a valid trust domain")


def warn_identity(resource: Resource) -> Iterator[str]:
    """Yield a warning for each SPIFFE ID template that cannot be rendered, so that no proxy gets the identity."""
    spiffe_id: SpiffeId = resource.spec.spiffe_id or SpiffeId()
    for name, text in (("trustDomain", spiffe_id.trust_domain), ("path", spiffe_id.path)):
        try:
            parse(text or "").render(_SAMPLE, AnyLabels())
        except TemplateError as error:
            yield f"spec.spiffeID.{name} cannot be rendered, so no proxy gets this identity: {error}"


def _provider(path: str, provider: Provider) -> Errors:
    if provider.type.lower() not in checks.set_fields(provider):
        yield FieldError(f"{path}.{provider.type.lower()}", "configuration needs to be defined")
    elif provider.type == "Bundled" and provider.bundled is not None:
        yield from _bundled(f"{path}.bundled", provider.bundled)
    elif provider.type == "Spire" and provider.spire is not None and provider.spire.agent is not None:
        yield from non_negative_duration(provider.spire.agent.timeout, f"{path}.spire.agent.timeout")
    elif provider.type == "Extension" and provider.extension is not None and not provider.extension.name:
        yield FieldError(f"{path}.extension.name", "extension name needs to be defined")


def _bundled(path: str, bundled: Bundled) -> Errors:
    if bundled.certificate_parameters is not None:
        yield from non_negative_duration(
            bundled.certificate_parameters.expiry, f"{path}.certificateParameters.expiry"
        )
    generated = bundled.autogenerate is not None and bundled.autogenerate.enabled is True
    if generated:
        if bundled.ca is not None:
            yield FieldError(f"{path}.ca", "shouldn't be defined once using autogenerated")
    elif bundled.ca is None:
        yield FieldError(f"{path}.ca", f"{_DEFINED}, or autogenerate.enabled set to true")
    else:
        yield from _source(f"{path}.ca.certificate", bundled.ca.certificate)
        yield from _source(f"{path}.ca.privateKey", bundled.ca.private_key)


def _source(path: str, source: SecureDataSource | None) -> Errors:
    if source is None:
        yield FieldError(path, _DEFINED)
        return
    settings, name = _SOURCES[source.type]
    given = msgspec.to_builtins(source).get(settings)
    if given is None:
        yield FieldError(f"{path}.{settings}", _DEFINED)
    elif not given[name]:
        yield FieldError(f"{path}.{settings}.{name}", _DEFINED)
    elif source.type == "File" and (".." in given[name] or not given[name].startswith("/")):
        yield FieldError(f"{path}.{settings}.{name}", "file path must be absolute, without '..'")


def validate_trust(resource: Resource[MeshTrust], reader: Reader) -> Errors:
    trust = resource.spec
    if not is_trust_domain(trust.trust_domain):
        reason = "must consist of lower case letters, digits, dots, dashes and underscores"
        yield FieldError("spec.trustDomain", reason)
    for position, bundle in enumerate(trust.ca_bundles):
        path = f"spec.caBundles[{position}].pem"
        if bundle.pem is None:
            yield FieldError(path, _DEFINED)
        elif not _has_certificate(bundle.pem.value):
            yield FieldError(f"{path}.value", "provided certificate has incorrect format")


def _has_certificate(text: str) -> bool:
    """Whether the first PEM block of a text may be a certificate."""
    block = _PEM.search(text)
    return block is not None and "PRIVATE KEY" not in block.group(1) and checks.is_base64(block.group(2))


MESH_IDENTITY = Kind(
    name="MeshIdentity",
    scope="mesh",
    path="meshidentities",
    short="mid",
    spec_type=MeshIdentity,
    status_type=MeshIdentityStatus,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
    validate=validate_identity,
    example="""
        # Issue certificates from a generated CA. Calls are denied until a MeshTrafficPermission allows them.
        name: main
        spec:
          selector:
            dataplane: {matchLabels: {}}
          provider:
            type: Bundled
            bundled:
              autogenerate: {enabled: true}
              insecureAllowSelfSigned: true
    """,
)

MESH_TRUST = Kind(
    name="MeshTrust",
    scope="mesh",
    path="meshtrusts",
    short="mtrust",
    spec_type=MeshTrust,
    status_type=MeshTrustStatus,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
    validate=validate_trust,
    example="""
        # Accept certificates of the trust domain partner.example.com. Use that domain's CA certificate.
        name: partner
        spec:
          trustDomain: partner.example.com
          caBundles:
          - type: Pem
            pem:
              value: |
                -----BEGIN CERTIFICATE-----
                MIIBizCCATGgAwIBAgIUUi4SEI7XimEZ3OlicH7qqf5uKCYwCgYIKoZIzj0EAwIw
                EjEQMA4GA1UEAwwHZXhhbXBsZTAgFw0yNjEyMjYyMTEwMzVaGA8yMTI2MTIwMjIx
                MTAzNVowEjEQMA4GA1UEAwwHZXhhbXBsZTBZMBMGByqGSM49AgEGCCqGSM49AwEH
                A0IABPd45XMWwPleo+c86pSx/Ao0Km5/LjgsQPMZ143247ID2iB5NaZkC6XTgxN/
                7HSLBQFu865XIO7oqr0FVSwiB5mjYzBhMB0GA1UdDgQWBBSZeW2w18+6LQTbrFPP
                SOnUPJM4yDAfBgNVHSMEGDAWgBSZeW2w18+6LQTbrFPPSOnUPJM4yDAPBgNVHRMB
                Af8EBTADAQH/MA4GA1UdDwEB/wQEAwICBDAKBggqhkjOPQQDAgNIADBFAiEAyaxc
                oJibrX3ki6urUBQxiRnhaIu6kftFqJ7E+IcyPM8CIHO25Hdzyb10/fCZu+ZZ349R
                sGpb+hVM9zLjobzAfWoa
                -----END CERTIFICATE-----
    """,
)
