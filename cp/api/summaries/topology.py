"""`GET /topology`: all meshes, services and proxies; and the problems that their state shows, for `GET /problems`.

A client that has the topology of an earlier index sends it as `since`. Then `proxies` has only those that changed, and
`removed` the keys of those that are gone; `since` in the response is null if it is complete all the same.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Iterator

from aiohttp import web
from msgspec import to_builtins

from cp.api.administration.zone_links import known_links
from cp.api.context import Context
from cp.api.requests.consistency import read_number, view_for
from cp.api.requests.scope import in_scope, is_scoped, mesh_in_scope, within_scope
from cp.api.routing import Json, route
from cp.api.schemas import ANYTHING, NUMBER, READ, TEXT, TIME, array, obj, query
from cp.api.summaries.expirations import Expiration, diagnose_expirations
from cp.auth.rights import Right, Scope
from cp.diagnosis.analyzers.kubernetes import kubernetes_problems
from cp.enrollment.problems import admission_problems
from cp.runtime.settings.schema import Config
from cp.runtime.view.history import History
from cp.write.denied_traffic import denies_everything
from kds.link_status import count_of
from mesh.analysis.analyzers.log_files import unwritten_logs
from mesh.analysis.analyzers.opa import undecided_requests
from mesh.analysis.analyzers.proxy_state import (
    diagnose_topology,
    failed_resources,
    held_removals,
    mismatched_references,
    missing_identities,
    unenforced_policies,
    unreachable_external_services,
    unserved_inbounds,
    untrusted_zones,
)
from mesh.analysis.analyzers.proxyless import unsupported_workloads
from mesh.analysis.diagnostic import Diagnostic, by_urgency, diagnostic
from mesh.analysis.status.statuses import ineffective_policies
from mesh.analysis.topology import Topology, topology_of
from mesh.documents.codec import rfc3339
from mesh.kinds.mesh import Mesh
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View

_PROXY_KINDS = {each: kind for kind, insight in INSIGHT_OF_KIND.items() for each in (kind, insight)}
_NAMED = {"type": TEXT, "mesh": TEXT, "name": TEXT}
_ROWS = array(obj({**_NAMED, "zone": TEXT, "role": TEXT, "status": TEXT}))


class _LatestTopology:
    """Keeps the latest topology: all open pages ask for the same one, and the next reuses most of it."""

    def __init__(self) -> None:
        self._view: View | None = None
        self._topology = Topology()
        self._computing = asyncio.Lock()

    async def get(self, view: View, zone: str) -> Topology:
        async with self._computing:
            if view is not self._view:
                self._topology = await asyncio.to_thread(topology_of, view, zone, self._topology)
                self._view = view
            return self._topology


@route(
    "GET /topology",
    right=Right.READ,
    scope=Scope.MESH,
    tag="summaries",
    response=obj(
        {
            "index": NUMBER,
            "time": TIME,
            "zone": TEXT,
            "since": {"type": ["integer", "null"]},
        }
        | {"meshes": array(ANYTHING), "links": array(ANYTHING), "services": _ROWS, "proxies": _ROWS}
        | {"removed": array(array(TEXT))}
    ),
    parameters=[query("since", NUMBER, "only the proxies that changed after this index"), *READ],
)
async def get_topology(request: web.Request, context: Context) -> Json:
    """All meshes, services and proxies with their state."""
    since = read_number("since", request.query["since"]) if "since" in request.query else None
    view = await view_for(request, context)
    topology, time_ms = await topology_for(context, view), evaluation_time_ms(request, context, view)
    history, proxies = context.live.history, topology.proxies
    if since is None or not history.base_index <= since <= view.index:
        since, keys = None, list(proxies)
    else:
        keys = _changed_proxies(history, since, view.index)
    keys = [key for key in keys if in_scope(request, key)]
    body = {
        "index": view.index,
        "time": rfc3339(time_ms),
        "zone": own_zone(context),
        "since": since,
        "meshes": [_mesh(view, mesh) for mesh in within_scope(request, view.list("Mesh"))],
        "links": [] if is_scoped(request) else list(known_links(context.config, view)),
        "services": [service for service in topology.services if mesh_in_scope(request, service.mesh)],
        "proxies": [proxies[key] for key in keys if key in proxies],
        "removed": [list(key) for key in keys if key not in proxies],
    }
    return dict(to_builtins(body))


async def topology_for(context: Context, view: View) -> Topology:
    """Return the topology of a view, which the requests to one worker share."""
    return await context.state(_LatestTopology).get(view, own_zone(context))


def own_zone(context: Context) -> str:
    """Return the name of this zone; "" on Global."""
    return "" if context.config.mode == "global" else context.config.multizone.zone.name


def evaluation_time_ms(request: web.Request, context: Context, view: View) -> int:
    """Return the time at which certificates are checked: that of a past state, or now."""
    history = context.live.history
    past = (history.time_ms_at(view.index) or history.oldest_time_ms) if "at" in request.query else None
    return past or time.time_ns() // 1_000_000


def diagnose_state(
    context: Context, view: View, topology: Topology, time_ms: int, expiring: Iterable[Expiration]
) -> list[Diagnostic]:
    """Return the problems that follow from the state in the log, the most urgent first. It may run in a thread."""
    now_s, config, zone = time_ms / 1000, context.config, own_zone(context)
    holds = bool(zone) and config.xds_server.unreachable_proxies.hold_removals
    # Certificates are renewed without a quorum too, but that cannot be recorded.
    unrecorded = ("certificate-expired", "certificate-expiring") if context.live.stale_reason else ()
    return by_urgency(
        [
            *failed_resources(view),
            *(kubernetes_problems(view, zone) if config.on_kubernetes else ()),
            *(each for each in diagnose_topology(topology, now_s) if each.code not in unrecorded),
            *(held_removals(view, topology, zone) if holds else ()),
            *missing_identities(view, topology, on_global=config.mode == "global"),
            *unenforced_policies(view),
            *undecided_requests(view, topology),
            *unsupported_workloads(view),
            *untrusted_zones(view, zone),
            *(unwritten_logs(view, topology, zone, config.defaults.access_log_dirs) if zone else ()),
            *admission_problems(view, zone, now_s),
            *diagnose_expirations(expiring, now_s),
            *unreachable_external_services(view),
            *unserved_inbounds(view),
            *mismatched_references(view),
            *ineffective_policies(view, zone),
            *_of_meshes(view),
            *diagnose_links(config, view),
        ]
    )


def _of_meshes(view: View) -> Iterator[Diagnostic]:
    for mesh in view.list("Mesh"):
        if denies_everything(mesh.name, view):
            message = "has mTLS and no MeshTrafficPermission: all requests are denied"
            yield diagnostic("traffic-denied", ("Mesh", mesh.name, mesh.name, ""), message)


def diagnose_links(config: Config, view: View) -> Iterator[Diagnostic]:
    """Yield the problems of the links between Global and its zones."""
    for link in known_links(config, view):
        subject = "Zone", "", link.zone, link.zone
        if not link.connected:
            yield diagnostic("zone-disconnected", subject, "is not connected to Global", link.last_error)
        elif count := link.withheld + link.refused + count_of((*link.held, *link.held_by_peer)):
            yield diagnostic("zone-not-synchronised", subject, f"differs from Global in {count} resources")


def _changed_proxies(history: History, since: int, until: int) -> list[ResourceKey]:
    keys = {event.key for entry in history.between(since, until) for event in entry.commit.events}
    proxies = {
        ResourceKey(_PROXY_KINDS[kind], mesh, name) for kind, mesh, name in keys if kind in _PROXY_KINDS
    }
    return sorted(proxies)


def _mesh(view: View, mesh: Resource[Mesh]) -> Json:
    counts = {kind.name: view.count(kind.name, mesh.name) for kind in KINDS.values() if kind.path}
    return {
        "name": mesh.name,
        "mtls": mesh.spec.mtls.enabled_backend if mesh.spec.mtls else "",
        "meshServices": mesh.spec.mesh_services_mode,
        "resources": {kind: count for kind, count in counts.items() if count},
    }
