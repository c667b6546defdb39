"""Dataplane: one proxy, with its inbounds, outbounds and tags."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from mesh.errors import FieldError
from mesh.formats import urls
from mesh.kinds import checks, mesh_backends
from mesh.kinds.base import Kds, Kind, Model, Tags, UInt32
from mesh.kinds.checks import Errors
from mesh.kinds.mesh import Mesh, TagRule
from mesh.kinds.proxies.dataplane_networking import Networking, validate_networking
from mesh.kinds.proxies.pods import is_pod, namespace_tag
from mesh.reader import Reader
from mesh.resource import K8S_NAMESPACE, PROXYLESS, SERVICE_TAG, Resource, is_proxyless

_ANY = "*"


class MetricsBackend(Model):
    """This proxy's overrides for the `metrics` of the Mesh.

    Attributes:
        name: The name of a metrics backend.
        type: The type of backend, which must be `prometheus`.
        conf: Settings, such as `port` and `path`, that are merged over the `conf` of the Mesh's enabled backend.
    """

    name: str = ""
    type: str = ""
    conf: dict[str, Any] | None = None


class ProbeEndpoint(Model):
    """An HTTP health endpoint of the application that the proxy exposes.

    Attributes:
        inbound_port: The port on which the application serves the endpoint.
        inbound_path: The path at which the application serves the endpoint.
        path: The path at which the proxy exposes the endpoint.
    """

    inbound_port: UInt32 = 0
    inbound_path: str = ""
    path: str = ""


class Probes(Model):
    """A plaintext listener through which clients without mTLS, such as the kubelet, can probe the application.

    Attributes:
        port: The port on which the proxy accepts the probes.
    """

    port: UInt32 = 0
    endpoints: tuple[ProbeEndpoint, ...] = ()


class Dataplane(Model):
    """A data plane proxy of a mesh: its address, the services that it serves, and the ones that it calls."""

    networking: Networking | None = None
    metrics: MetricsBackend | None = None
    probes: Probes | None = None

    @property
    def is_builtin_gateway(self) -> bool:
        gateway = self.networking.gateway if self.networking else None
        return gateway is not None and gateway.is_builtin

    @property
    def is_delegated_gateway(self) -> bool:
        gateway = self.networking.gateway if self.networking else None
        return gateway is not None and not gateway.is_builtin

    @property
    def tag_sets(self) -> tuple[Tags, ...]:
        """The tags of the gateway, or those of each inbound that is not ignored."""
        networking = self.networking
        if networking is None:
            return ()
        if networking.gateway is not None:
            return (networking.gateway.tags or {},)
        return tuple([inbound.tags or {} for inbound in networking.inbound if inbound.state != "Ignored"])

    @property
    def services(self) -> tuple[str, ...]:
        """The sorted, distinct `kuma.io/service` tags of the proxy's inbounds or gateway."""
        return tuple(sorted({tags[SERVICE_TAG] for tags in self.tag_sets if tags.get(SERVICE_TAG)}))

    @property
    def roles(self) -> tuple[str, ...]:
        """The services that it offers while their checks pass. They are no part of its identity."""
        return self.networking.roles if self.networking is not None else ()


def validate(resource: Resource[Dataplane], reader: Reader) -> Errors:
    dataplane = resource.spec
    networking = dataplane.networking
    if networking is None:
        yield FieldError("networking", "must be defined")
        return
    if "." in resource.mesh:  # a dot separates the mesh from the name in a proxy's ID
        yield FieldError(
            "mesh", "a mesh with a dot in its name cannot have proxies; use a mesh with another name"
        )
    yield from validate_networking(networking, probes=dataplane.probes is not None)
    if networking.gateway is None:
        yield from _metrics(dataplane)
    if dataplane.probes is not None and not dataplane.is_builtin_gateway:
        yield from _probes(dataplane.probes)
    if is_proxyless(resource.labels):
        yield from _needing_envoy(dataplane, networking)
    mesh = reader.get("Mesh", "", resource.mesh)
    if mesh is not None:
        yield from _membership(resource.mesh, mesh.spec, _membership_tags(resource, networking))


def _needing_envoy(dataplane: Dataplane, networking: Networking) -> Errors:
    """Yield an error for each field that is set but needs Envoy, which a proxyless workload does not have."""
    proxying = networking.transparent_proxying
    present: dict[str, object] = {
        "networking.gateway": networking.gateway,
        "networking.listeners": networking.listeners,
        "networking.checks": networking.checks,
        "networking.transparentProxying": proxying
        and (proxying.redirect_port_outbound or proxying.redirect_port_inbound),
        "probes": dataplane.probes,
        "metrics": dataplane.metrics,
    }
    for position, inbound in enumerate(networking.inbound):
        path = f"networking.inbound[{position}]"
        present[f"{path}.servicePort"] = inbound.service_port not in (0, inbound.port)
        present[f"{path}.serviceAddress"] = inbound.service_address
        present[f"{path}.serviceProbe"] = inbound.service_probe
    for path in (path for path, value in present.items() if value):
        yield FieldError(
            path,
            f"needs an Envoy, which a proxyless workload does not have; remove it, or the label {PROXYLESS}",
        )


def _metrics(dataplane: Dataplane) -> Errors:
    metrics = dataplane.metrics
    if metrics is None:
        return
    if metrics.type != "prometheus":
        yield FieldError("metrics.type", 'unknown backend type. Available backends: "prometheus"')
        return
    yield from mesh_backends.prometheus("metrics.conf", metrics.conf)


def _probes(probes: Probes) -> Errors:
    yield from checks.port("probes.port", probes.port)
    for position, endpoint in enumerate(probes.endpoints):
        path = f"probes.endpoints[{position}]"
        yield from checks.port(f"{path}.inboundPort", endpoint.inbound_port)
        yield from _url_path(f"{path}.inboundPath", endpoint.inbound_path)
        yield from _url_path(f"{path}.path", endpoint.path)


def _url_path(where: str, text: str) -> Errors:
    try:
        urls.parse_request(text)
    except ValueError:
        yield FieldError(where, "should be a valid URL Path")


def _membership_tags(resource: Resource[Dataplane], networking: Networking) -> Iterable[Tags]:
    """Return the tag sets that the constraints of a mesh apply to."""
    if not is_pod(resource):
        return resource.spec.tag_sets
    # A pod gets a certificate even if its inbounds have no tags, or are all ignored.
    tag_sets = resource.spec.tag_sets or [inbound.tags or {} for inbound in networking.inbound]
    return [{**tags, **namespace_tag(resource.labels)} for tags in tag_sets]


def _membership(mesh_name: str, mesh: Mesh, tag_sets: Iterable[Tags]) -> Iterator[FieldError]:
    """Check that the mesh's constraints accept each tag set of a Dataplane.

    A set is accepted if it matches a requirement, or there are none, and matches no restriction.
    """
    constraints = mesh.constraints.dataplane_proxy if mesh.constraints else None
    if constraints is None:
        return
    for tags in tag_sets:
        subject = f'dataplane cannot be a member of mesh "{mesh_name}" because its tags "{_text(tags)}"'
        if constraints.requirements and not any(_matches(rule, tags) for rule in constraints.requirements):
            yield FieldError("mesh", f"{subject} does not fulfill any requirements defined on the Mesh")
        for rule in constraints.restrictions:
            if _matches(rule, tags):
                restricted = _text(rule.tags or {})
                yield FieldError(
                    "mesh", f'{subject} matches restricted tags "{restricted}" defined on the Mesh'
                )


def excludes_namespace(mesh: Mesh, namespace: str) -> bool:
    """Return whether a mesh's constraints refuse every pod of a namespace, whichever other tags it has."""
    constraints = mesh.constraints.dataplane_proxy if mesh.constraints else None
    if constraints is None:
        return False
    required = {(rule.tags or {}).get(K8S_NAMESPACE, _ANY) for rule in constraints.requirements}
    if required and required.isdisjoint((_ANY, namespace)):
        return True
    return any(_matches(rule, {K8S_NAMESPACE: namespace}) for rule in constraints.restrictions)


def _matches(rule: TagRule, tags: Mapping[str, str]) -> bool:
    return all(
        bool(tags.get(name)) if value == _ANY else tags.get(name) == value
        for name, value in (rule.tags or {}).items()
    )


def _text(tags: Mapping[str, str]) -> str:
    return " ".join(f"{name}={tags[name]}" for name in sorted(tags))


DATAPLANE = Kind(
    name="Dataplane",
    scope="mesh",
    path="dataplanes",
    short="dp",
    spec_type=Dataplane,
    selectors=("reachableBackends", "reachableServices"),
    wrapped=False,
    kds=Kds.ZONE_TO_GLOBAL,
    has_insight="DataplaneInsight",
    validate=validate,
    example="""
        # An instance of web that listens on port 9000, and calls backend at localhost:10001.
        name: web-1
        labels: {app: web, kuma.io/workload: web}
        networking:
          address: 10.0.0.7
          inbound:
          - port: 8080
            serviceAddress: 127.0.0.1
            servicePort: 9000
            tags: {kuma.io/service: web, kuma.io/protocol: http}
          outbound:
          - port: 10001
            backendRef: {kind: MeshService, name: backend, port: 8080}
    """,
)
