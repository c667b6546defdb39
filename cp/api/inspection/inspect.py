"""Inspection: the policies that apply to a proxy, and the proxies that a policy or service affects.

`…/dataplanes/{dp}/_rules`, `_policies`, `_layout`, the policies and routes of one inbound or outbound, and
the reverse: `…/_resources/dataplanes` of a policy or MeshService, and `_hostnames` of a destination.
Everything is computed by `mesh` from the view of the request, so `?at=` inspects a past state. Parts of a proxy
are addressed by KRI.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import mesh_view, view_for
from cp.api.requests.kinds import expect_kind
from cp.api.requests.parameters import flag
from cp.api.requests.redaction import redaction_of
from cp.api.resources.lists import filtered, paginate, resource_position
from cp.api.routing import route
from cp.api.schemas import ANYTHING, FILTERS, LABELS, NUMBER, PAGES, READ, SHADOW, TEXT, array, obj, page, ref
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, bad_request, not_found, not_valid, too_many_rules
from cp.net.responses import json_response
from cp.runtime.costly_requests import within_budget
from cp.runtime.settings.federation import zone_name
from mesh.formats.go_templates import TemplateError
from mesh.hostnames import SELECTORS, hostnames
from mesh.kinds.mesh import MESH
from mesh.kinds.removed import removed_kind
from mesh.naming import Kri, parse_kri
from mesh.policy.inspection import attachments, documents
from mesh.policy.matching.proxy import item_of
from mesh.policy.merging.subset import TooManySubsets
from mesh.proxies.layout import layout_document
from mesh.proxies.selection import dataplanes_of, dataplanes_of_gateway
from mesh.registry import KINDS, Kind
from mesh.resource import Resource
from mesh.view import View
from raftmesh_base.json_types import Json

_BUDGET = ("this inspection", "read the policies themselves, or the configuration of the proxy (_config)")
_POLICIES = obj({"policies": array(obj({"kind": TEXT}))})
_RULES = obj({"resource": ref("Meta"), "httpMatches": array(ANYTHING), "rules": array(obj({"type": TEXT}))})
_HOSTNAME = obj({"hostname": TEXT, "zones": array(obj({"name": TEXT}))})
_ATTACHED = obj(
    {
        "kind": TEXT,
        "dataplane": obj({"mesh": TEXT, "name": TEXT}),
        "attachments": array(obj({"type": TEXT}, {"name": TEXT, "service": TEXT})),
    }
)
_inspection_route = partial(route, right=Right.READ, scope=Scope.MESH, tag="inspection", parameters=READ)


async def _compute(document: Callable[[], Json]) -> web.Response:
    """Compute an inspection document within the work budget, and return it as JSON. Raises Problem."""
    try:
        return json_response(await within_budget(*_BUDGET, document))
    except TooManySubsets as error:
        raise too_many_rules(str(error)) from None


@_inspection_route("GET /meshes/{mesh}/dataplanes/{name}/_rules", response=_RULES, parameters=(*READ, SHADOW))
async def get_rules(request: web.Request, context: Context) -> web.Response:
    """The rules that apply to a proxy."""
    view, dataplane = await _find(request, context, "Dataplane")
    shadow = flag(request, "shadow", otherwise=False)
    return await _compute(partial(documents.rules_document, view, dataplane, shadow=shadow))


@_inspection_route(
    "GET /meshes/{mesh}/meshgateways/{name}/_rules", response=_RULES, parameters=(*READ, SHADOW)
)
async def get_gateway_rules(request: web.Request, context: Context) -> web.Response:
    """The rules that apply to a gateway."""
    view, gateway = await _find(request, context, "MeshGateway")
    shadow = flag(request, "shadow", otherwise=False)
    return await _compute(partial(documents.gateway_rules_document, view, gateway, shadow=shadow))


@_inspection_route(
    "GET /meshes/{mesh}/dataplanes/{name}/_layout",
    response=obj({"kri": TEXT, "labels": LABELS, "inbounds": array(ANYTHING), "outbounds": array(ANYTHING)}),
)
async def get_layout(request: web.Request, context: Context) -> web.Response:
    """The inbounds and outbounds of a proxy."""
    view, dataplane = await _exclusive(request, context, "_layout")
    config = context.config
    zone, restrict = zone_name(config, view), config.defaults.restrict_outbound
    return await _compute(partial(layout_document, view, dataplane, zone, restrict))


@_inspection_route("GET /meshes/{mesh}/dataplanes/{name}/_policies", response=_POLICIES)
async def get_policies(request: web.Request, context: Context) -> web.Response:
    """Policies of the whole proxy."""
    view, dataplane = await _exclusive(request, context, "_policies")
    return await _compute(partial(documents.policies_document, view, dataplane))


@_inspection_route("GET /meshes/{mesh}/dataplanes/{name}/_inbounds/{inbound}/_policies", response=_POLICIES)
async def get_inbound_policies(request: web.Request, context: Context) -> web.Response:
    """Policies of an inbound."""
    inbound = _kri(request, "inbound")
    view, dataplane = await _exclusive(request, context, "_policies")
    return await _compute(partial(documents.inbound_policies_document, view, dataplane, inbound.section))


@_inspection_route("GET /meshes/{mesh}/dataplanes/{name}/_outbounds/{outbound}/_policies", response=_POLICIES)
async def get_outbound_policies(request: web.Request, context: Context) -> web.Response:
    """Policies of an outbound."""
    outbound = _kri(request, "outbound")
    view, dataplane = await _exclusive(request, context, "_policies")
    return await _compute(partial(documents.outbound_policies_document, view, dataplane, str(outbound)))


@_inspection_route(
    "GET /meshes/{mesh}/dataplanes/{name}/_outbounds/{outbound}/_routes",
    response=obj({"routes": array(obj({"kind": TEXT}))}),
)
async def get_outbound_routes(request: web.Request, context: Context) -> web.Response:
    """Routes of an outbound."""
    outbound = _kri(request, "outbound")
    view, dataplane = await _exclusive(request, context, "_routes")
    return await _compute(partial(documents.routes_document, view, dataplane, str(outbound)))


@_inspection_route(
    "GET /meshes/{mesh}/dataplanes/{name}/_outbounds/{outbound}/_routes/{route}/_policies", response=_POLICIES
)
async def get_route_policies(request: web.Request, context: Context) -> web.Response:
    """Policies of a route."""
    outbound, route = _kri(request, "outbound"), _kri(request, "route")
    view, dataplane = await _exclusive(request, context, "_policies")
    return await _compute(
        partial(documents.route_policies_document, view, dataplane, str(outbound), str(route))
    )


@_inspection_route(
    "GET /meshes/{mesh}/dataplanes/{name}/policies",
    response=obj({"kind": TEXT, "total": NUMBER, "items": array(obj({"type": TEXT}))}),
)
async def list_attached_policies(request: web.Request, context: Context) -> web.Response:
    """The policies of a proxy by where they attach (older format)."""
    view, dataplane = await _find(request, context, "Dataplane")
    return await _compute(partial(attachments.attached_policies, view, dataplane))


@_inspection_route(
    "GET /meshes/{mesh}/dataplanes/{name}/rules",
    response=obj({"total": NUMBER, "items": array(obj({"type": TEXT, "policyType": TEXT}))}),
)
async def list_flat_rules(request: web.Request, context: Context) -> web.Response:
    """The merged rules of a proxy in one list (older format)."""
    view, dataplane = await _find(request, context, "Dataplane")
    return await _compute(partial(attachments.flat_rules, view, dataplane))


@_inspection_route(
    "GET /meshes/{mesh}/{plural}/{name}/_resources/dataplanes",
    response=page(ref("Meta"), next_always=False),
    parameters=(*READ, *PAGES, *FILTERS),
    for_kind=lambda kind: _affected(kind) is not None,
)
async def list_affected_dataplanes(request: web.Request, context: Context, plural: str) -> web.Response:
    """The proxies to which it applies."""
    kind = expect_kind(plural, "mesh", request.path)
    find = _affected(kind)
    if find is None:
        raise Problem(404, "Not Found", f"{kind.name} is not a policy and applies to no proxy")
    view, resource = await _find(request, context, kind.name)
    return _page(request, context, await within_budget(*_BUDGET, find, view, resource))


@_inspection_route(
    "GET /meshes/{mesh}/{plural}/{name}/dataplanes",
    response=obj({"total": NUMBER, "items": array(_ATTACHED)}),
    for_kind=lambda kind: kind.is_policy,
)
async def list_attached_dataplanes(request: web.Request, context: Context, plural: str) -> web.Response:
    """The proxies that it selects, and where (older format)."""
    if removed_kind(plural):
        return json_response({"total": 0, "items": []})
    kind = expect_kind(plural, "mesh", request.path)
    if not kind.is_policy:
        raise Problem(404, "Not Found", f"{kind.name} is not a policy and applies to no proxy")
    view, policy = await _find(request, context, kind.name)
    return await _compute(partial(attachments.attached_dataplanes, view, policy))


@_inspection_route(
    "GET /meshes/{mesh}/meshservices/{name}/_dataplanes",
    response=page(ref("Meta"), next_always=False),
    parameters=(*READ, *PAGES),
)
async def list_service_dataplanes(request: web.Request, context: Context) -> web.Response:
    """The proxies behind a MeshService."""
    view, service = await _find(request, context, "MeshService")
    return _page(request, context, dataplanes_of(view, service))


@_inspection_route(
    "GET /meshes/{mesh}/meshgateways/{name}/dataplanes",
    response=obj({"total": NUMBER, "items": array(obj({"dataplane": ANYTHING}))}),
)
async def list_gateway_dataplanes(request: web.Request, context: Context) -> Json:
    """The proxies that serve a gateway (older format).

    Kuma's older format: the keys of the proxies, without pages.
    """
    view, gateway = await _find(request, context, "MeshGateway")
    dataplanes = dataplanes_of_gateway(view, gateway)
    items = [{"dataplane": {"mesh": dataplane.mesh, "name": dataplane.name}} for dataplane in dataplanes]
    return {"total": len(items), "items": items}


@_inspection_route(
    "GET /meshes/{mesh}/{plural}/{name}/_hostnames",
    response=obj({"total": NUMBER, "items": array(_HOSTNAME)}),
    for_kind=lambda kind: kind.name in SELECTORS,
)
async def list_hostnames(request: web.Request, context: Context, plural: str) -> Json:
    """The host names of a destination, by zone."""
    known = {KINDS[name].path: name for name in SELECTORS}
    if plural not in known:
        raise not_valid(f'only "{",".join(known)}" are available for inspection', [])
    view = await view_for(request, context)
    service = _require(view, known[plural], request, "could not retrieve service")
    try:
        names = hostnames(view, service, on_global=context.config.mode == "global")
    except TemplateError as error:
        raise Problem(500, "could not generate hostname", str(error)) from error
    items = [{"hostname": one.hostname, "zones": [{"name": zone} for zone in one.zones]} for one in names]
    return {"items": items, "total": len(items)}


def _page(request: web.Request, context: Context, dataplanes: Sequence[Resource]) -> web.Response:
    """A page of Dataplanes, with the filters of their list; `next` is present only if there are more."""
    matching = sorted(filtered(request, KINDS["Dataplane"], dataplanes), key=resource_position)
    shown, following = paginate(request, context, matching, resource_position)
    items = [documents.meta_json(item_of(dataplane).meta) for dataplane in shown]
    more = {"next": following} if following else {}
    return json_response({"items": items, "total": len(matching)} | more)


async def _redacted(request: web.Request, context: Context, view: View) -> View:
    """The view without the credentials in policies that the request's user may not see."""
    return await asyncio.to_thread(
        redaction_of(request, context).of_policies, view, request.match_info["mesh"]
    )


async def _find(request: web.Request, context: Context, kind: str) -> tuple[View, Resource]:
    """The view of the request, and the resource of the path. Raises Problem if that or its mesh does not exist."""
    view = await _redacted(request, context, await mesh_view(request, context))
    return view, _require(view, kind, request, f"Could not retrieve {kind}")


async def _exclusive(request: web.Request, context: Context, endpoint: str) -> tuple[View, Resource]:
    """The Dataplane of the path. Raises Problem unless its mesh has the MeshServices mode Exclusive."""
    view = await _redacted(request, context, await view_for(request, context))
    mesh = MESH.get(view, "", request.match_info["mesh"])
    if mesh is None:
        raise not_found("Failed to build MeshContext")
    if mesh.spec.mesh_services_mode != "Exclusive":
        raise bad_request(f"bad request: can't use {endpoint} endpoint without meshService enabled")
    return view, _require(view, "Dataplane", request, "Failed to retrieve Dataplane")


def _require(view: View, kind: str, request: web.Request, title: str) -> Resource:
    resource = view.get(kind, request.match_info["mesh"], request.match_info["name"])
    if resource is None:
        raise not_found(title)
    return resource


def _kri(request: web.Request, part: str) -> Kri:
    try:
        return parse_kri(request.match_info[part])
    except ValueError as error:
        raise bad_request(f"bad request: {error}") from None


def _affected(kind: Kind) -> Callable[[View, Resource], Sequence[Resource]] | None:
    """The function that finds the Dataplanes affected by a resource of a kind; None if it affects none."""
    if kind.is_policy:
        return documents.selected_dataplanes
    return dataplanes_of if kind.name == "MeshService" else None
