"""`/openapi.json`: the OpenAPI description, generated from the routes; `/docs`: a page to browse it.

A route for resources of any kind becomes one path per kind, whose schema is generated from the kind's declaration
(mesh/documents/json_schema.py). The page is a single file that requests only `openapi.json`, so it works without
internet access. It holds no data itself, and sends the token of the web UI, which a link cannot carry.
"""

import re
import typing
from collections.abc import Iterator, Sequence
from importlib.resources import files

import msgspec
import orjson
from aiohttp import web

from cp.api.context import Context
from cp.api.resources.overviews import kind_of_plural
from cp.api.routing import PARAMETER, Operation, Route, route, served_routes, template_of
from cp.api.schemas import (
    ANYTHING,
    COMPONENTS,
    ERROR,
    RESPONSES,
    TEXT,
    Spec,
    describe_json,
    describe_media,
    obj,
    schema_of,
)
from cp.auth.rights import Right, Scope
from mesh.documents.json_schema import components
from mesh.kinds.base import Kind
from mesh.registry import KINDS
from raftmesh_api.endpoint import NO_BODY
from raftmesh_api.version import version

_ABOUT = (
    "Kuma's API with raftmesh's additions; see docs/interfaces/api.md. "
    "Every response has the header X-Raftmesh-Index."
)


@route(
    "GET /openapi.json",
    right=Right.READ,
    scope=Scope.SHARED,
    response=obj({"openapi": TEXT, "paths": ANYTHING}),
)
async def get_description(context: Context) -> web.Response:
    """This description."""
    return web.Response(
        body=context.services.get_or_create(_encode_description, context), content_type="application/json"
    )


def _encode_description(context: Context) -> bytes:
    return orjson.dumps(description(served_routes(context), context.config.api_server.base_path))


@route("GET /docs", right=Right.NOTHING, responses={"200": describe_media("text/html", "the page")})
async def get_docs() -> web.Response:
    """A page to browse it."""
    policy = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'"
    policy += "; frame-ancestors 'none'"
    text = files("cp.ui").joinpath("docs.html").read_text()
    return web.Response(text=text, content_type="text/html", headers={"Content-Security-Policy": policy})


def description(routes: Sequence[Route], base_path: str = "/") -> Spec:
    """Return the OpenAPI 3.1 document of routes, which are given in the order of their precedence."""
    paths: dict[str, Spec] = {}
    known: set[tuple[str, str]] = set()
    for declared in routes:
        for template, tag, operation in _operations(declared):
            anonymous = PARAMETER.sub("{}", template)
            if (declared.method, anonymous) in known:
                continue  # the first of two matching routes serves the request
            known.add((declared.method, anonymous))
            item = paths.setdefault(template, {"parameters": _path_parameters(template)})
            item[declared.method.lower()] = _describe(declared, template, tag, operation)
    return {
        "openapi": "3.1.0",
        "info": {"title": "raftmesh", "version": version(), "description": _ABOUT},
        "servers": [{"url": base_path.rstrip("/") or "/"}],
        "security": [{}, {"token": []}, {"certificate": []}],
        "paths": paths,
        "components": {
            "schemas": {**components(), **COMPONENTS},
            "responses": RESPONSES,
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT"},
                "certificate": {"type": "mutualTLS"},
            },
        },
    }


def _operations(declared: Route) -> Iterator[tuple[str, str, Operation]]:
    """Yield each path that a route serves, with its tag and operation."""
    plural = next((match for match in PARAMETER.finditer(declared.path) if match[1] == "plural"), None)
    if plural is None:
        yield declared.template, declared.tag, declared.operation
        return
    for name in [plural[2]] if plural[2] else _plurals():
        kind = kind_of_plural(name)
        operation = _has_scope(declared.path, kind) and (declared.for_kind is None or declared.for_kind(kind))
        if operation:
            template = template_of(declared.path.replace(plural[0], name))
            yield template, kind.name, declared.operation if operation is True else operation


def _plurals() -> list[str]:
    return [name for kind in KINDS.values() if kind.path for name in (kind.path, *kind.path_aliases)]


def _has_scope(path: str, kind: Kind) -> bool:
    """Whether a path has the scope of a kind. Lists outside a mesh have the resources of all meshes."""
    if path.startswith("/meshes/{mesh}/"):
        return kind.scope == "mesh"
    return kind.scope == "global" or "{name}" not in path


def _path_parameters(template: str) -> list[Spec]:
    return [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string", "minLength": 1}}
        for name, _ in PARAMETER.findall(template)
    ]


def _describe(declared: Route, template: str, tag: str, operation: Operation) -> Spec:
    responses = dict(operation.responses)
    if not responses or declared.endpoint:
        # A typed route lists only its additional responses.
        responses.setdefault("200", describe_json(operation.response or _returned_schema(declared)))
    spec: Spec = {
        "tags": [tag],
        "summary": operation.summary or declared.operation.summary,
        "parameters": list(operation.parameters),
        "responses": {**responses, "default": ERROR},
    }
    if body := operation.body or _request_schema(declared):
        content = {media_type: {"schema": body} for media_type in operation.body_types}
        spec["requestBody"] = {"required": True, "content": content}
    spec["description"] = f"Needs {declared.right.value}."
    if declared.right in (Right.NOTHING, Right.LOGIN):
        spec["security"] = []
    return spec | {"operationId": _operation_id(declared.method, template)}


def _request_schema(declared: Route) -> Spec | None:
    if declared.endpoint is None or declared.endpoint.request is NO_BODY:
        return None
    return schema_of(declared.endpoint.request)


def _returned_schema(declared: Route) -> Spec:
    """Return the schema of the declared response or of the returned struct; otherwise that of any object."""
    if declared.endpoint:
        return schema_of(declared.endpoint.response)
    returned = typing.get_type_hints(declared.function).get("return")
    is_struct = isinstance(returned, type) and issubclass(returned, msgspec.Struct)
    return schema_of(returned) if is_struct else ANYTHING


def _operation_id(method: str, template: str) -> str:
    """A unique name, from the method and the words of the path."""
    words = re.findall(r"_?[A-Za-z0-9]+|\+", template)
    return method.lower() + "".join("With" if word == "+" else word[0].upper() + word[1:] for word in words)
