"""One resource: GET, PUT and DELETE under Kuma's paths.

The ETag of a resource is its version, the log index that wrote it. `If-Match` and `If-None-Match: *` make a
write conditional; the condition is checked when the write is applied.
"""

import secrets
from itertools import chain

from aiohttp import web

from cp.api.context import Context
from cp.api.encoding.documents import with_failure
from cp.api.requests.auth import requester_of, user_of
from cp.api.requests.consistency import synced_view, view_for
from cp.api.requests.failures import REQUEST_ID
from cp.api.requests.kinds import expect_kind
from cp.api.requests.parameters import choice
from cp.api.requests.redaction import hidden_from
from cp.api.requests.scope import in_scope
from cp.api.resources.conflicts import naming_authors
from cp.api.resources.watch import wants_watch, watch
from cp.api.resources.writing import CHECK, GUARDING, parse_write
from cp.api.routing import Operation, route
from cp.api.schemas import (
    ANYTHING,
    ETAG,
    IF_NONE_MATCH,
    NOT_MODIFIED,
    READ,
    TEXT,
    WATCH,
    WRITE,
    describe_json,
    obj,
    one_of,
    query,
    ref,
)
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, bad_parameter, not_found
from cp.limits import REQUEST_ID_BYTES_MAX
from cp.net.request_body import read_object
from cp.net.responses import json_response
from cp.write.checks import check_target
from cp.write.operations import DeleteOp, Expect, PutOp
from cp.write.review import Reviewer, write_resources
from cp.write.writer import Origin
from mesh.documents.codec import to_kubernetes, without_nulls
from mesh.kinds.mesh import MESH
from mesh.naming import parse_kri
from mesh.policy.inspection.telemetry_backends import with_status
from mesh.quarantine.failures import failures
from mesh.redaction import redact_resource
from mesh.registry import KINDS, Kind
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.headers import INDEX_HEADER, REASON_HEADER, REQUEST_ID_HEADER
from raftmesh_api.transport.limits import REASON_BYTES_MAX

# Kong's provider sends null for each list of a role or binding that its user has not set.
_TERRAFORM = "speakeasy-sdk/terraform"
RETRIEVE = "Could not retrieve a resource"
_PATHS = ("/meshes/{mesh}/{plural}/{name}", "/{plural}/{name}")
_MANIFEST = obj({"apiVersion": TEXT, "kind": TEXT, "metadata": ANYTHING})
_FORMAT = query("format", one_of("universal", "kubernetes", "k8s"), "kubernetes: as a Kubernetes manifest")


def _describe_get(kind: Kind) -> Operation:
    response = describe_json({"anyOf": [ref(kind.name), _MANIFEST]}, headers=ETAG)
    response["content"]["text/event-stream"] = {"schema": TEXT}
    return Operation(
        f"One {kind.name}",
        responses={"200": response, "304": NOT_MODIFIED},
        parameters=(*READ, *WATCH, _FORMAT, IF_NONE_MATCH),
    )


@route(
    *(f"GET {path}" for path in _PATHS), right=Right.READ_RESOURCES, scope=Scope.MESH, for_kind=_describe_get
)
async def get_resource(request: web.Request, context: Context) -> web.StreamResponse:
    """One resource, or a stream of its changes."""
    kind, key = key_of(request)
    requester_of(request, context).allowed(kind, key)
    view = await view_for(request, context)
    if wants_watch(request):
        return await watch(request, context, key.__eq__, key.kind, key.mesh)
    if kind.scope == "mesh" and MESH.get(view, "", key.mesh) is None:
        raise not_found("Failed to retrieve Mesh")
    return _resource_response(request, context, view.get(*key), view)


@route(
    "GET /_kri/{kri}",
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    tag="inspection",
    responses={"200": describe_json(obj({"type": TEXT, "name": TEXT})), "304": NOT_MODIFIED},
    parameters=(*READ, IF_NONE_MATCH),
)
async def get_by_kri(request: web.Request, context: Context, kri: str) -> web.Response:
    """A resource by its identifier."""
    view = await view_for(request, context)
    resource = find_by_kri(view, kri)
    if resource is not None and not in_scope(request, resource.key):
        resource = None
    if resource is not None:
        requester_of(request, context).allowed(KINDS[resource.kind], resource.key)
    return _resource_response(request, context, resource, view)


def _describe_put(kind: Kind) -> Operation | bool:
    return not kind.read_only and Operation(
        f"Create or replace a {kind.name}",
        responses={
            "200": describe_json(ref("Written"), "replaced", ETAG),
            "201": describe_json(ref("Written"), "created", ETAG),
        },
        parameters=(*WRITE, CHECK, *GUARDING),
        body=ref(kind.name),
        body_types=("application/json", "application/yaml"),
    )


@route(
    *(f"PUT {path}" for path in _PATHS),
    right=Right.WRITE,
    scope=Scope.MESH,
    for_kind=_describe_put,
    confirm_view=False,
)
async def put_resource(request: web.Request, context: Context) -> web.Response:
    """Create or replace a resource."""
    kind, key = key_of(request)
    allowed = requester_of(request, context).allowed
    if kind.read_only and not context.config.api_server.read_only and await _states(request, key):
        allowed(kind, key)
        return json_response(
            {"warnings": [f"{kind.name} has no effect: the control plane computes it itself"]}
        )
    origin = origin_of(request, context)
    await context.resources.check_with_view(lambda view: check_target(view, context.config, key, allowed))
    document = await read_object(request)
    if kind.name.startswith("AccessRole") and request.headers.get("User-Agent", "").startswith(_TERRAFORM):
        document = without_nulls(document)
    operation = PutOp(document, kind.name, key.mesh or None, key.name, expectation(request))
    write = parse_write(request, context, [operation], origin)
    with naming_authors(context.live, write.requester, write.operations):
        written = await write_resources(context.resources, context.services.get(Reviewer), write)
    return json_response(
        written.review.warnings_document() | written.guard_fields,
        201 if written.review.results[0].created else 200,
        {INDEX_HEADER: str(written.index), "ETag": f'"{written.index}"'},
    )


def _describe_delete(kind: Kind) -> Operation | bool:
    parameters = [spec for spec in (*WRITE, CHECK, *GUARDING) if spec["name"] != "If-None-Match"]
    return not kind.read_only and Operation(f"Delete a {kind.name}", ref("Written"), parameters=parameters)


@route(
    *(f"DELETE {path}" for path in _PATHS),
    right=Right.WRITE,
    scope=Scope.MESH,
    for_kind=_describe_delete,
    confirm_view=False,
)
async def delete_resource(request: web.Request, context: Context) -> web.Response:
    """Delete a resource."""
    _, key = key_of(request)
    operation = DeleteOp(key, expectation(request))
    write = parse_write(request, context, [operation], origin_of(request, context))
    with naming_authors(context.live, write.requester, write.operations):
        written = await write_resources(context.resources, context.services.get(Reviewer), write)
    return json_response(
        written.review.warnings_document() | written.guard_fields, 200, {INDEX_HEADER: str(written.index)}
    )


async def _states(request: web.Request, key: ResourceKey) -> bool:
    """Whether the body is a document of that kind and name.

    `kumactl export` also prints what the control plane computes, and `kumactl apply` stops at the first error. So such
    a document is answered with a warning, and the rest of the file is applied.
    """
    try:
        document = await read_object(request)
    except Problem:
        return False
    return (document.get("type"), document.get("name")) == (key.kind, key.name)


def key_of(request: web.Request) -> tuple[Kind, ResourceKey]:
    """Return the kind and key in the path. Raises Problem for an unknown kind or one of the other scope."""
    mesh = request.match_info.get("mesh", "")
    kind = expect_kind(request.match_info["plural"], "mesh" if mesh else "global", request.path)
    return kind, ResourceKey(kind.name, mesh, request.match_info["name"])


def find_by_kri(view: View, text: str) -> Resource | None:
    """Return the resource with that KRI, or None. Raises Problem (400) if the KRI is invalid."""
    try:
        kri = parse_kri(text)
    except ValueError as error:
        raise Problem(400, "Bad Request", f"bad request: {error}") from error
    kind = next((kind for kind in KINDS.values() if kind.short == kri.short and kind.path), None)
    if kind is None:
        raise Problem(400, "Bad Request", f'bad request: no kind has the short name "{kri.short}"')
    mesh = kri.mesh if kind.scope == "mesh" else ""
    exact = view.get(kind.name, mesh, kri.name)
    for resource in chain([exact] if exact else [], view.list(kind.name, mesh)):
        # Resources written before labels were computed have no zone label: they belong to this zone.
        if (resource.display_name, resource.namespace) == (kri.name, kri.namespace) and resource.zone in (
            "",
            kri.zone,
        ):
            return resource
    return None


def expectation(request: web.Request) -> Expect:
    """Return the precondition of a write, from If-Match and If-None-Match. Raises Problem if invalid."""
    match, none_match = request.headers.get("If-Match"), request.headers.get("If-None-Match")
    if match is not None and none_match is not None:
        raise bad_parameter("If-Match", "cannot be combined with If-None-Match")
    if none_match is not None:
        if none_match.strip() != "*":
            raise bad_parameter("If-None-Match", "must be * for a write")
        return Expect(absent=True)
    if match is None:
        return Expect()
    if match.strip() == "*":
        return Expect(exists=True)
    version = match.strip().removeprefix("W/").strip('"')
    if not version.isascii() or not version.isdecimal() or len(version) > 18 or int(version) == 0:
        raise bad_parameter("If-Match", f"{match[:40]!r} is not the ETag of a resource")
    return Expect(version=int(version))


def origin_of(request: web.Request, context: Context) -> Origin:
    """Return the user, reason and request id of a write. Raises Problem."""
    synced_view(context)
    request_id = request.headers.get(REQUEST_ID_HEADER, "")
    # "#N" is appended for each attempt
    if len(request_id.encode(errors="replace")) > REQUEST_ID_BYTES_MAX - 4 or not request_id.isprintable():
        raise bad_parameter(REQUEST_ID_HEADER, f"must be printable, at most {REQUEST_ID_BYTES_MAX - 4} bytes")
    reason = request.headers.get(REASON_HEADER, "")
    if len(reason.encode(errors="replace")) > REASON_BYTES_MAX:
        raise bad_parameter(REASON_HEADER, f"must be at most {REASON_BYTES_MAX} bytes")
    request[REQUEST_ID] = request_id or secrets.token_hex(16)
    return Origin(user_of(request, context).name, reason, request[REQUEST_ID], retry=bool(request_id))


def _resource_response(
    request: web.Request, context: Context, resource: Resource | None, view: View
) -> web.Response:
    if resource is None:
        raise not_found(RETRIEVE)
    resource = with_status(resource, view)
    etag = f'"{resource.version}"'
    failure = failures(view).get(resource.key)
    if failure is None and request.headers.get("If-None-Match", "").removeprefix("W/") == etag:
        return web.Response(status=304, headers={"ETag": etag})
    form = choice(request, "format", ("universal", "kubernetes", "k8s"), otherwise="universal")
    hidden = hidden_from(request, context)
    if form != "universal":
        hide = hidden(resource)
        manifest = to_kubernetes(redact_resource(resource, hide))
        return json_response(manifest, 200, {"ETag": etag}, with_keys=not hide)
    body = with_failure(context.documents.shown(resource, hidden), failure)
    return web.Response(body=body, content_type="application/json", headers={"ETag": etag})
