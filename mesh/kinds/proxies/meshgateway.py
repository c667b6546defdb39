"""MeshGateway: the listeners of builtin gateways."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Annotated, Literal

from msgspec import Meta

from mesh.errors import FieldError
from mesh.formats.dns_names import is_1123_subdomain
from mesh.kinds import checks
from mesh.kinds.base import Kds, Kind, Model, Tags, UInt32
from mesh.kinds.checks import Errors
from mesh.kinds.common import DataSource
from mesh.limits import HOSTNAME_CHARS_MAX
from mesh.reader import Reader
from mesh.resource import EXTERNAL_SERVICE_TAG, PROTOCOL_TAG, SERVICE_TAG, ZONE_TAG, Resource


class Selector(Model):
    """A selector of builtin gateway Dataplanes.

    Attributes:
        match: The tags that a Dataplane's `networking.gateway` must have, including `kuma.io/service`.
    """

    match: Tags | None = None


class TlsOptions(Model):
    """Further TLS options. None are defined."""


class Tls(Model):
    """The handling of TLS connections from clients.

    Attributes:
        mode: Whether the gateway decrypts the traffic (`TERMINATE`) or forwards it encrypted (`PASSTHROUGH`). `HTTPS`
            listeners must terminate TLS.
        certificates: The server certificates for `TERMINATE`, each with its private key, in PEM. At most two are
            allowed, for RSA and ECDSA.
    """

    mode: Literal["NONE", "TERMINATE", "PASSTHROUGH"] = "NONE"
    certificates: tuple[DataSource, ...] = ()
    options: TlsOptions | None = None


class Resources(Model):
    """The resource limits of a listener.

    Attributes:
        connection_limit: The maximum number of open connections on the port. By default, there is no limit. Listeners
            that share a port cannot set different limits.
    """

    connection_limit: UInt32 = 0


class Listener(Model):
    """A port on which the gateway accepts clients, for one hostname or for all.

    Attributes:
        hostname: The hostname that the listener serves, which may begin with the wildcard `*.`. By default, all
            hostnames.
        port: The port on which the gateway listens. Listeners may share a port if they have the same protocol and
            different hostnames.
        protocol: The protocol that clients speak. It is required, and cannot be `NONE`.
        tags: The tags by which a policy's `targetRef` can select this listener.
        cross_mesh: Whether the listener serves the proxies of other meshes, over mTLS, instead of outside clients. It
            requires the protocol `HTTP`.
    """

    hostname: str = ""
    port: UInt32 = 0
    protocol: Annotated[
        Literal["NONE", "TCP", "TLS", "HTTP", "HTTPS"], Meta(extra={"numbers": (0, 1, 3, 4, 5)})
    ] = "NONE"
    tls: Tls | None = None
    tags: Tags | None = None
    cross_mesh: bool = False
    resources: Resources | None = None


class Conf(Model):
    """The configuration of the gateway."""

    listeners: tuple[Listener, ...] = ()


class MeshGateway(Model):
    """The listeners of a builtin gateway. MeshHTTPRoutes and MeshTCPRoutes route the traffic that they accept.

    The label `raftmesh.io/trusted-hops: "N"` says that N HTTP load balancers are in front of it, whose
    `X-Forwarded-For` and `X-Forwarded-Proto` it believes. With labels `calling-mesh.raftmesh.io/MESH: "true"`, its
    cross-mesh listeners accept only these meshes. A mesh with a MeshIdentity needs at least one.

    Attributes:
        tags: Tags that all listeners get, in addition to their own.
    """

    selectors: tuple[Selector, ...] = ()
    tags: Tags | None = None
    conf: Conf | None = None


TRUSTED_HOPS = "raftmesh.io/trusted-hops"
CALLING_MESH = "calling-mesh.raftmesh.io/"
"""The prefix of the labels that name the meshes which may call the cross-mesh listeners.

Labels pass through Kuma, which a new field would not.
"""
_HOP_COUNTS = tuple("0123456789")


def trusted_hops(labels: Mapping[str, str]) -> int:
    """Return the number of load balancers in front of a MeshGateway with these labels."""
    return int(labels[TRUSTED_HOPS]) if labels.get(TRUSTED_HOPS) in _HOP_COUNTS else 0


def named_meshes(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Return the sorted names of the meshes that a MeshGateway's labels allow to call it."""
    return tuple(sorted(key.removeprefix(CALLING_MESH) for key in labels if key.startswith(CALLING_MESH)))


def is_cross_mesh(gateway: Resource[MeshGateway]) -> bool:
    """Return whether a MeshGateway has a listener for the proxies of other meshes."""
    return gateway.spec.conf is not None and any(
        listener.cross_mesh for listener in gateway.spec.conf.listeners
    )


_EMPTY = "cannot be empty"
_WILDCARD = "*"
# One RSA and one ECDSA certificate.
_CERTIFICATES_MAX = 2
# These tags describe the Dataplane, so a MeshGateway must not override them.
_RESERVED_TAGS = (EXTERNAL_SERVICE_TAG, PROTOCOL_TAG, SERVICE_TAG, ZONE_TAG)


def validate(resource: Resource[MeshGateway], reader: Reader) -> Errors:
    gateway = resource.spec
    listeners = gateway.conf.listeners if gateway.conf is not None else ()
    cross_mesh = is_cross_mesh(resource)
    if not gateway.selectors:
        yield FieldError("selectors", "must have at least one element")
    for position, selector in enumerate(gateway.selectors):
        if position > 0 and cross_mesh:
            yield FieldError(f"selectors[{position}]", "there can be at most one selector")
        yield from checks.tag_rule(f"selectors[{position}].match", selector.match)
        yield from checks.service_tag(f"selectors[{position}].match", selector.match)
    yield from _tags("tags", gateway.tags)
    if not listeners:
        yield FieldError("conf" if gateway.conf is None else "conf.listeners", _EMPTY)
    for position, listener in enumerate(listeners):
        yield from _listener(f"conf.listeners[{position}]", listener)
    yield from _shared_ports(listeners)
    if resource.labels.get(TRUSTED_HOPS, "0") not in _HOP_COUNTS:
        yield FieldError(checks.key("labels", TRUSTED_HOPS), "must be a number of load balancers from 0 to 9")
    for label in (CALLING_MESH + mesh for mesh in named_meshes(resource.labels)):
        if resource.labels[label] != "true":
            yield FieldError(checks.key("labels", label), 'must be "true"; remove it to deny that mesh')
        elif not cross_mesh:
            yield FieldError(checks.key("labels", label), "has no effect without a listener with crossMesh")


def _tags(path: str, tags: Tags | None) -> Errors:
    for name in sorted(tags or {}):
        if name in _RESERVED_TAGS:
            yield FieldError(checks.key(path, name), f'tag name must not be "{name}"')
    yield from checks.selector(path, tags or {})


def _listener(path: str, listener: Listener) -> Errors:
    yield from checks.port(f"{path}.port", listener.port)
    if listener.protocol == "NONE":
        yield FieldError(f"{path}.protocol", _EMPTY)
    if listener.hostname:
        yield from _hostname(f"{path}.hostname", listener.hostname)
    if listener.cross_mesh:
        yield from _cross_mesh(path, listener)
    elif listener.tls is not None:
        yield from _tls(f"{path}.tls", listener.tls, listener.protocol)
    elif listener.protocol == "HTTPS":
        yield FieldError(f"{path}.tls", _EMPTY)
    yield from _tags(f"{path}.tags", listener.tags)


def _cross_mesh(path: str, listener: Listener) -> Errors:
    """Check that a cross-mesh listener uses HTTP and has no TLS settings, because its clients use mTLS."""
    if listener.protocol not in ("HTTP", "NONE"):
        yield FieldError(f"{path}.protocol", "protocol is not supported with crossMesh")
    if listener.tls is not None and (listener.tls.mode != "NONE" or listener.tls.certificates):
        yield FieldError(f"{path}.tls", "must be empty with crossMesh")


def _tls(path: str, tls: Tls, protocol: str) -> Errors:
    if tls.mode == "NONE":
        yield FieldError(f"{path}.mode", _EMPTY)
    elif tls.mode == "PASSTHROUGH" and protocol == "HTTPS":
        yield FieldError(f"{path}.mode", "mode is not supported on HTTPS listeners")
    if tls.mode == "TERMINATE":
        if not tls.certificates:
            yield FieldError(f"{path}.certificates", "cannot be empty in TLS termination mode")
        elif len(tls.certificates) > _CERTIFICATES_MAX:
            yield FieldError(
                f"{path}.certificates", f"cannot have more than {_CERTIFICATES_MAX} certificates"
            )


def _hostname(path: str, hostname: str) -> Errors:
    if hostname == _WILDCARD:
        return
    if len(hostname) > HOSTNAME_CHARS_MAX:
        yield FieldError(path, f"must be at most {HOSTNAME_CHARS_MAX} characters")
        return
    name = hostname.removeprefix("*.")
    if not is_1123_subdomain(name):
        yield FieldError(path, "invalid hostname" if name == hostname else "invalid wildcard domain")


def _shared_ports(listeners: tuple[Listener, ...]) -> Errors:
    """Check that listeners of one port share a protocol and connection limit, and have different host names."""
    protocols: dict[int, set[str]] = defaultdict(set)
    limits: dict[int, set[int]] = defaultdict(set)
    hostnames = Counter((declared.port, declared.hostname or _WILDCARD) for declared in listeners)
    for listener in listeners:
        protocols[listener.port].add(listener.protocol)
        limits[listener.port] |= {_limit(listener)} - {0}
    for position, listener in enumerate(listeners):
        path = f"conf.listeners[{position}]"
        if len(protocols[listener.port]) > 1:
            yield FieldError(path, "protocol conflicts with other listeners on this port")
        if hostnames[listener.port, listener.hostname or _WILDCARD] > 1:
            yield FieldError(path, "multiple listeners for hostname on this port")
        if len(limits[listener.port]) > 1 and _limit(listener):
            yield FieldError(f"{path}.resources.connectionLimit", "conflicting values for this port")


def _limit(listener: Listener) -> int:
    return listener.resources.connection_limit if listener.resources is not None else 0


MESH_GATEWAY = Kind(
    name="MeshGateway",
    scope="mesh",
    path="meshgateways",
    short="mgw",
    spec_type=MeshGateway,
    selectors=("hostname",),
    wrapped=False,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
    validate=validate,
    example="""
        # The builtin gateways tagged edge accept HTTP on port 8080. A MeshHTTPRoute routes the requests.
        name: edge
        selectors:
        - match: {kuma.io/service: edge}
        conf:
          listeners:
          - {port: 8080, protocol: HTTP}
    """,
)
