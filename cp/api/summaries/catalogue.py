"""Discovery endpoints for clients: the resource inventory, schemas, default settings and the user's rights."""

import asyncio
import contextlib
from typing import Any

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import requester_of, user_of
from cp.api.requests.consistency import view_for
from cp.api.requests.scope import in_scope, is_scoped
from cp.api.routing import route
from cp.api.schemas import NUMBER, READ, TEXT, array, obj, query
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem
from cp.limits import INVENTORY_MAX
from cp.runtime.settings.loader import redact_settings
from cp.runtime.settings.schema import Config
from mesh.documents.codec import rfc3339
from mesh.documents.json_schema import document_schema
from mesh.policy.matching.targetref import ordered_policies
from mesh.policy.values import elements, target_of
from mesh.proxies.types import TYPE_OF_KIND
from mesh.registry import KINDS, Kind
from mesh.resource import ResourceKey
from mesh.view import View
from raftmesh_base.json_types import Json

_OF_THE_CLUSTER = (Right.METADATA, Right.OPERATE, Right.GENERATE_USER_TOKEN, Right.GENERATE_ZONE_TOKEN)


@route(
    "GET /_inventory",
    right=Right.READ_RESOURCES,
    scope=Scope.MESH,
    tag="summaries",
    response=obj({"total": NUMBER, "items": array(obj({"type": TEXT, "mesh": TEXT, "name": TEXT}))}),
    parameters=[query("mesh", TEXT, "the mesh (default: default)"), *READ],
)
async def get_inventory(request: web.Request, context: Context) -> Json:
    """The resources of a mesh and those of global scope, except proxies."""
    view, mesh = await view_for(request, context), request.query.get("mesh", "default")
    scopes = [(kind, mesh if kind.scope == "mesh" else "") for kind in KINDS.values() if _is_listed(kind)]
    readable = [
        (kind, scope)
        for kind, scope in scopes
        if kind.name == "Mesh" or requester_of(request, context).may_see(ResourceKey(kind.name, scope, ""))
    ]
    items = await asyncio.to_thread(
        lambda: [row for kind_and_mesh in readable for row in _rows(view, *kind_and_mesh)]
    )
    items = [row for row in items if in_scope(request, (row["type"], row["mesh"], row["name"]))]
    return {"total": len(items), "items": items[:INVENTORY_MAX]}


@route("GET /_schemas/{kind}", right=Right.READ, scope=Scope.SHARED, tag="summaries")
async def get_schema(kind: str) -> Json:
    """The JSON Schema of a kind."""
    declared = KINDS.get(kind)
    if declared is None or not declared.path:
        raise Problem(404, "Not Found", "unknown kind; /_resources lists the kinds")
    return document_schema(declared)


@route("GET /config/defaults", right=Right.METADATA, scope=Scope.SHARED, tag="summaries")
async def get_default_settings() -> Json:
    """The default settings."""
    return redact_settings(Config())


@route(
    "GET /_rights",
    right=Right.READ,
    scope=Scope.SHARED,
    tag="summaries",
    response=obj({"user": TEXT, "rights": array(TEXT)}),
)
async def get_rights(request: web.Request, context: Context) -> Json:
    """The rights of the request's user."""
    user, granted = user_of(request, context), []
    for right in (
        candidate
        for candidate in Right
        if candidate is not Right.NOTHING and candidate is not Right.JOIN_TOKEN
    ):
        if is_scoped(request) and right in _OF_THE_CLUSTER:
            continue
        with contextlib.suppress(Problem):
            context.access.authorize_path(user, right)
            granted.append(right.name)
    return {"user": user.name, "rights": granted}


def _is_listed(kind: Kind) -> bool:
    """Return whether the inventory includes a kind. It omits insights, and proxies, which are many (`/topology`)."""
    return bool(kind.path) and not kind.name.endswith("Insight") and kind.name not in TYPE_OF_KIND


def _rows(view: View, kind: Kind, mesh: str) -> list[Json]:
    """Return an inventory row for each resource of a kind.

    A policy's row also has its targets, the names that it refers to, and its precedence in the kind (1 is highest).
    """
    rows: dict[str, Json] = {
        resource.name: {"type": kind.name, "mesh": mesh, "name": resource.name, "zone": resource.zone}
        | {"modificationTime": rfc3339(resource.modified_ms)}
        for resource in view.list(kind.name, mesh)
    }
    policies = ordered_policies(view, kind.name, mesh) if kind.is_policy else ()
    for rank, policy in enumerate(reversed(policies), start=1):
        rows[policy.meta.name] |= {
            "precedence": rank,
            "targetRef": target_of(policy),
            "to": [rule["targetRef"] for rule in elements(policy, "to")],
            "refersTo": sorted(_references(policy.spec)),
        }
    return list(rows.values())


def _references(value: Any) -> set[str]:
    """The names, and the values of tags and labels, in all targetRefs and backendRefs of a spec."""
    if isinstance(value, dict) and isinstance(value.get("kind"), str):
        selectors = (
            selector for selector in (value.get("tags"), value.get("labels")) if isinstance(selector, dict)
        )
        names = [value.get("name"), *(name for selector in selectors for name in selector.values())]
        return {name for name in names if isinstance(name, str)}
    children = value.values() if isinstance(value, dict) else value if isinstance(value, list | tuple) else ()
    return {name for child in children for name in _references(child)}
