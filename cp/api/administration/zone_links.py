"""The links between zones and Global, as any replica of either side knows them (kds/link_status.py)."""

import ipaddress
from typing import Any

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import INDEX, view_for
from cp.api.resources.crud import origin_of
from cp.api.routing import route
from cp.api.schemas import READ, schema_of
from cp.auth.rights import Right
from cp.confirmations import zones
from cp.http_errors import Problem, not_found, not_valid
from cp.net.request_body import read_object
from cp.write.operations import Expect, PutOp
from cp.zones.admission import is_zone_name
from cp.zones.links import known_links, public_state, why_waiting
from kds.events.limits import PROBLEMS_MAX
from kds.link_status import (
    allowed_deletions,
    holder_of,
    permissions_of,
    plan_of,
)
from kds.rules.sharing import list_withheld
from mesh.errors import FieldError
from mesh.formats.structural import from_msgspec
from mesh.records import (
    ZONE_PERMISSIONS,
)
from mesh.records.links import LinkStatus
from mesh.records.links import Problem as LinkProblem
from mesh.records.permissions import Permissions
from mesh.view import View
from raftmesh_api.endpoint import Empty
from raftmesh_api.zones import (
    CHANGE_PERMISSIONS,
    GET_ZONE_LINK,
    LIST_ZONE_LINKS,
    TAKE_OVER_ZONE,
    ZoneLink,
    ZoneLinks,
    ZonePermissions,
)

TITLE = "Could not change the link"
LISTED_MAX = 256
OWN_SECRETS_MAX = 5_000
MESH_CHARS_MAX = 253


@route(LIST_ZONE_LINKS, right=Right.READ, tag="zones", parameters=READ)
async def list_zone_links(request: web.Request, context: Context) -> ZoneLinks:
    """The links between zones and Global: state, positions, and what is not copied."""
    view = await view_for(request, context)
    documents = [document_of(link, view) for link in known_links(context.config, view)]
    return ZoneLinks(len(documents), documents, next=None)


@route(GET_ZONE_LINK, right=Right.READ, tag="zones", parameters=READ)
async def get_zone_link(request: web.Request, context: Context, zone: str) -> ZoneLink:
    """The link of one zone."""
    view = await view_for(request, context)
    return document_of(_link(context, view, zone), view)


@route(CHANGE_PERMISSIONS, right=Right.OPERATE, tag="zones", body=schema_of(ZonePermissions))
async def change_permissions(request: web.Request, context: Context) -> ZonePermissions:
    """Change what a zone may do; fields that are left out stay as they are."""
    zone, body = _zone_of_global(request, context), await read_object(request)
    view = await view_for(request, context)
    before, stored = permissions_of(view, zone), ZONE_PERMISSIONS.stored(view, zone)
    after = _changed(before, body)
    origin = origin_of(request, context)
    if after != before:
        expect = Expect(absent=True) if stored is None else Expect(version=stored.version)
        put = PutOp(ZONE_PERMISSIONS.document(after, zone), expect=expect)
        request[INDEX] = (await context.resources.write([put], origin)).index
    return after


@route(TAKE_OVER_ZONE, right=Right.OPERATE, tag="zones")
async def take_over(request: web.Request, context: Context) -> Empty:
    """Let Global serve a zone without a review, as `migrate` and `zone join` do after copying its resources."""
    zone = _zone_of_global(request, context)
    view = await view_for(request, context)
    origin = origin_of(request, context)
    if operations := list(zones.take_over(view, zone)):
        request[INDEX] = (await context.resources.write(operations, origin)).index
    return Empty()


def _zone_of_global(request: web.Request, context: Context) -> str:
    """Return the zone name in the path. Raises Problem if it is invalid, or this is not Global."""
    if context.config.mode != "global":
        raise Problem(405, "Method not Allowed", "zones connect to Global: send this to a replica of Global")
    if not is_zone_name(zone := request.match_info["zone"]):
        reason = "must consist of at most 63 lower case alphanumeric characters or '-'"
        raise not_valid(TITLE, [FieldError("zone", reason)])
    return zone


def _link(context: Context, view: View, zone: str) -> LinkStatus:
    for link in known_links(context.config, view):
        if link.zone == zone:
            return link
    raise not_found(f"There is no link with the zone {zone[:80]}")


def document_of(link: LinkStatus, view: View) -> ZoneLink:
    """Return a zone link's API document: its status, and the operator's decisions about it.

    The zone's resources that Global does not forward count as withheld.
    """
    kept = [LinkProblem(*withheld.key, withheld.reason) for withheld in list_withheld(view, link.zone)]
    problems = (*link.problems, *kept[:PROBLEMS_MAX])
    link = msgspec.structs.replace(link, withheld=link.withheld + len(kept), problems=problems)
    return ZoneLink(
        **msgspec.structs.asdict(public_state(link)),
        protocol=link.protocol,
        allowed_deletions=allowed_deletions(view, link.zone),
        permissions=permissions_of(view, link.zone),
        address=holder_of(view, link.zone).address,
        awaits_takeover=why_waiting(view, link.zone),
        plan=plan_of(link),
    )


def _changed(before: Permissions, body: dict[str, Any]) -> Permissions:
    """Return a zone's permissions with the request's fields applied and validated. Raises Problem."""
    fields = msgspec.to_builtins(before)
    errors = [
        FieldError(name[:80], f"unknown field; known: {', '.join(fields)}")
        for name in body
        if name not in fields
    ]
    try:
        after = msgspec.convert(fields | body, Permissions)
    except msgspec.ValidationError as error:
        raise not_valid(TITLE, [from_msgspec(error, "")]) from None
    for name, items in (("from", after.networks), ("meshes", after.meshes)):
        if len(items) > LISTED_MAX:
            raise not_valid(TITLE, [FieldError(name, f"must have at most {LISTED_MAX} items")])
    errors += [
        FieldError("from", reason) for network in after.networks if (reason := _network_error(network))
    ]
    if not all(0 < len(mesh) <= MESH_CHARS_MAX and mesh.isprintable() for mesh in after.meshes):
        errors.append(FieldError("meshes", "must be names of meshes"))
    if len(after.own_secrets) > OWN_SECRETS_MAX or any(
        secret.count("/") != 2 for secret in after.own_secrets
    ):
        errors.append(
            FieldError("ownSecrets", f"must be at most {OWN_SECRETS_MAX} names of the form KIND/MESH/NAME")
        )
    if after.without_token and not after.networks:
        reason = (
            "is required for a zone without a token: the networks that it connects from, such as 10.1.0.0/24"
        )
        errors.append(FieldError("from", reason))
    if errors:
        raise not_valid(TITLE, errors)
    return after


def _network_error(text: str) -> str:
    try:
        network = ipaddress.ip_network(text)
    except ValueError:
        return f"{text[:60]!r} is not an IP address or a network such as 10.1.0.0/24, whose host bits are 0"
    return (
        ""
        if network.prefixlen
        else f"{text} matches every address; specify the networks of the zone's control plane"
    )
