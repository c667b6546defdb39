"""`…/dataplanes/{dp}/_values`: each policy value in force, the rule that set it, and what it overrules.

`?to=SERVICE` limits it to calls of a service by tag; `?to=NAME&toType=MeshService&port=80` to those of a resource.
"""

import asyncio

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import view_for
from cp.api.requests.redaction import redaction_of
from cp.api.routing import route
from cp.api.schemas import ANYTHING, NUMBER, READ, TEXT, array, obj, one_of, query
from cp.auth.rights import Right, Scope
from cp.http_errors import bad_parameter, not_allowed, not_found, too_many_rules
from mesh.hostnames import SELECTORS
from mesh.policy.inspection.provenance import Callee, sections_of
from mesh.policy.merging.subset import TooManySubsets
from mesh.quarantine.substitutes import effective
from mesh.view import View
from raftmesh_base.json_types import Json

_VALUE = obj({"path": TEXT, "from": array(ANYTHING), "overruled": array(ANYTHING)})


@route(
    "GET /meshes/{mesh}/dataplanes/{name}/_values",
    right=Right.READ,
    scope=Scope.MESH,
    tag="summaries",
    response=obj(
        {"sections": array(obj({"kind": TEXT, "direction": TEXT, "scope": TEXT, "values": array(_VALUE)}))}
    ),
    parameters=[
        query("to", TEXT, "only for calls of this service"),
        query("toType", one_of(*SELECTORS), "the kind of `to`, unless it is a tag"),
        query("port", NUMBER, "with toType: the port that is called"),
        *READ,
    ],
)
async def get_values(request: web.Request, context: Context, mesh: str, name: str) -> Json:
    """The policy values in force, each with its origin and what it overrules."""
    view = effective(await view_for(request, context))
    dataplane = view.get("Dataplane", mesh, name)
    if dataplane is None:
        raise not_found("Could not retrieve Dataplane")
    callee = _callee(request, view)
    view = await asyncio.to_thread(redaction_of(request, context).of_policies, view, mesh)
    try:
        return {"sections": await asyncio.to_thread(sections_of, view, dataplane, callee)}
    except TooManySubsets as error:
        raise too_many_rules(str(error)) from None


def _callee(request: web.Request, view: View) -> Callee | None:
    name, kind, port = (request.query.get(parameter, "") for parameter in ("to", "toType", "port"))
    if not kind and not port:
        return Callee(name) if name else None
    if kind not in SELECTORS:
        raise not_allowed("toType", kind, SELECTORS)
    if port and not (port.isascii() and port.isdecimal() and len(port) <= 5):
        raise bad_parameter("port", f"{port[:40]!r} is not a port")
    resource = view.get(kind, request.match_info["mesh"], name)
    if resource is None:
        raise not_found(f"Could not retrieve {kind}")
    return Callee(resource.display_name, resource, int(port or 0))
