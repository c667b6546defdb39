"""Insights: counts of the contents of a mesh, of its services, and of all meshes.

Kuma stores these objects and recomputes them on timers.  Here they are functions of the resources, computed
for each request, so they are always current.  A stored one (a copy from another cluster) is returned
unchanged.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from mesh.kinds.base import required
from mesh.kinds.mesh import MESH, services_mode
from mesh.kinds.observability.insights import (
    MESH_INSIGHT,
    SERVICE_INSIGHT,
    DataplanesByType,
    DataplaneStat,
    DpVersions,
    MeshInsight,
    MeshMtls,
    Service,
    ServiceDataplanes,
    ServiceInsight,
    ServiceStat,
    ServiceType,
    Stat,
)
from mesh.kinds.proxies.dataplane import DATAPLANE, Dataplane
from mesh.kinds.services.meshservice import MESH_SERVICE, MeshServiceStatus
from mesh.overview import Status, dataplane_status, insight_of, zone_proxy_status, zone_status
from mesh.proxies.readiness import closed_ports_in, takes_traffic
from mesh.reader import Reader, indexed
from mesh.registry import KINDS
from mesh.resource import ROLE, ZONE_TAG, Resource
from raftmesh_base.json_types import Json

UNKNOWN_VERSION = "unknown"
# Kinds that hold observations are not counted.
_OBSERVED = frozenset(name for name in KINDS if name.endswith("Insight"))


class _Counts(Counter[Status]):
    """The number of proxies by status."""

    def stat(self) -> DataplaneStat:
        return DataplaneStat(
            total=self.total(),
            online=self[Status.ONLINE],
            offline=self[Status.OFFLINE],
            partially_degraded=self[Status.PARTIALLY_DEGRADED],
        )


class _Tally(dict[str, _Counts]):
    """Counts of proxies by a name, such as a version or a backend."""

    def add(self, name: str, status: Status) -> None:
        self.setdefault(name, _Counts())[status] += 1

    def stats(self) -> dict[str, DataplaneStat]:
        return {name: self[name].stat() for name in sorted(self)}


def all_services_name(mesh: str) -> str:
    """Return the name of the one ServiceInsight of a mesh."""
    return f"all-services-{mesh}"


# --- a mesh -------------------------------------------------------------------------------


def mesh_insight(reader: Reader, mesh: str) -> Resource:
    """Return the MeshInsight of a mesh."""
    return MESH_INSIGHT.get(reader, "", mesh) or Resource("MeshInsight", "", mesh, {}, _mesh(reader, mesh))


def _mesh(reader: Reader, mesh: str) -> MeshInsight:
    by_type = {"standard": _Counts(), "gateway_builtin": _Counts(), "gateway_delegated": _Counts()}
    kuma_dp, envoy, issued, supported = _Tally(), _Tally(), _Tally(), _Tally()
    for dataplane in DATAPLANE.list(reader, mesh):
        insight = insight_of(dataplane, reader)
        status, _ = dataplane_status(dataplane, insight)
        by_type[_proxy_type(dataplane)][status] += 1
        for tally, version in zip((kuma_dp, envoy), _versions(insight), strict=True):
            tally.add(version, status)
        if insight is not None and insight.spec.mtls is not None:
            issued.add(insight.spec.mtls.issued_backend, status)
            for backend in insight.spec.mtls.supported_backends:
                supported.add(backend, status)
    gateways = _Counts(by_type["gateway_builtin"] + by_type["gateway_delegated"])
    resources = _resources(reader, mesh)
    is_exclusive = services_mode(reader, mesh) == "Exclusive"
    return MeshInsight(
        dataplanes=_Counts(gateways + by_type["standard"]).stat(),
        dataplanes_by_type=DataplanesByType(
            gateway=gateways.stat(), **{name: found.stat() for name, found in by_type.items()}
        ),
        policies={kind: stat for kind, stat in resources.items() if KINDS[kind].is_policy},
        resources=resources,
        dp_versions=DpVersions(kuma_dp=kuma_dp.stats(), envoy=envoy.stats()),
        mtls=MeshMtls(issued_backends=issued.stats(), supported_backends=supported.stats()),
        services=None if is_exclusive else _service_stat(service_insight(reader, mesh)),
    )


def _proxy_type(dataplane: Resource[Dataplane]) -> str:
    if dataplane.spec.is_builtin_gateway:
        return "gateway_builtin"
    return "gateway_delegated" if dataplane.spec.is_delegated_gateway else "standard"


def _versions(insight: Resource | None) -> tuple[str, str]:
    """The versions of kuma-dp and Envoy, as reported by the latest connection."""
    subscriptions = insight.spec.subscriptions if insight is not None else ()
    version = subscriptions[-1].version if subscriptions else None
    versions = (version.kuma_dp, version.envoy) if version is not None else (None, None)
    kuma_dp, envoy = ((part.version if part is not None else "") or UNKNOWN_VERSION for part in versions)
    return kuma_dp, envoy


def _resources(reader: Reader, mesh: str) -> dict[str, Stat]:
    """The number of resources of each kind in a mesh. Kinds without any are left out."""
    kinds = (kind.name for kind in KINDS.values() if kind.scope == "mesh" and kind.path)
    totals = {kind: len(reader.list(kind, mesh)) for kind in kinds if kind not in _OBSERVED}
    return {kind: Stat(total=total) for kind, total in totals.items() if total}


def _service_stat(insight: Resource) -> ServiceStat:
    services = (insight.spec.services or {}).values()
    external = sum(service.service_type == "external" for service in services)
    return ServiceStat(total=len(services), internal=len(services) - external, external=external)


# --- services -----------------------------------------------------------------------------


def service_insight(reader: Reader, mesh: str) -> Resource:
    """Return a mesh's ServiceInsight, which summarizes each service that a `kuma.io/service` tag defines.

    A mesh that has only MeshServices has none but its delegated gateways, which get no MeshService.
    """
    name = all_services_name(mesh)
    stored = SERVICE_INSIGHT.get(reader, mesh, name)
    return stored or Resource(
        "ServiceInsight", mesh, name, {}, ServiceInsight(services=_services(reader, mesh))
    )


def _services(reader: Reader, mesh: str) -> dict[str, Service]:
    proxies: dict[str, list[tuple[Resource, Resource | None]]] = {}
    is_exclusive = services_mode(reader, mesh) == "Exclusive"
    for dataplane in DATAPLANE.list(reader, mesh):
        if is_exclusive and not dataplane.spec.is_delegated_gateway:
            continue
        insight = insight_of(dataplane, reader)
        for service in dataplane.spec.services:
            proxies.setdefault(service, []).append((dataplane, insight))
    return {service: _service(service, proxies[service]) for service in sorted(proxies)}


def one_service(reader: Reader, mesh: str, service: str) -> Service | None:
    """Return a service as in the ServiceInsight, read from its own proxies only; None if it has none."""
    dataplanes = indexed(reader, "dataplane_by_service", mesh, service)
    proxies = [(dataplane, insight_of(dataplane, reader)) for dataplane in dataplanes]
    return _service(service, proxies) if proxies else None


def _service(service: str, proxies: list[tuple[Resource, Resource | None]]) -> Service:
    online = sum(_serves(dataplane, insight, service) for dataplane, insight in proxies)
    backends = Counter(
        insight.spec.mtls.issued_backend
        for _, insight in proxies
        if insight is not None and insight.spec.mtls is not None
    )
    return Service(
        status="online" if online == len(proxies) else "partially_degraded" if online else "offline",
        dataplanes=ServiceDataplanes(total=len(proxies), online=online, offline=len(proxies) - online),
        issued_backends=dict(backends) or None,
        service_type=_service_type(proxies[0][0]),
        zones=tuple(sorted({zone for dataplane, _ in proxies for zone in _zones(dataplane, service)})),
    )


def _serves(dataplane: Resource[Dataplane], insight: Resource | None, service: str) -> bool:
    """Whether a proxy is connected and has a ready inbound of the service."""
    if insight is None or not insight.spec.is_online:
        return False
    networking = required(dataplane.spec.networking)
    closed = closed_ports_in(dataplane, insight)
    if networking.gateway is not None:
        return not closed.all
    return any(
        inbound.service == service and takes_traffic(inbound, closed) for inbound in networking.inbound
    )


def _service_type(dataplane: Resource[Dataplane]) -> ServiceType:
    """The type of a service, given one of its proxies."""
    if dataplane.spec.is_builtin_gateway:
        return "gateway_builtin"
    return "gateway_delegated" if dataplane.spec.is_delegated_gateway else "internal"


def _zones(dataplane: Resource[Dataplane], service: str) -> Iterator[str]:
    if dataplane.zone:
        yield dataplane.zone
        return
    for tags in dataplane.spec.tag_sets:
        if tags.get(ZONE_TAG):
            yield tags[ZONE_TAG]


# --- everything ---------------------------------------------------------------------------


def global_insight(reader: Reader, now: str) -> Json:
    """Return the body of `/global-insight`.

    Args:
        now: The time of the response, in RFC 3339 format.
    """
    meshes = [mesh_insight(reader, mesh.name).spec for mesh in MESH.list(reader)]
    services = [service for mesh in MESH.list(reader) for service in _counted_services(reader, mesh.name)]
    resources = _added((insight.resources for insight in meshes), reader)
    return {
        "createdAt": now,
        "meshes": {"total": len(meshes)},
        "zones": _zones_json(reader),
        "dataplanes": _dataplanes_json(meshes),
        "services": _services_json(services),
        "policies": {
            "total": sum(stat.total for summary in meshes for stat in (summary.policies or {}).values())
        },
        "resources": {kind: {"total": resources[kind]} for kind in sorted(resources)},
    }


def _counted_services(reader: Reader, mesh: str) -> Iterator[Service]:
    """Yield the type and status of each service of a mesh. MeshServices count where they have replaced the tags."""
    yield from (service_insight(reader, mesh).spec.services or {}).values()
    if services_mode(reader, mesh) != "Exclusive":
        return
    yield from (Service(service_type="external") for _ in reader.list("MeshExternalService", mesh))
    for service in MESH_SERVICE.list(reader, mesh):
        proxies = (service.status or MeshServiceStatus()).dataplane_proxies
        online = min(proxies.connected, proxies.healthy)
        if not online:
            yield Service(status="offline")
        else:
            # The instances that do not hold a role are no fault.
            expected = proxies.connected if ROLE in service.labels else online
            yield Service(status="online" if expected == proxies.total else "partially_degraded")


def _added(counted: Iterable[Mapping[str, Stat] | None], reader: Reader) -> Counter[str]:
    """Count the resources of each kind across all meshes, including the kinds of global scope."""
    totals: Counter[str] = Counter()
    for stats in counted:
        totals.update({kind: stat.total for kind, stat in (stats or {}).items()})
    for kind in KINDS.values():
        if kind.scope == "global" and kind.path and kind.name not in _OBSERVED:
            totals[kind.name] += len(reader.list(kind.name))
    return +totals


def _zones_json(reader: Reader) -> Json:
    def count(kind: str) -> Json:
        resources = reader.list(kind)
        online = sum(_is_online(resource, insight_of(resource, reader)) for resource in resources)
        return {"online": online, "total": len(resources)}

    return {
        "controlPlanes": count("Zone"),
        "zoneIngresses": count("ZoneIngress"),
        "zoneEgresses": count("ZoneEgress"),
    }


def _is_online(resource: Resource, insight: Resource | None) -> bool:
    status = zone_status(resource, insight) if resource.kind == "Zone" else zone_proxy_status(insight)
    return status is Status.ONLINE


def _dataplanes_json(meshes: Iterable[MeshInsight]) -> Json:
    """Count the proxies in each status: in total, as in Kuma 3.0, and by proxy type, as in 2.14."""
    by_type = [insight.dataplanes_by_type or DataplanesByType() for insight in meshes]
    stats = (
        stat
        for counts in by_type
        for stat in (counts.standard, counts.gateway_builtin, counts.gateway_delegated)
    )
    return {
        **_sum(stats),
        "standard": _sum(counts.standard for counts in by_type),
        "gatewayBuiltin": _sum(counts.gateway_builtin for counts in by_type),
        "gatewayDelegated": _sum(counts.gateway_delegated for counts in by_type),
    }


def _sum(stats: Iterable[DataplaneStat | None]) -> Json:
    present = [stat for stat in stats if stat is not None]
    return {
        "online": sum(stat.online for stat in present),
        "offline": sum(stat.offline for stat in present),
        "partiallyDegraded": sum(stat.partially_degraded for stat in present),
        "total": sum(stat.total for stat in present),
    }


def _services_json(services: list[Service]) -> Json:
    def states(kind: ServiceType) -> Json:
        counts = Counter(s.status for s in services if s.service_type == kind)
        return {
            "online": counts["online"],
            "offline": counts["offline"],
            "partiallyDegraded": counts["partially_degraded"],
            "total": counts.total(),
        }

    return {
        "internal": states("internal"),
        "external": {"total": states("external")["total"]},
        "gatewayBuiltin": states("gateway_builtin"),
        "gatewayDelegated": states("gateway_delegated"),
    }
