"""Names that must be equal wherever they are computed: KRIs, names of copies, Envoy's names, SNIs.

*KRI* (resource identifier): `kri_<short>_<mesh>_<zone>_<namespace>_<name>_<section>`.  It consists of the
names that the author used, so it is equal for all copies in all clusters.

*Hashed names*: a copy in another cluster is stored under `<display name>-<16 characters>`, so that
equal names of two zones do not collide.

*SNI*: server names by which zone proxies route without terminating TLS.
"""

from collections.abc import Mapping
from functools import cache
from typing import Any, NamedTuple

from mesh.kinds.common import ports_of
from mesh.limits import NAME_CHARS_MAX
from mesh.registry import KINDS
from mesh.resource import (
    ENVOY_ZONE,
    ORIGIN,
    SERVICE_TAG,
    UNNAMED_ZONE,
    Resource,
    display_name_in,
    namespace_in,
    section_of,
    zone_in,
)

_KRI_PREFIX = "kri"
_FNV64_OFFSET = 0xCBF29CE484222325
_FNV64_PRIME = 0x100000001B3
_SAFE = "bcdfghjklmnpqrstvwxz2456789"  # no vowels, which avoids words, and no characters that look alike
_TO_SAFE = {ord(char): _SAFE[ord(char) % len(_SAFE)] for char in "0123456789abcdef"}
_HASH_SUFFIX_CHARS = 17
HASHED_NAME_CHARS_MAX = NAME_CHARS_MAX - _HASH_SUFFIX_CHARS
"""A longer display name is truncated in the name of a copy."""
_DNS_LABEL_CHARS_MAX = 63


def fnv1a64(text: str) -> int:
    """Return the 64-bit FNV-1a hash of the UTF-8 bytes of `text`."""
    value = _FNV64_OFFSET
    for byte in text.encode():
        value = ((value ^ byte) * _FNV64_PRIME) & 0xFFFFFFFFFFFFFFFF
    return value


# --- KRI ---------------------------------------------------------------------------------


class Kri(NamedTuple):
    """A parsed resource identifier; parts that do not apply are ""."""

    short: str
    mesh: str
    zone: str
    namespace: str
    name: str
    section: str

    def __str__(self) -> str:
        return "_".join((_KRI_PREFIX, *self))


def kri(short: str, mesh: str, name: str, *, zone: str = "", namespace: str = "", section: str = "") -> str:
    """Return the KRI of a resource, or of one section (port, inbound, listener) of it."""
    return str(Kri(short, mesh, zone, namespace, name, section))


def identify(kind: str, mesh: str, name: str, labels: Mapping[str, str], section: str = "") -> Kri:
    """Return the identifier of the resource with this key and these labels, from which all its other names are made.

    Raises KeyError for a kind without a short name.
    """
    return Kri(
        short_name(kind), mesh, zone_in(labels), namespace_in(labels), display_name_in(labels, name), section
    )


def identifier_of(resource: Resource, section: str = "") -> Kri:
    """Return the parts of a resource's Kuma resource identifier (KRI)."""
    return identify(resource.kind, resource.mesh, resource.name, resource.labels, section)


def kri_of(resource: Resource, section: str = "") -> str:
    """Return the KRI of a resource. Raises KeyError for a kind without a short name."""
    return str(identifier_of(resource, section))


def envoy_zone_in(labels: Mapping[str, str]) -> str:
    """Return the zone to use in Envoy resource names, given a resource's labels.

    A cluster that was named while in use keeps `default` for its own resources, so that their names do not change.
    """
    is_kept = ENVOY_ZONE in labels and labels.get(ORIGIN) == "zone"
    return UNNAMED_ZONE if is_kept else zone_in(labels)


def envoy_identifier_of(resource: Resource) -> Kri:
    """Return the identifier after which Envoy's clusters, listeners and secrets for a resource are named."""
    return identifier_of(resource)._replace(zone=envoy_zone_in(resource.labels))


def short_name(kind: str) -> str:
    """Return the short name of a kind ("msvc"). Raises KeyError if it has none."""
    short = KINDS[kind].short
    if not short:
        raise KeyError(kind)
    return short


@cache
def _short_names() -> frozenset[str]:
    return frozenset(kind.short for kind in KINDS.values() if kind.short)


def parse_kri(text: str) -> Kri:
    """Parse a KRI. Raises ValueError with the reason."""
    parts = text.split("_")
    if len(parts) != 7 or not parts[5]:
        raise ValueError(f'invalid identifier string: "{text}"')
    if parts[0] != _KRI_PREFIX:
        raise ValueError(f"identifier must start with 'kri': \"{text}\"")
    if parts[1] not in _short_names():
        raise ValueError(f'unknown short name of resource type: "{parts[1]}"')
    return Kri(*parts[1:])


# --- copies in other clusters ------------------------------------------------------------


def hashed_name(mesh: str, display_name: str, *, zone: str = "", namespace: str = "") -> str:
    """Return the name under which other clusters store a resource: the same as in Kuma, and at most 253 characters.

    It is not unique: the parts are joined without a separator, and the hash is not cryptographic.
    """
    digest = f"{fnv1a64(mesh + display_name + zone + namespace):016x}"
    return f"{display_name[:HASHED_NAME_CHARS_MAX]}-{digest.translate(_TO_SAFE)}"


def copy_name(resource: Resource) -> str:
    """Return the hashed name under which other clusters store a resource, computed from its labels."""
    return hashed_name(resource.mesh, resource.display_name, zone=resource.zone, namespace=resource.namespace)


# --- SPIFFE IDs --------------------------------------------------------------------------


def domain_prefix(trust_domain: str) -> str:
    """Return the SPIFFE ID prefix of a trust domain. With `Mesh.mtls`, the trust domain is the mesh's name."""
    return f"spiffe://{trust_domain}/"


def service_id(mesh: str, service: str) -> str:
    """Return the SPIFFE ID of a service in certificates of `Mesh.mtls`."""
    return domain_prefix(mesh) + service


# --- server names ------------------------------------------------------------------------

_OLD_SNI_KINDS: Mapping[str, str] = {"msvc": "ms", "extsvc": "mes", "mzsvc": "mzms"}


def sni_of_tags(tags: Mapping[str, str], mesh: str = "") -> str:
    """Return the legacy SNI for a set of tags: `<service>` or `<service>{key=value,...}`, with sorted keys."""
    service = tags.get(SERVICE_TAG, "")
    pairs = {key: value for key, value in tags.items() if key != SERVICE_TAG}
    if mesh:
        pairs["mesh"] = mesh
    if not pairs:
        return service
    return service + "{" + ",".join(f"{key}={pairs[key]}" for key in sorted(pairs)) + "}"


def hashed_sni(destination: Kri, port: int) -> str:
    """Return a destination's SNI in the format of Kuma 2.14: `a<hash>.<name>.<port>.<mesh>.<ms|mes|mzms>`.

    The name of a MeshService in a namespace is `<name>.<namespace>`, as Kubernetes zones store it.
    """
    mesh, name = destination.mesh, destination.name
    if destination.short == "msvc" and destination.namespace:
        name = f"{name}.{destination.namespace}"
    digest = fnv1a64(f"{name};{mesh};")
    short_mesh, short = mesh[: _DNS_LABEL_CHARS_MAX - 1], name[: _DNS_LABEL_CHARS_MAX - 1]
    return f"a{digest:016x}.{short}.{port}.{short_mesh}.{_OLD_SNI_KINDS[destination.short]}"


def sni(destination: Kri, section: str) -> str:
    """Return a destination's SNI in the new format: `sni.<short>.<mesh>[.<zone>[.<namespace>]].<name>.<section>`."""
    place = filter(None, (destination.zone, destination.zone and destination.namespace))
    return ".".join(("sni", destination.short, destination.mesh, *place, destination.name, section))


def snis(resource: Resource) -> list[dict[str, Any]]:
    """Return the server name of each port of a destination, as the API returns it; [] without ports."""
    own = envoy_identifier_of(resource) if resource.kind == "MeshExternalService" else identifier_of(resource)
    return [{"port": port.port, "sni": sni(own, port.section)} for port in ports_of(resource)]


# --- Envoy's resources -------------------------------------------------------------------


def cluster_name(destination: Kri, port: int) -> str:
    """Return the Envoy cluster name for a destination's port: `<mesh>_<name>_<namespace>_<zone>_<short>_<port>`.

    It does not apply where clusters are named by their KRIs.
    """
    short, mesh, zone, namespace, name, _ = destination
    return "_".join((mesh, name, namespace, zone, short, str(port)))


def local_cluster_name(port: int, section: str = "", *, unified: bool = False) -> str:
    """Return the name of the Envoy cluster for the application behind an inbound."""
    return contextual("inbound", section_of(section, port)) if unified else f"localhost:{port}"


def inbound_listener_name(address: str, port: int, section: str = "", *, unified: bool = False) -> str:
    return contextual("inbound", section_of(section, port)) if unified else f"inbound:{address}:{port}"


def outbound_listener_name(address: str, port: int, kri_name: str = "", *, unified: bool = False) -> str:
    return kri_name if unified and kri_name else f"outbound:{address}:{port}"


def inbound_route_name(service: str, section: str = "", *, unified: bool = False) -> str:
    return contextual("inbound", section) if unified and section else f"inbound:{service}"


def outbound_route_name(service: str) -> str:
    return f"outbound:{service}"


def passthrough_name(direction: str, ip_version: int, *, unified: bool = False) -> str:
    """Return the name of the listener and cluster for unmatched "inbound" or "outbound" traffic."""
    if unified:
        return f"self_transparentproxy_passthrough_{direction}_ipv{ip_version}"
    return f"{direction}:passthrough:ipv{ip_version}"


def contextual(part: str, section: str) -> str:
    """Return a unified name that is only unique within one proxy: `self_<part>_dp_<section>`."""
    return f"self_{part}_dp_{section}"


def zone_proxy_listener(kind: str, section: str) -> str:
    """Return the name of a Dataplane's listener of kind ZoneIngress or ZoneEgress."""
    return contextual(kind.lower(), section)


def shared_zone_proxy_listener(kind: str, address: str, port: int, *, unified: bool = False) -> str:
    """Return the name of the listener of a ZoneIngress or ZoneEgress, which serve all meshes."""
    if unified:
        return f"self_inbound_{short_name(kind)}_{port}"
    return inbound_listener_name(address, port)


def identity_secret_name(mesh: str, *, unified: bool = False) -> str:
    return f"system_mtls_identity_{mesh}" if unified else f"identity_cert:secret:{mesh}"


def ca_secret_name(mesh: str, *, unified: bool = False) -> str:
    return f"system_mtls_ca_{mesh}" if unified else f"mesh_ca:secret:{mesh}"


TRUST_BUNDLE_SECRET = "system_trust_bundle"
ALPN_CHECK = "raftmesh-check"
"""The protocol that a liveness check offers in its TLS handshake."""
ALPN_BY_ADDRESS = "raftmesh-by-address"
"""The protocol that a call to an instance's own address offers. Such a call does not depend on the server's checks."""
RETRIABLE_HEADER = "x-raftmesh-retriable"
"""A proxy adds it to its own error response if the request can be sent again without harm."""
FAILING_HEADER = "x-raftmesh-failing"
"""A sidecar adds it to the 4xx responses of an application that sends nothing but errors."""
NO_DESTINATION_INBOUND = "self_transparentproxy_no_destination_inbound"
# The name prefixes of the secrets for a proxy's own certificates, and for the CAs that it trusts.
MESH_IDENTITY_SECRET = "kri_mid_"
IDENTITY_SECRETS = (identity_secret_name(""), identity_secret_name("", unified=True), MESH_IDENTITY_SECRET)
CA_SECRETS = (ca_secret_name(""), ca_secret_name("", unified=True), TRUST_BUNDLE_SECRET)


def admin_name(*, unified: bool = False) -> str:
    return "system_envoy_admin" if unified else "kuma:envoy:admin"


def draining_name(*, unified: bool = False) -> str:
    """Return the name of the health check that passes while Envoy is being stopped."""
    return "system_envoy_draining" if unified else "kuma:envoy:draining"


def readiness_name(*, unified: bool = False) -> str:
    return "system_probe_readiness" if unified else "kuma:readiness"


def role_alpn(role: str) -> str:
    """Return the protocol by which a caller asks for a role in its TLS handshake."""
    return f"raftmesh-role={role}"
