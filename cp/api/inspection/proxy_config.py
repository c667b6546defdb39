"""`…/dataplanes/{dp}/_config`: the Envoy configuration of a proxy, as JSON.

It is derived from the view of the request, whichever replica the proxy is connected to. `?shadow=true` includes
policies in shadow mode, and `?include=diff` shows what they would change.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.requests.consistency import view_for
from cp.api.requests.parameters import flag, includes
from cp.api.requests.redaction import Scrub, envoy_redaction_for
from cp.api.routing import route
from cp.api.schemas import ANYTHING, READ, SHADOW, TEXT, array, obj, one_of, query
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, not_found
from cp.net.responses import json_response
from cp.pki.certificates.placeholders import Placeholders
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from mesh.kinds.mesh import MESH
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.proxies.insights import recorded_metadata
from mesh.quarantine.substitutes import effective
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_base.json_types import Json
from xds.config_source import NodeInfo
from xds.envoy.explain.config_dump import render
from xds.envoy.explain.json_diff import diff
from xds.envoy.proxies.derived_config import DerivedConfigSource


@route(
    "GET /meshes/{mesh}/dataplanes/{name}/_config",
    right=Right.VIEW_CONFIG_DUMP,
    scope=Scope.MESH,
    tag="inspection",
    response=obj({"xds": ANYTHING}, {"diff": array(obj({"op": TEXT, "path": TEXT}))}),
    parameters=(*READ, SHADOW, query("include", one_of("diff"), "what policies in shadow mode would change")),
)
async def get_proxy_config(request: web.Request, context: Context, mesh: str, name: str) -> web.Response:
    """The Envoy configuration of a proxy."""
    view, _ = await find_configured(request, context, mesh, name)
    shadow, with_diff = flag(request, "shadow", otherwise=False), includes(request, "diff")
    node = _node(view, context, mesh, name)
    redact = await envoy_redaction_for(request, context) or (lambda config: config)
    derive = partial(derive_config, view, node, context.config)
    # In a thread: deriving a proxy of a large mesh must not block the event loop.
    document = await asyncio.to_thread(_document, derive, redact, shadow, with_diff)
    return json_response(document, indented=True)


async def find_configured(
    request: web.Request, context: Context, mesh: str, name: str
) -> tuple[View, Resource]:
    """Authorize reading a proxy's configuration, and return the view to derive it from, and its Dataplane.

    Raises:
        Problem: The user lacks the right, this is Global, or the proxy does not exist.
    """
    proxy = ResourceKey("Dataplane", mesh, name)
    context.access.authorize_inspection(user_of(request, context), "VIEW_CONFIG_DUMP", proxy)
    if context.config.mode == "global":
        detail = "a proxy is configured by its zone's control plane; send the request there"
        raise Problem(405, "Method not allowed", detail)
    view = effective(await view_for(request, context))
    if MESH.get(view, "", mesh) is None:
        raise not_found("Failed to retrieve Mesh")
    if (dataplane := view.get(*proxy)) is None:
        raise not_found("Failed to retrieve Dataplane")
    return view, dataplane


def _document(derive: Callable[..., Json], redact: Scrub, shadow: bool, with_diff: bool) -> Json:
    derived = redact(derive(shadow=shadow))
    if not with_diff:
        return {"xds": derived}
    return {"diff": diff(redact(derive(shadow=False)), derived, tested=True), "xds": derived}


def _node(view: View, context: Context, mesh: str, name: str) -> NodeInfo:
    """Return a proxy's xDS node metadata: from its stream if it is connected here, else from its insight."""
    insight = DATAPLANE_INSIGHT.get(view, mesh, name)
    if insight is None:
        raise not_found("Failed to fetch dataplane insight")
    for connection in context.connections:
        node = connection.stream.node
        if node is not None and node.id == f"{mesh}.{name}":
            return node
    return NodeInfo(f"{mesh}.{name}", metadata=recorded_metadata(insight))


def derive_config(view: View, node: NodeInfo, config: Config, *, shadow: bool) -> Json:
    """Return all resources of a proxy: type URL -> name -> JSON. Secrets are redacted to their names."""
    source = DerivedConfigSource(
        view,
        identities=Placeholders(view),
        zone=zone_name(config, view),
        shadow=shadow,
        restrict_outbound=config.defaults.restrict_outbound,
        log_dirs=config.defaults.access_log_dirs,
    )
    return render(source.connect(node, lambda deltas: None).snapshot() or {})
