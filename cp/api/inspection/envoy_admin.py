"""`…/dataplanes/{dp}/{xds|stats|clusters}`, and the same for zone proxies: Envoy's admin API.

The response is Envoy's own: `/config_dump`, `/stats` and `/clusters`. Any replica reaches any proxy of its zone
(cp/proxies/server/envoy_admin.py), and any replica of Global those of all zones (cp/zones/inspection.py).
"""

from __future__ import annotations

from dataclasses import dataclass

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.requests.consistency import view_for
from cp.auth.access import Look
from cp.problems import bad_parameter, not_found
from cp.proxies.server.envoy_admin import RESPONSE_BYTES_MAX, CredentialFilter, EnvoyAdmin, target_of
from cp.zones.inspection import inspect
from mesh.resource import ResourceKey

CHUNK_BYTES = 1 << 16
_TYPES = ("application/json", "text/plain")


@dataclass(frozen=True, slots=True)
class Aspect:
    """One endpoint of Envoy's admin API. parameters: our query parameter -> (Envoy's name, allowed values);
    `true` is sent as the name without a value, as Envoy expects."""

    path: str
    right: Look
    parameters: dict[str, tuple[str, tuple[str, ...]]]


_FLAG = ("true", "false")
_DEFAULTS = {"usedonly": "true"}  # as in Kuma
ASPECTS = {
    "xds": Aspect("/config_dump", "VIEW_CONFIG_DUMP", {"include_eds": ("include_eds", _FLAG)}),
    "stats": Aspect(
        "/stats",
        "VIEW_STATS",
        {"format": ("format", ("text", "json", "prometheus")), "usedonly": ("usedonly", _FLAG)},
    ),
    "clusters": Aspect("/clusters", "VIEW_CLUSTERS", {"format": ("format", ("text", "json"))}),
}
# kind -> path of its proxies
_PATHS = {
    "Dataplane": "/meshes/{mesh}/dataplanes/{name}",
    "ZoneIngress": "/zoneingresses/{name}",
    "ZoneEgress": "/zoneegresses/{name}",
}


def routes(context: Context) -> list[web.RouteDef]:
    """A route for each aspect of each kind of proxy."""
    admin = EnvoyAdmin()
    return [
        web.get(f"{path}/{name}", _Handler(context, admin, kind, name).answer)
        for kind, path in _PATHS.items()
        for name in ASPECTS
    ]


class _Handler:
    """The handler of one aspect of one kind."""

    def __init__(self, context: Context, admin: EnvoyAdmin, kind: str, name: str) -> None:
        self._context = context
        self._admin = admin
        self._kind = kind
        self._name = name
        self._aspect = ASPECTS[name]

    async def answer(self, request: web.Request) -> web.StreamResponse:
        context, aspect = self._context, self._aspect
        key = ResourceKey(self._kind, request.match_info.get("mesh", ""), request.match_info["name"])
        context.access.authorize_inspection(user_of(request, context), aspect.right, key)
        query = _query(request, aspect)
        view = await view_for(request, context)
        if key.mesh and view.get("Mesh", "", key.mesh) is None:
            raise not_found("Failed to retrieve Mesh")
        proxy = view.get(*key)
        if proxy is None:
            raise not_found(f"Could not retrieve {self._kind}")
        if context.config.mode == "global":
            if query.get("format") == "prometheus":
                raise bad_parameter("format", "'prometheus' is only available in the proxy's zone")
            return _answer(await inspect(context.config, context.store, view, proxy, self._name, query))
        target = target_of(view, proxy)
        async with self._admin.get(view, target, aspect.path, query) as answer:
            response = web.StreamResponse(status=answer.status, headers={"X-Content-Type-Options": "nosniff"})
            # A proxy must not be able to serve an HTML page under this origin.
            response.content_type = answer.content_type if answer.content_type in _TYPES else "text/plain"
            response.charset = "utf-8"
            await response.prepare(request)
            passed, hiding = 0, CredentialFilter()
            async for chunk in answer.content.iter_chunked(CHUNK_BYTES):
                passed += len(chunk)
                if passed > RESPONSE_BYTES_MAX:
                    break
                await response.write(hiding.feed(chunk))
            await response.write_eof(hiding.end())
            return response


def _answer(found: bytes) -> web.Response:
    """The response of an Envoy in another zone."""
    hiding = CredentialFilter()
    body = hiding.feed(found) + hiding.end()
    content_type = "application/json" if body.startswith(b"{") else "text/plain"
    headers = {"X-Content-Type-Options": "nosniff"}
    return web.Response(body=body, content_type=content_type, charset="utf-8", headers=headers)


def _query(request: web.Request, aspect: Aspect) -> dict[str, str]:
    """The query string for Envoy. Raises Problem."""
    query = {}
    for name, (envoys, allowed) in aspect.parameters.items():
        value = request.query.get(name, _DEFAULTS.get(name))
        if value is None or value == "false":
            continue
        if value == "" and allowed is _FLAG:
            value = "true"
        if value not in allowed:
            raise bad_parameter(name, f"{value[:40]!r} is not allowed; allowed: {', '.join(allowed)}")
        if value != "text":
            query[envoys] = "" if value == "true" else value
    return query
