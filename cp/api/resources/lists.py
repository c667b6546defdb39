"""Lists of a kind: in one mesh, or across all; filtered, in pages."""

import re
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import requester_of
from cp.api.requests.consistency import INDEX, mesh_view, view_for
from cp.api.requests.kinds import expect_kind
from cp.api.requests.public_url import public_origin
from cp.api.requests.redaction import hidden_from
from cp.api.requests.scope import is_scoped, within_scope
from cp.api.resources.watch import wants_watch, watch
from cp.api.routing import Operation, route
from cp.api.schemas import FILTERS, PAGES, PROXY_FILTERS, READ, TEXT, WATCH, Spec, describe_json, page, ref
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, bad_parameter, not_allowed, not_valid
from cp.net.responses import json_response
from mesh.errors import FieldError
from mesh.kinds.removed import removed_kind
from mesh.policy.inspection.telemetry_backends import with_status
from mesh.quarantine.failures import failures
from mesh.registry import Kind
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.transport.limits import PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX

# The empty list returned for removed kinds, which kumactl still requests.
NONE = {"total": 0, "items": [], "next": None}
RETRIEVE = "Could not retrieve resources"
type Filter = Callable[[Resource], bool]
type Position = tuple[str, str]
"""The unique sort key of a list item, such as its mesh and name. The first part contains no slash."""
_GATEWAYS = ("true", "false", "builtin", "delegated")
_LABEL_FILTER = re.compile(r"filter\[labels\.([^\]]+)\](.*)", re.DOTALL)


def filter_parameters(kind: Kind) -> tuple[Spec, ...]:
    """Return the descriptions of the query parameters that `filtered` reads."""
    return (*FILTERS, *PROXY_FILTERS) if kind.name == "Dataplane" else FILTERS


def _describe(kind: Kind) -> Operation:
    response = describe_json(page(ref(kind.name)))
    response["content"]["text/event-stream"] = {"schema": TEXT}
    parameters = (*READ, *PAGES, *filter_parameters(kind), *WATCH)
    return Operation(f"List of {kind.name}", responses={"200": response}, parameters=parameters)


@route("GET /meshes/{mesh}/{plural}", right=Right.READ_RESOURCES, scope=Scope.MESH, for_kind=_describe)
async def list_in_mesh(request: web.Request, context: Context, mesh: str, plural: str) -> web.StreamResponse:
    """The resources of a kind in one mesh."""
    if removed_kind(plural):
        return json_response(NONE)
    kind = expect_kind(plural, "mesh", request.path)
    requester_of(request, context).allowed(kind, ResourceKey(kind.name, mesh, ""))
    view = await mesh_view(request, context)
    if wants_watch(request):
        return await watch(request, context, lambda key: key[:2] == (kind.name, mesh), kind.name, mesh)
    return _page(request, context, kind, view.list(kind.name, mesh), view)


@route("GET /{plural}", right=Right.READ_RESOURCES, scope=Scope.MESH, for_kind=_describe)
async def list_all(request: web.Request, context: Context, plural: str) -> web.StreamResponse:
    """The resources of a kind in all meshes, or those of global scope, such as the meshes themselves."""
    if removed_kind(plural):
        return json_response(NONE)
    kind = expect_kind_of_any_scope(plural, request.path)
    if kind.admin_only or not is_scoped(request):
        requester_of(request, context).allowed(kind, ResourceKey(kind.name, "", ""))
    view = await view_for(request, context)
    if wants_watch(request):
        return await watch(request, context, lambda key: key.kind == kind.name, kind.name, None)
    return _page(request, context, kind, within_scope(request, view.list(kind.name)), view)


def _page(
    request: web.Request, context: Context, kind: Kind, resources: Sequence[Resource], view: View
) -> web.Response:
    resources = filtered(request, kind, resources)
    items, following = paginate(request, context, resources, resource_position)
    shown = [with_status(resource, view) for resource in items]
    return context.documents.page(
        len(resources), shown, following, hidden_from(request, context), failures(view)
    )


def resource_position(resource: Resource) -> Position:
    """Return the sort key of a resource in a list."""
    return resource.mesh, resource.name


def paginate[T](
    request: web.Request, context: Context, items: Sequence[T], position: Callable[[T], Position]
) -> tuple[Sequence[T], str | None]:
    """Return the requested page, and the link to the next one or None. Raises Problem for an invalid parameter.

    The link continues after the page's last item, so that writes in between neither skip nor repeat another item.
    It also has `offset`, which Kuma's clients take from it.

    Args:
        items: The whole list, sorted by `position`.
    """
    offset, size = page_of(request.query)
    start = offset
    if after := request.query.get("after"):
        group, separator, name = after.partition("/")
        if not separator:
            raise bad_parameter("after", "must be the value from the link to the next page")
        start = bisect_right(items, (group, name), key=position)
    shown = items[start : start + size]
    if start + size >= len(items):
        return shown, None
    return shown, next_page(request, context, offset + size, after="/".join(position(shown[-1])))


def next_page(request: web.Request, context: Context, offset: int, **pinned: str) -> str:
    """Return the link to the page at `offset`.

    Args:
        pinned: Query parameters that replace the client's.
    """
    # The next request may reach a replica that is behind this one.
    pinned["index"] = str(request[INDEX])
    kept = [(name, value) for name, value in request.query.items() if name not in ("offset", *pinned)]
    url = request.rel_url.with_query([("offset", str(offset)), *kept, *pinned.items()])
    return public_origin(request, context.config.api_server.root_url) + str(url)


def expect_kind_of_any_scope(plural: str, path: str) -> Kind:
    """Return a kind listed across all meshes, or one of global scope. Raises Problem (404)."""
    try:
        return expect_kind(plural, "global", path)
    except Problem:
        return expect_kind(plural, "mesh", path)


def page_of(query: Mapping[str, str]) -> tuple[int, int]:
    """Return the requested page's offset and size. Raises Problem with Kuma's wording."""
    size = PAGE_SIZE_DEFAULT
    if size_text := query.get("size"):
        if not _is_number(size_text) or int(size_text) == 0:
            raise _bad_size("invalid format")
        size = int(size_text)
        if size > PAGE_SIZE_MAX:
            raise _bad_size(f"invalid page size of {size}. Maximum page size is {PAGE_SIZE_MAX}")
    offset_text = query.get("offset") or "0"
    if not _is_number(offset_text):
        reason = f'{offset_text}: invalid offset: strconv.Atoi: parsing "{offset_text}": invalid syntax'
        raise Problem(400, RETRIEVE, reason)
    return int(offset_text), size


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= 9


def _bad_size(reason: str) -> Problem:
    return Problem(400, RETRIEVE, "Invalid page size", [FieldError("size", reason)])


def filtered(
    request: web.Request, kind: Kind, resources: Sequence[Resource], *, handled: str = ""
) -> Sequence[Resource]:
    """Return the resources that pass the filters in the query. Raises Problem for an unsupported one.

    Args:
        handled: A parameter that the caller applies itself.
    """
    filters: list[Filter] = []
    for name, value in request.query.items():
        if name == handled:
            continue
        if match := _LABEL_FILTER.fullmatch(name):
            if match[2]:
                field = f"{_pattern(request)}.{name}"
                raise not_valid(RETRIEVE, [FieldError(field, "advanced filters are not supported")])
            filters.append(_label_is(match[1], value))
        elif name.startswith("filter["):
            field = f"{_pattern(request)}.{name}"
            raise not_valid(RETRIEVE, [FieldError(field, "only filter[labels.KEY]=VALUE is supported")])
        elif name == "name":
            filters.append(_name_contains(value))
        elif name == "tag" and kind.name == "Dataplane":
            filters.append(_tag_is(value))
        elif name == "gateway" and value and kind.name == "Dataplane":
            filters.append(_gateway_is(value))
    for accept in filters:
        resources = list(filter(accept, resources))
    return resources


def _pattern(request: web.Request) -> str:
    """The route in Kuma's notation: `/meshes/{mesh}/dataplanes`."""
    prefix = "/meshes/{mesh}" if "mesh" in request.match_info else ""
    return f"{prefix}/{request.match_info.get('plural', 'dataplanes')}"


def _label_is(label: str, value: str) -> Filter:
    return lambda resource: resource.selectable_labels.get(label) == value


def _name_contains(part: str) -> Filter:
    return lambda resource: part in resource.name


def _tag_is(text: str) -> Filter:
    """`tag=name:value`: the proxy has such a tag or label, with a value that starts with `value`."""
    tag, _, value = text.partition(":")

    def has(resource: Resource) -> bool:
        tag_sets = (*resource.spec.tag_sets, resource.selectable_labels)
        return any(tag in tags and tags[tag].startswith(value) for tags in tag_sets)

    return has


def _gateway_is(text: str) -> Filter:
    if text not in _GATEWAYS:
        raise not_allowed("gateway", text, _GATEWAYS)

    def matches(resource: Resource) -> bool:
        gateway = resource.spec.networking.gateway
        if text in ("true", "false"):
            return (gateway is not None) == (text == "true")
        return gateway is not None and str(gateway.type).lower() == text

    return matches
