"""`…/dataplanes/{dp}/{xds|stats|clusters}`, and the same for zone proxies: Envoy's admin API.

The response is Envoy's own: `/config_dump`, `/stats` and `/clusters`. Any replica reaches any proxy of its zone
(cp/proxies/server/envoy_admin.py), and any replica of Global those of all zones (cp/zones/inspection.py).
`…/_diagnostics` reads the same statistics, and returns what they say about failures (mesh/analysis/counters.py).
"""

import asyncio
import contextlib
from dataclasses import dataclass

import orjson
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.requests.consistency import mesh_view
from cp.api.requests.redaction import Scrub, envoy_redaction_for
from cp.api.routing import route
from cp.api.schemas import FLAG, READ, one_of, query
from cp.auth.access import Look
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, bad_parameter, not_allowed, not_found
from cp.net.fetch import read_at_most
from cp.proxies.server.envoy_admin import RESPONSE_BYTES_MAX, CredentialFilter, EnvoyAdmin, target_of
from cp.zones.inspection import inspect
from mesh.analysis import counters
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.problems import Diagnostics

CHUNK_BYTES = 1 << 16
READ_BYTES_MAX = 64 << 20  # the statistics of some 4,000 clusters
_TYPES = ("application/json", "text/plain")


@dataclass(frozen=True, slots=True)
class Aspect:
    """One endpoint of Envoy's admin API.

    Attributes:
        parameters: The allowed values of each query parameter. `true` is sent as the name without a value, as Envoy
            expects.
    """

    path: str
    right: Look
    parameters: dict[str, tuple[str, ...]]


_FLAG = ("true", "false")
_DEFAULTS = {"usedonly": "true"}  # as in Kuma
ASPECTS = {
    "xds": Aspect("/config_dump", "VIEW_CONFIG_DUMP", {"include_eds": _FLAG}),
    "stats": Aspect("/stats", "VIEW_STATS", {"format": ("text", "json", "prometheus"), "usedonly": _FLAG}),
    "clusters": Aspect("/clusters", "VIEW_CLUSTERS", {"format": ("text", "json")}),
}
_PROXY_PATHS = {
    "/meshes/{mesh}/dataplanes/{name}": "Dataplane",
    "/zoneingresses/{name}": "ZoneIngress",
    "/zoneegresses/{name}": "ZoneEgress",
}
_FROM_ENVOY = {"200": {"description": "Envoy's response, without credentials"}}


@route(
    *(f"GET {path}/xds" for path in _PROXY_PATHS),
    right=Right.VIEW_CONFIG_DUMP,
    scope=Scope.MESH,
    tag="inspection",
    responses=_FROM_ENVOY,
    parameters=(*READ, query("include_eds", FLAG, "include endpoints")),
)
async def get_config_dump(request: web.Request, context: Context) -> web.StreamResponse:
    """From the proxy's Envoy: its configuration."""
    return await _forward(request, context, "xds")


@route(
    *(f"GET {path}/stats" for path in _PROXY_PATHS),
    right=Right.VIEW_STATS,
    scope=Scope.MESH,
    tag="inspection",
    responses=_FROM_ENVOY,
    parameters=(
        *READ,
        query("format", one_of("text", "json", "prometheus"), "(default: text)"),
        query("usedonly", FLAG, "only statistics that were ever updated (default: true)"),
    ),
)
async def get_stats(request: web.Request, context: Context) -> web.StreamResponse:
    """From the proxy's Envoy: its statistics."""
    return await _forward(request, context, "stats")


@route(
    *(f"GET {path}/clusters" for path in _PROXY_PATHS),
    right=Right.VIEW_CLUSTERS,
    scope=Scope.MESH,
    tag="inspection",
    responses=_FROM_ENVOY,
    parameters=(*READ, query("format", one_of("text", "json"), "(default: text)")),
)
async def get_clusters(request: web.Request, context: Context) -> web.StreamResponse:
    """From the proxy's Envoy: its clusters."""
    return await _forward(request, context, "clusters")


@route(
    *(f"GET {path}/_diagnostics" for path in _PROXY_PATHS),
    right=Right.VIEW_STATS,
    scope=Scope.MESH,
    tag="inspection",
    parameters=(
        *READ,
        query("usedonly", FLAG, "false: also find clusters that never had an endpoint (default: true)"),
    ),
)
async def diagnose_proxy(request: web.Request, context: Context) -> Diagnostics:
    """From the proxy's Envoy: its present problems, and the failures that it has counted."""
    view, proxy = await _find_proxy(request, context, ASPECTS["stats"])
    options = {name: value for name, value in _query(request, ASPECTS["stats"]).items() if name == "usedonly"}
    statistics = await asyncio.to_thread(
        counters.parse_statistics, await _read(context, view, proxy, "stats", options)
    )
    subject = *proxy.key, proxy.zone
    failures = await asyncio.to_thread(lambda: list(counters.diagnose_counters(subject, statistics, {})))
    if any(failure.direction == "inbound" and failure.cluster for failure in failures):
        with contextlib.suppress(Problem):  # the addresses of the applications need a right of their own
            context.access.authorize_inspection(user_of(request, context), "VIEW_CLUSTERS", proxy.key)
            clusters = await _read(context, view, proxy, "clusters", {})
            addresses = await asyncio.to_thread(counters.application_addresses, clusters)
            failures = await asyncio.to_thread(
                lambda: list(counters.diagnose_counters(subject, statistics, addresses))
            )
    items = await asyncio.to_thread(lambda: [*counters.diagnose_gauges(subject, statistics), *failures])
    return Diagnostics(len(items), items)


async def _read(
    context: Context, view: View, proxy: Resource, aspect_name: str, options: dict[str, str]
) -> str:
    """Return a complete Envoy admin response; on Global, through the proxy's zone. Raises Problem."""
    title = "Could not inspect the proxy"
    if context.config.mode == "global":
        body = await inspect(context.config, context.store, view, proxy, aspect_name, options)
    else:
        admin, path = context.services.get_or_create(EnvoyAdmin), ASPECTS[aspect_name].path
        async with admin.get(view, target_of(view, proxy), path, options) as upstream:
            if upstream.status != 200:
                raise Problem(502, title, f"its Envoy responds with status {upstream.status}")
            body = await read_at_most(upstream, READ_BYTES_MAX + 1)
    if len(body) > READ_BYTES_MAX:
        raise Problem(
            502, title, f"its {aspect_name} exceed {READ_BYTES_MAX} bytes; limit its reachableBackends"
        )
    return body.decode(errors="replace")


def _proxy_key(request: web.Request) -> ResourceKey:
    """The key of the proxy in the path of a request to a route below one of _PROXY_PATHS."""
    resource = request.match_info.route.resource
    assert resource is not None
    kind = next(kind for path, kind in _PROXY_PATHS.items() if f"{path}/" in resource.canonical)
    return ResourceKey(kind, request.match_info.get("mesh", ""), request.match_info["name"])


async def _find_proxy(request: web.Request, context: Context, aspect: Aspect) -> tuple[View, Resource]:
    """Authorize an Envoy admin request, and return the view and the proxy in its path. Raises Problem."""
    key = _proxy_key(request)
    context.access.authorize_inspection(user_of(request, context), aspect.right, key)
    _query(request, aspect)  # an invalid parameter is reported before a missing proxy
    view = await mesh_view(request, context)
    proxy = view.get(*key)
    if proxy is None:
        raise not_found(f"Could not retrieve {key.kind}")
    return view, proxy


async def _forward(request: web.Request, context: Context, aspect_name: str) -> web.StreamResponse:
    """Forward a request to the proxy's Envoy admin API, and stream the response with credentials redacted."""
    aspect = ASPECTS[aspect_name]
    view, proxy = await _find_proxy(request, context, aspect)
    query = _query(request, aspect)
    if context.config.mode == "global" and query.get("format") == "prometheus":
        raise bad_parameter("format", "'prometheus' is only available in the proxy's zone")
    if redact := await envoy_redaction_for(request, context):
        text = await _read(context, view, proxy, aspect_name, query)
        return _whole_response(await asyncio.to_thread(_redacted, text, redact))
    if context.config.mode == "global":
        return _whole_response(await inspect(context.config, context.store, view, proxy, aspect_name, query))
    target = target_of(view, proxy)
    async with context.services.get_or_create(EnvoyAdmin).get(view, target, aspect.path, query) as upstream:
        response = web.StreamResponse(status=upstream.status, headers={"X-Content-Type-Options": "nosniff"})
        # A proxy must not be able to serve an HTML page under this origin.
        response.content_type = upstream.content_type if upstream.content_type in _TYPES else "text/plain"
        response.charset = "utf-8"
        await response.prepare(request)
        passed, hiding = 0, CredentialFilter()
        async for chunk in upstream.content.iter_chunked(CHUNK_BYTES):
            passed += len(chunk)
            if passed > RESPONSE_BYTES_MAX:
                break
            await response.write(hiding.feed(chunk))
        await response.write_eof(hiding.end())
        return response


def _redacted(text: str, redact: Scrub) -> bytes:
    """Return Envoy admin output without the credentials of policies."""
    try:
        return orjson.dumps(redact(orjson.loads(text)), option=orjson.OPT_INDENT_2)
    except orjson.JSONDecodeError:
        return "".join(redact(text.splitlines(keepends=True))).encode()


def _whole_response(found: bytes) -> web.Response:
    """Return the HTTP response for Envoy admin output that is not streamed, with credentials redacted."""
    hiding = CredentialFilter()
    body = hiding.feed(found) + hiding.end()
    content_type = "application/json" if body.startswith(b"{") else "text/plain"
    headers = {"X-Content-Type-Options": "nosniff"}
    return web.Response(body=body, content_type=content_type, charset="utf-8", headers=headers)


def _query(request: web.Request, aspect: Aspect) -> dict[str, str]:
    """The query string for Envoy. Raises Problem."""
    query = {}
    for name, allowed in aspect.parameters.items():
        value = request.query.get(name, _DEFAULTS.get(name))
        if value is None or value == "false":
            continue
        if value == "" and allowed is _FLAG:
            value = "true"
        if value not in allowed:
            raise not_allowed(name, value, allowed)
        if value != "text":
            query[name] = "" if value == "true" else value
    return query
