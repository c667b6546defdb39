"""Backends: the clusters to which an outbound and its routes lead.

A destination is referred to by a resource (MeshService and its siblings), or by the tags of inbounds
(`kuma.io/service` and more). A route may contain both. `Backends` collects the references, so that the derivation of
a listener also returns all clusters to which it refers (make before break needs both).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

import msgspec

from mesh import naming
from mesh.kinds.services.meshservice import is_generated
from mesh.kinds.services.service_key import ServiceKey
from mesh.policy.fallbacks import CIRCUIT_BREAKER, INACTIVE, LOAD_BALANCING
from mesh.policy.matching.destination import may_be_tag, resolve_backend
from mesh.policy.metadata import Meta, with_section
from mesh.proxies.capabilities import UNKNOWN, Capabilities, Counting
from mesh.proxies.coverage import has_issuing_identity
from mesh.proxies.external_access import is_open_to_all
from mesh.proxies.types import EGRESS_SERVICE
from mesh.records.outside_backends import record_name
from mesh.registry import ROUTE_KINDS
from mesh.resource import SERVICE_TAG
from xds.engine import Context, Query, derivation
from xds.envoy.messages.cluster_names import tagged_cluster_name
from xds.envoy.policies import hooks
from xds.envoy.policies.circuitbreaker import detects_outliers
from xds.envoy.policies.healthcheck import sends_requests
from xds.envoy.resources import assignments, remote_instances, zone_failover
from xds.envoy.resources.external_service import (
    client_secret,
    client_secret_name,
    egress_ids,
    external_cluster,
    has_namesake,
    presents_certificate,
)
from xds.envoy.resources.outbound import backend_cluster
from xds.envoy.resources.split_clusters import with_split
from xds.model.external_service import External
from xds.model.fallbacks import activate_fallbacks
from xds.model.identity import tls
from xds.model.identity.server_identities import answering, service_certified, service_ids
from xds.model.identity.server_names import server_names
from xds.model.inputs import policy_config, policy_sets
from xds.model.inputs.client import Client
from xds.model.inputs.endpoints import falls_back_to_tcp
from xds.model.inputs.facts import (
    HTTP2_PROTOCOLS,
    Destination,
    DestinationPort,
    Pairs,
    destination,
    is_http,
    mesh_facts,
    pairs,
)
from xds.model.inputs.kubernetes_services import (
    of_destination,
    of_tags,
    outside_protocol,
    with_affinity,
)
from xds.model.inputs.localities import ClientLocality
from xds.model.inputs.other_zones import has_local_member, is_in_other_zones, local_split, other_zones
from xds.model.inputs.policy_config import KindConfigs
from xds.model.inputs.protocols import service_exists, service_protocol
from xds.model.inputs.roles import role_of, tagged_role
from xds.model.inputs.versions import global_split, tagged_split
from xds.model.outbound import Backend, FailoverClusters
from xds.model.routes import Route
from xds.model.telemetry import TelemetrySource
from xds.model.unmeshed import kubernetes_ports, with_unmeshed
from xds.types import CLUSTER, ENDPOINT, SECRET, OwnFields

# Gateways accept untrusted clients, so the data buffered per connection is limited.
GATEWAY_BUFFER_BYTES = 32_768


class Item(NamedTuple):
    """An entry in a proxy's plan: an Envoy resource's type and name, and the query that derives it.

    Attributes:
        origin: The origin by which a MeshProxyPatch selects it, if that differs from its derivation's default.
        own: The proxy-specific fields of a listener whose other fields are shared.
    """

    type_url: str
    name: str
    query: Query
    origin: str = ""
    own: OwnFields | None = None


class Profile(msgspec.Struct, frozen=True, cache_hash=True):
    """The client settings that determine its outbound resources. Proxies with equal profiles share those resources.

    Attributes:
        policies: The policies that select the client.
        proxy: The proxy-wide policy configs that affect listeners.
        source: The client's identity in telemetry; set only if a policy needs it.
        tls_config: Its MeshTLS config.
        client_tags: The tags that it sends with requests.
        tags: Its tags; set only if a policy uses them for load balancing or health checks.
        zone_first: Whether it prefers endpoints in its own zone even without a policy.
        unified: Whether the resources have unified names. Some cannot, even if the proxy has that capability.
        gateway: For a builtin gateway, the tags of its listener, which has its own clusters.
        is_3_0: Whether the rules of Kuma 3.0 apply.
        log_dirs: The directories in which policies may write logs.
        direct: The external services that list it as a client that may connect directly.
        proxyless: Whether it is a gRPC library instead of Envoy.
        namespace_tags: The tags that it sends only to the namespaces that inject faults by tags.
        networks: Its container networks.
    """

    mesh: str
    zone: str
    policies: policy_sets.PolicySet
    security: tls.Security | None = None
    bind: bool = True
    unified: bool = False
    capabilities: Capabilities = UNKNOWN
    proxy: KindConfigs = ()
    source: TelemetrySource | None = None
    tls_config: KindConfigs = ()
    client_tags: Pairs = ()
    tags: Pairs = ()
    zone_first: bool = False
    gateway: Pairs | None = None
    ipv6: bool = True
    system_ca: str = ""
    is_3_0: bool = False
    log_dirs: tuple[str, ...] = ()
    direct: tuple[str, ...] = ()
    peer_drain_s: int = 0  # see Client
    proxyless: bool = False
    namespace_tags: Pairs = ()
    networks: tuple[str, ...] = ()


def cluster_name(facts: Destination, port: DestinationPort, profile: Profile) -> str:
    """Return a client's cluster name for a destination port. A gateway's includes a hash of its listener tags."""
    name = shared_cluster_name(facts, port, unified=profile.unified and profile.gateway is None)
    return tagged_cluster_name({SERVICE_TAG: name}, dict(profile.gateway or ()))


def instance_cluster_name(balanced_cluster: str) -> str:
    """Return the name of the original-destination cluster that corresponds to a load-balanced cluster."""
    return tagged_cluster_name({SERVICE_TAG: balanced_cluster}, {"address": "original"})


def shared_cluster_name(facts: Destination, port: DestinationPort, *, unified: bool) -> str:
    """Return the cluster name that all proxies except builtin gateways use for a destination port."""
    if unified:
        return with_section(facts.envoy_kri, port.section)
    return naming.cluster_name(facts.envoy_identifier, port.number)


def port_configs(ctx: Context, profile: Profile, facts: Destination, port: DestinationPort) -> KindConfigs:
    """Return the policy configs of a client for one port of a destination."""
    configs = policy_sets.destination_configs(ctx, profile.policies, facts.kri, port.section)
    # gRPC cannot hash the client's address.
    return configs if profile.proxyless else with_affinity(ctx, of_destination(facts, port.number), configs)


def tagged_configs(ctx: Context, profile: Profile, tags: Pairs) -> KindConfigs:
    """Return the policy configs of a client for the inbounds with certain tags."""
    configs = policy_sets.service_configs(ctx, profile.policies, dict(tags).get(SERVICE_TAG, ""))
    return configs if profile.proxyless else with_affinity(ctx, of_tags(profile.mesh, tags), configs)


class Backends:
    """Resolves references to clusters, and collects the resources that they need."""

    def __init__(self, ctx: Context, profile: Profile, *, legacy: bool) -> None:
        self._ctx = ctx
        # Clear the fields that affect only listeners, so that more clients share the clusters.
        self._profile = msgspec.structs.replace(
            profile,
            bind=True,
            proxy=(),
            source=None,
            client_tags=(),
            namespace_tags=(),
        )
        self._legacy = legacy
        self._items: dict[str, tuple[Item, ...]] = {}
        self._configs: dict[str, Callable[[], KindConfigs]] = {}
        self._namespaces: set[str] = set()  # "*" for a service that can have members in any namespace

    def tags_to_send(self, profile: Profile) -> Pairs:
        """Return the tags that a client sends with its requests to these backends."""
        if profile.client_tags or not profile.namespace_tags:
            return profile.client_tags
        receivers = {"*", *policy_sets.fault_namespaces(self._ctx, profile.mesh)}
        return profile.namespace_tags if self._namespaces & receivers else ()

    def configs_of(self, cluster: str) -> KindConfigs:
        """Return the policy configs for the destination of a cluster; none if it has not been added."""
        return self._configs[cluster]() if cluster in self._configs else ()

    def items(self) -> Iterator[Item]:
        """Yield the clusters and assignments of all references, in their order."""
        for items in self._items.values():
            yield from items

    @property
    def has_role(self) -> bool:
        """Whether one of the clusters asks for a role."""
        return any(isinstance(arg, Backend) and arg.role for item in self.items() for arg in item.query.args)

    def failover_clusters(self, routes: Iterable[Route]) -> FailoverClusters:
        """Return those of the routes' clusters for which a listener needs the zone failover filter."""
        clusters = []
        for name in sorted({split.cluster for route in routes for split in route.splits}):
            for item in self._items.get(name, ()):
                match item.query.args:
                    case (Backend(needs_failover_filter=True) as backend,):
                        clusters.append((name, backend.has_zone_subsets))
        return tuple(clusters)

    def add_port(self, facts: Destination, port: DestinationPort, *, keeps_address: bool = False) -> str:
        """Add the cluster for a destination port, and return its name.

        Args:
            keeps_address: Whether to connect to the address that the client called, instead of load balancing.
        """
        name = cluster_name(facts, port, self._profile)
        derive_items = backend_items
        if keeps_address:
            name = instance_cluster_name(name)
            derive_items = _instance_items
        self._namespaces.add("*" if facts.kind == "MeshMultiZoneService" else facts.namespace)
        if name not in self._items:
            self._items[name] = derive_items(self._ctx, self._profile, facts.kind, facts.name, port.number)
            self._configs[name] = partial(port_configs, self._ctx, self._profile, facts, port)
        return name

    def add_service(self, tags: Pairs) -> str:
        """Add the cluster for the inbounds with these tags, and return its name."""
        named = dict(tags)
        self._namespaces.add(ServiceKey.from_tag(self._profile.mesh, named.get(SERVICE_TAG, "")).namespace)
        name = tagged_cluster_name(named, dict(self._profile.gateway or ()))
        if name not in self._items:
            self._items[name] = service_backend_items(self._ctx, self._profile, name, tags)
            self._configs[name] = partial(tagged_configs, self._ctx, self._profile, tags)
        return name

    def add_outside(self, ref: Mapping[str, Any]) -> str:
        """Add a gateway's cluster for a Kubernetes Service outside the mesh; return its name, or "" if none fits."""
        record = record_name(ref)
        if self._profile.gateway is None or not outside_protocol(self._ctx, record):
            return ""
        service = f"{ref['name']}_{ref['namespace']}_outside_{ref['port']}"
        cluster = tagged_cluster_name({SERVICE_TAG: service}, dict(self._profile.gateway))
        if cluster not in self._items:
            self._items[cluster] = outside_backend_items(self._ctx, self._profile, cluster, record)
        return cluster

    def add_ref(self, kri: str, ref: Mapping[str, Any], *, http: bool = False) -> str:
        """Add the cluster for a route's backendRef, and return its name; "" if the destination does not exist.

        Args:
            kri: The identifier of the route policy that contains the reference.
            http: Whether to accept only HTTP destinations.
        """
        if self._by_tags(ref):
            service = ref.get("name") or ""
            if http and not is_http(service_protocol(self._ctx, self._profile.mesh, service)):
                return ""
            return self.add_service(pairs({SERVICE_TAG: service, **(ref.get("tags") or {})}))
        section = ref.get("sectionName") or ""
        route = _route_meta(self._ctx, self._profile.mesh, kri)
        for target in resolve_backend(self._ctx, route, {**ref, "sectionName": ""}, self._profile.zone):
            facts = destination(self._ctx, target.meta.kind, self._profile.mesh, target.meta.name)
            port = None
            if facts is not None:
                port = facts.section(section) if section else facts.port(ref.get("port"))
            if facts is not None and port is not None and (is_http(port.protocol) or not http):
                return self.add_port(facts, port)
        return ""

    def _by_tags(self, ref: Mapping[str, Any]) -> bool:
        """Return whether a backendRef names a `kuma.io/service` tag instead of a resource.

        A MeshServiceSubset always does. A reference without port and labels does if such a service exists, or if the
        outbound itself is tag-based.
        """
        if ref["kind"] == "MeshServiceSubset":
            return True
        if not may_be_tag(ref):
            return False
        return self._legacy or service_exists(self._ctx, self._profile.mesh, ref.get("name") or "")


@derivation
def _route_meta(ctx: Context, mesh: str, kri: str) -> Meta:
    """Return a route policy's metadata by its KRI. Its backendRef names resolve to resources of the same origin."""
    # Not parse_kri: names of meshes and display names may contain underscores.
    parts = kri.removesuffix("_").split("_")
    for kind in sorted(ROUTE_KINDS):
        for start in range(5, len(parts)):
            for key in ctx.lookup("by_display_name", kind, mesh, "_".join(parts[start:])):
                route = policy_config.policy_of(ctx, *key)
                if route is not None and route.meta.kri == kri:
                    return route.meta
    return Meta("MeshHTTPRoute", mesh, "", {})


# --- destinations that are resources ---------------------------------------------------------------


@derivation
def backend_items(ctx: Context, profile: Profile, kind: str, name: str, port_number: int) -> tuple[Item, ...]:
    """Return the cluster and the assignment for one port of a destination."""
    facts = destination(ctx, kind, profile.mesh, name)
    port = facts.port(port_number) if facts is not None else None
    if facts is None or port is None:
        return ()
    policies = port_configs(ctx, profile, facts, port)
    external = kind == "MeshExternalService"
    ids = _egress_ids(ctx, profile, facts) if external else None
    if external and ids is None:
        return _direct_items(ctx, profile, facts, port, policies)
    backend = _backend(ctx, profile, facts, port, policies, ids or ())
    may_differ = kind == "MeshService" and port.protocol == "http" and is_generated(dict(facts.labels))
    if may_differ and not backend.remote and falls_back_to_tcp(ctx, profile.mesh, name, port_number):
        # Their proxies would pass HTTP/2 on to the application. A new protocol for the port would drain its callers.
        backend = msgspec.structs.replace(backend, http2=False)
    place = replace(locality_of(profile, policies), zone_first=True, networks=profile.networks)
    if backend.remote and not external and not profile.proxyless:
        backend, place = remote_instances.with_slots(ctx, backend, place, facts, port_number)
    if not external and remote_instances.may_eject(backend):
        backend, place = _with_fallbacks(profile, backend, place)
    backend, place = _with_role(profile, backend, place, role_of(ctx, kind, profile.mesh, name, profile.zone))
    if kind == "MeshMultiZoneService":
        may_leave = _may_leave_zone(ctx, profile, backend, name)
        backend, place = zone_failover.with_failover(backend, place, may_leave=may_leave)
    backend, place = with_split(backend, place, local_split(ctx, kind, profile.mesh, name, profile.zone))
    services = kubernetes_ports(ctx, facts, port_number)
    backend, place = with_unmeshed(ctx, backend, place, services, is_proxyless=profile.proxyless)
    query = assignments.assignment.query(backend.name, kind, profile.mesh, name, port_number, place)
    return eds_items(ctx, backend, query)


def _may_leave_zone(ctx: Context, profile: Profile, backend: Backend, service: str) -> bool:
    """Return whether a client must be ready to choose between the local and remote parts of a MeshMultiZoneService."""
    if Counting.LEAN not in profile.capabilities.counting:
        # It may have no filter discovery, so enabling the filter later would drain its listener.
        return True
    return bool(backend.slot_counts) and has_local_member(ctx, profile.mesh, service, profile.zone)


@derivation
def _instance_items(
    ctx: Context, profile: Profile, kind: str, name: str, port_number: int
) -> tuple[Item, ...]:
    """Return the cluster that connects to the called address, and requires the destination's identity there."""
    facts = destination(ctx, kind, profile.mesh, name)
    port = facts.port(port_number) if facts is not None else None
    if facts is None or port is None:
        return ()
    configs = port_configs(ctx, profile, facts, port)
    # These kinds choose among endpoints, and this cluster has none.
    policies = tuple(pair for pair in configs if pair[0] not in (LOAD_BALANCING, "MeshHealthCheck"))
    backend = _backend(ctx, profile, facts, port, policies, ())
    backend = msgspec.structs.replace(backend, name=instance_cluster_name(backend.name), keeps_address=True)
    return (Item(CLUSTER, backend.name, backend_cluster.query(backend)),)


def _backend(
    ctx: Context,
    profile: Profile,
    facts: Destination,
    port: DestinationPort,
    policies: KindConfigs,
    egress_ids: tuple[str, ...],
) -> Backend:
    return msgspec.structs.replace(
        backend_of(profile, cluster_name(facts, port, profile), port.protocol, policies),
        tls=_upstream_tls(ctx, profile, facts, port, egress_ids),
        http2=_http2(profile, port.protocol, external=facts.kind == "MeshExternalService"),
        remote=facts.kind == "MeshMultiZoneService" or facts.zone not in ("", profile.zone),
    )


def backend_of(profile: Profile, name: str, protocol: str, policies: KindConfigs) -> Backend:
    """Return the inputs of a client's cluster for a destination in its own zone, without TLS."""
    return Backend(
        name=name,
        protocol=protocol,
        http2=_http2(profile, protocol),
        buffer_limit_bytes=0 if profile.gateway is None else GATEWAY_BUFFER_BYTES,
        configs=policy_config.only(policies, hooks.CLUSTER.sidecar_kinds),
        log_dirs=profile.log_dirs,
        caps_rto=profile.capabilities.caps_rto,
        peer_drain_s=profile.peer_drain_s,
        tls_config=profile.tls_config,
        client_tags=_client_tags(profile, policies, protocol),
        keeps_http_version=bool(profile.networks) and protocol == "http",
    )


def _with_fallbacks(
    profile: Profile, backend: Backend, place: ClientLocality
) -> tuple[Backend, ClientLocality]:
    """Enable default outlier detection and load balancing for a destination whose endpoints may be ejected."""
    if profile.proxyless:
        return backend, place  # gRPC has neither these detectors nor a panic mode
    configs, kinds = activate_fallbacks(backend.configs, backend.protocol)
    backend = msgspec.structs.replace(backend, configs=configs, fallbacks=kinds)
    return backend, replace(place, ejects_by_default=CIRCUIT_BREAKER in kinds)


def _with_role(
    profile: Profile, backend: Backend, place: ClientLocality, role: str
) -> tuple[Backend, ClientLocality]:
    """Make a cluster ask for a role, if it has one. gRPC's library cannot, so it only follows the control plane."""
    if not role or not backend.tls or profile.proxyless:
        return backend, place
    fallbacks = tuple(fallback for fallback in backend.fallbacks if fallback != CIRCUIT_BREAKER)
    backend = msgspec.structs.replace(backend, role=role, fallbacks=fallbacks)
    return backend, replace(place, asks_for_role=True, ejects_by_default=True)


def eds_items(ctx: Context, backend: Backend, assignment: Query) -> tuple[Item, Item]:
    """Return the plan items for an EDS cluster and its load assignment, with health checks if the latter needs them."""
    name = assignments.name_of(ctx, assignment)
    if name != backend.name:
        backend = msgspec.structs.replace(backend, checked=True)
    return Item(CLUSTER, backend.name, backend_cluster.query(backend)), Item(ENDPOINT, name, assignment)


def _http2(profile: Profile, protocol: str, *, external: bool = False) -> bool | None:
    """Return whether a cluster uses HTTP/2; None if it carries no HTTP.

    Sidecars always use HTTP/2 between each other. Gateways use it only if the service supports it.
    """
    if profile.gateway is None:
        return not external or protocol in HTTP2_PROTOCOLS
    return protocol in HTTP2_PROTOCOLS if is_http(protocol) else None


def _upstream_tls(
    ctx: Context, profile: Profile, facts: Destination, port: DestinationPort, egress_ids: tuple[str, ...]
) -> tls.UpstreamTls | None:
    """The TLS settings for a port of a destination; None for plain text."""
    if profile.security is None:
        return None
    key = (facts.kind, facts.mesh, facts.name)
    target = answering(ctx, *key, profile.zone) or facts
    readable = profile.security.spiffe
    if facts.kind == "MeshExternalService":  # the egress decides
        readable = _has_own_egress(ctx, profile) or has_namesake(ctx, facts.mesh, facts.name)
    names = server_names(ctx, *key, port.number, profile.zone, readable)
    if names is None:
        return None
    return tls.upstream_tls(profile.security, target, names.default, egress_ids, names.by_zone)


def _client_tags(profile: Profile, policies: KindConfigs, protocol: str) -> Pairs:
    """Return the client tags that a destination's health checks send; empty unless they are HTTP checks."""
    return profile.tags if sends_requests(policies, protocol) else ()


def _egress_ids(ctx: Context, profile: Profile, facts: Destination) -> tuple[str, ...] | None:
    """Return the egress SPIFFE IDs that a client accepts for an external service, even if no egress exists yet.

    Returns None if the sidecar connects to the service directly.
    """
    if _is_direct(ctx, profile, facts):
        return None
    if _has_own_egress(ctx, profile):
        return egress_ids(ctx, profile.mesh, profile.zone)
    # A ZoneEgress always has a certificate of `Mesh.mtls`.
    return (naming.service_id(profile.mesh, EGRESS_SERVICE),)


def _has_own_egress(ctx: Context, profile: Profile) -> bool:
    """Return whether a client uses its mesh's egress Dataplanes, because some exist or no ZoneEgress can serve it."""
    if profile.security is None:
        return False
    return not profile.security.has_mesh_ca or bool(egress_ids(ctx, profile.mesh, profile.zone))


def is_traced_by_egress(ctx: Context, profile: Profile, facts: Destination) -> bool:
    """Whether requests to a destination leave through an egress that is a Dataplane, to which a MeshTrace applies."""
    if facts.kind != "MeshExternalService":
        return False
    return _has_own_egress(ctx, profile) and not _is_direct(ctx, profile, facts)


def _is_direct(ctx: Context, profile: Profile, facts: Destination) -> bool:
    """Whether a client may connect to an external service, and neither the mesh nor the service demands an egress."""
    settings, service = mesh_facts(ctx, profile.mesh), ctx.get(facts.kind, facts.mesh, facts.name)
    if settings is None or service is None:
        return False
    if profile.security is not None and (settings.zone_egress or facts.zone not in ("", profile.zone)):
        return False
    is_plain = profile.security is None and (
        settings.sends_plain or not has_issuing_identity(ctx, profile.mesh)
    )
    return facts.name in profile.direct or is_open_to_all(ctx, service, is_plain=is_plain)


def _direct_items(
    ctx: Context, profile: Profile, facts: Destination, port: DestinationPort, policies: KindConfigs
) -> tuple[Item, ...]:
    """The resources for an external service to which the sidecar connects itself."""
    external = External(
        name=cluster_name(facts, port, profile),
        mesh=profile.mesh,
        service=facts.name,
        protocol=port.protocol,
        ipv6=profile.ipv6,
        system_ca=profile.system_ca,
        configs=policy_config.only(policies, hooks.CLUSTER.sidecar_kinds),
        log_dirs=profile.log_dirs,
        caps_rto=profile.capabilities.caps_rto,
        client_tags=_client_tags(profile, policies, port.protocol),
    )
    return _external_items(ctx, external)


def egress_items(
    ctx: Context, client: Client, name: str, facts: Destination, port: DestinationPort, policies: KindConfigs
) -> tuple[Item, ...]:
    """Return the resources with which an egress connects to an external service."""
    external = External(
        name=name,
        mesh=facts.mesh,
        service=facts.name,
        protocol=port.protocol,
        ipv6=client.ipv6,
        system_ca=client.system_ca_path,
        configs=policy_config.only(policies, hooks.CLUSTER.sidecar_kinds),
        log_dirs=client.log_dirs,
        caps_rto=client.capabilities.caps_rto,
    )
    return _external_items(ctx, external)


def _external_items(ctx: Context, external: External) -> tuple[Item, ...]:
    """Return the cluster that connects to an external service, and the secret with its client key, if it has one."""
    mesh, service = external.mesh, external.service
    cluster = Item(CLUSTER, external.name, external_cluster.query(external))
    if not presents_certificate(ctx, mesh, service):
        return (cluster,)
    return cluster, Item(SECRET, client_secret_name(mesh, service), client_secret.query(mesh, service))


# --- services known by tags ------------------------------------------------------------------------


@derivation
def service_backend_items(ctx: Context, profile: Profile, name: str, tags: Pairs) -> tuple[Item, ...]:
    """Return the cluster and the assignment for inbounds with certain tags."""
    named = dict(tags)
    service = named.get(SERVICE_TAG, "")
    policies = tagged_configs(ctx, profile, tags)
    upstream = None
    security = profile.security
    if security is not None and (
        not security.permissive or service_certified(ctx, profile.mesh, service, profile.zone)
    ):
        sni = naming.sni_of_tags(named, profile.mesh)
        ids = service_ids(ctx, profile.mesh, service, profile.zone) if security.trusts_spiffe_ids else ()
        upstream = security.as_client((*ids, naming.service_id(profile.mesh, service)), sni)
    backend = backend_of(profile, name, service_protocol(ctx, profile.mesh, service), policies)
    backend = msgspec.structs.replace(backend, tls=upstream, remote=bool(other_zones(ctx, profile.zone)))
    place = replace(locality_of(profile, policies), networks=profile.networks)
    is_remote = is_in_other_zones(ctx, profile.mesh, service, profile.zone)
    backend, place = _with_fallbacks(profile, backend, place)
    backend, place = _with_role(profile, backend, place, tagged_role(ctx, profile.mesh, service))
    spans_zones = is_remote and global_split(ctx, profile.mesh, service) is not None
    split = tagged_split(ctx, profile.mesh, service)
    backend, place = with_split(backend, place, split, spans_zones=spans_zones)
    services = [of_tags(profile.mesh, tags)]
    backend, place = with_unmeshed(ctx, backend, place, services, is_proxyless=profile.proxyless)
    query = assignments.service_assignment.query(name, profile.mesh, tags, place)
    return eds_items(ctx, backend, query)


@derivation
def outside_backend_items(ctx: Context, profile: Profile, cluster: str, record: str) -> tuple[Item, ...]:
    """Return the cluster and the assignment for a gateway's backend outside the mesh, in plain text."""
    protocol = outside_protocol(ctx, record)
    policies = policy_sets.service_configs(ctx, profile.policies, "")
    backend = backend_of(profile, cluster, protocol, policies)
    backend = msgspec.structs.replace(backend, client_tags=(), has_unmeshed=True)
    backend, place = _with_fallbacks(profile, backend, locality_of(profile, policies))
    return eds_items(ctx, backend, assignments.outside_assignment.query(cluster, record, place))


def locality_of(profile: Profile, policies: KindConfigs) -> ClientLocality:
    """Return the client's zone and locality-aware load balancing settings, which shape a destination's assignment."""
    config = policy_config.raw_config("MeshLoadBalancingStrategy", policies)
    awareness = (config or {}).get("localityAwareness")
    cross_zone = profile.security is not None
    ejects = detects_outliers(policies)
    if awareness is None:
        # As in Kuma, any policy of this kind makes a client prefer its zone. The fallback policy does not.
        zone_first = profile.zone_first or (config is not None and config.keys() != {INACTIVE})
        return ClientLocality(profile.zone, zone_first=zone_first, cross_zone=cross_zone, ejects=ejects)
    near = (awareness.get("localZone") or {}).get("affinityTags") or ()
    wanted = {tag["key"] for tag in near}
    tags = tuple(pair for pair in profile.tags if pair[0] in wanted)
    return ClientLocality(
        profile.zone, policy_config.text_of(awareness), profile.zone_first, cross_zone, tags, ejects
    )
