"""`GET /topology`: all meshes, services and proxies.

A client that has the topology of an earlier index sends it as `since`. Then `proxies` has only those that changed, and
`removed` the keys of those that are gone; `since` in the response is null if it is complete all the same.
"""

import time

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import is_index, read_number, read_time_ms, view_for
from cp.api.requests.scope import in_scope, is_scoped, mesh_in_scope, within_scope
from cp.api.routing import route
from cp.api.schemas import NUMBER, READ, query
from cp.auth.rights import Right, Scope
from cp.runtime.view.history import History
from cp.zones.links import disconnected_zones, known_links, public_state
from mesh.analysis.topology import Topology
from mesh.documents.codec import rfc3339
from mesh.kinds.mesh import Mesh
from mesh.proxies.coverage import mtls_issuer, permissive_policies
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from observe.diagnosis.diagnostician import topology_for
from observe.zones.disconnected import with_unknown_zones
from raftmesh_api.topology import GET_TOPOLOGY, MeshSummary, MeshTopology

_PROXY_KINDS = {
    stored_kind: kind for kind, insight in INSIGHT_OF_KIND.items() for stored_kind in (kind, insight)
}


@route(
    GET_TOPOLOGY,
    right=Right.READ,
    scope=Scope.MESH,
    tag="summaries",
    parameters=[query("since", NUMBER, "only the proxies that changed after this index"), *READ],
)
async def get_topology(request: web.Request, context: Context) -> MeshTopology:
    """All meshes, services and proxies with their state."""
    since = read_number("since", request.query["since"]) if "since" in request.query else None
    view = await view_for(request, context)
    topology, time_ms = await shown_topology(context, view), evaluation_time_ms(request, context, view)
    history, proxies = context.live.history, topology.proxies
    if since is None or not _can_continue(context, since, view):
        since, keys = None, list(proxies)
    else:
        keys = _changed_proxies(history, since, view.index)
    keys = [key for key in keys if in_scope(request, key)]
    return MeshTopology(
        index=view.index,
        time=rfc3339(time_ms),
        zone=context.own_zone,
        since=since,
        meshes=[_mesh(view, mesh) for mesh in within_scope(request, view.list("Mesh"))],
        links=[] if is_scoped(request) else list(map(public_state, known_links(context.config, view))),
        services=[service for service in topology.services if mesh_in_scope(request, service.mesh)],
        proxies=[proxies[key] for key in keys if key in proxies],
        removed=[list(key) for key in keys if key not in proxies],
    )


async def shown_topology(context: Context, view: View) -> Topology:
    """Return the proxies and services of a snapshot; those of disconnected zones are unknown."""
    return with_unknown_zones(await topology_for(context, view), disconnected_zones(context.config, view))


def evaluation_time_ms(request: web.Request, context: Context, view: View) -> int:
    """Return the time that a request is about: the one that it names, that of its log index, or now."""
    history, now_ms = context.live.history, time.time_ns() // 1_000_000
    if "at" not in request.query:
        return now_ms
    if not is_index(request.query["at"]):
        return min(read_time_ms(request.query["at"], "at"), now_ms)
    return history.time_ms_at(view.index) or history.oldest_time_ms or now_ms


def _can_continue(context: Context, since: int, view: View) -> bool:
    """Return whether the log has all changes of proxies since an index. A link changes them without a write to them."""
    history = context.live.history
    if not history.base_index <= since <= view.index:
        return False
    return disconnected_zones(context.config, history.at(since)) == disconnected_zones(context.config, view)


def _changed_proxies(history: History, since: int, until: int) -> list[ResourceKey]:
    keys = {event.key for entry in history.between(since, until) for event in entry.commit.events}
    proxies = {
        ResourceKey(_PROXY_KINDS[kind], mesh, name) for kind, mesh, name in keys if kind in _PROXY_KINDS
    }
    return sorted(proxies)


def _mesh(view: View, mesh: Resource[Mesh]) -> MeshSummary:
    counts = {kind.name: view.count(kind.name, mesh.name) for kind in KINDS.values() if kind.path}
    backend = mesh.spec.enabled_ca
    is_backend_permissive = backend is not None and backend.mode == "PERMISSIVE"
    return MeshSummary(
        name=mesh.name,
        mtls=mesh.spec.mtls.enabled_backend if mesh.spec.mtls else "",
        issuer=mtls_issuer(view, mesh.name),
        permissive=is_backend_permissive or any(permissive_policies(view, mesh.name)),
        mesh_services=mesh.spec.mesh_services_mode,
        resources={kind: count for kind, count in counts.items() if count},
    )
