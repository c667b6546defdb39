"""The link of this zone to Global, which `raftmesh zone join` makes without a restart."""

import base64
import secrets
from collections.abc import Callable

import msgspec
from aiohttp import web

from cp.api.context import Context
from cp.api.requests.consistency import INDEX, view_for
from cp.api.resources.crud import origin_of
from cp.api.routing import read_body, route
from cp.auth.rights import Right, Scope
from cp.auth.token_claims import InvalidToken
from cp.auth.tokens import unverified_claims
from cp.enrollment.join_tokens import CannotEnroll
from cp.enrollment.zone_tokens import join_of
from cp.http_errors import Problem, not_valid
from cp.limits import WRITE_RACES_MAX
from cp.net.request_body import read_object
from cp.runtime.settings.federation import TOKEN, addresses_of
from cp.write.checks import control_plane_of
from cp.write.operations import DeleteOp, Expect, PutOp
from cp.write.writer import Origin
from cp.zones.enrollment.client import request_enrollment
from cp.zones.enrollment.meshes import make_offer, revocation_notices, unfinished_rollouts
from cp.zones.enrollment.messages import TITLE, Request
from cp.zones.joining import JOINING, LEAVING, kept_on_leaving, named_as_by_global, returned_on_joining
from cp.zones.link_target import CLUSTER_KEY, RENEWED_TOKEN, cluster_key
from kds.apply.batch import CopyChange, unit_of
from kds.apply.writer import Destination
from kds.channel import CannotConnect, GlobalAddress
from kds.kuma.zone.identity import ZoneIdentity
from kds.kuma.zone.link_check import check_link
from kds.submission import submit_and_wait
from mesh.errors import FieldError
from mesh.records import GLOBAL_LINK, GLOBAL_REPLICAS
from mesh.records.links import GlobalLink
from mesh.resource import ResourceKey
from mesh.transactions import require_unchanged
from mesh.view import View
from raftmesh_api.endpoint import Empty
from raftmesh_api.transport.join_token import InvalidJoinToken, parse_join_token
from raftmesh_api.zones import (
    CHECK_GLOBAL_LINK,
    ENROLL_ZONE,
    GET_GLOBAL_LINK,
    JOIN_GLOBAL,
    LEAVE_GLOBAL,
    EnrolledZone,
    JoinedGlobal,
    JoinRequest,
)
from raftstore.types import Absent, Key, Precondition


@route(GET_GLOBAL_LINK, right=Right.READ, scope=Scope.SHARED, tag="zones")
async def get_global_link(request: web.Request, context: Context) -> JoinedGlobal:
    """The link of this zone to Global."""
    zone = context.config.multizone.zone
    link = GLOBAL_LINK.get(await view_for(request, context))
    if context.config.mode == "zone" and zone.global_address:
        return JoinedGlobal(context.zone, "settings", addresses_of(zone.global_address), cluster="")
    if link is None:
        return JoinedGlobal(context.zone, "", addresses=(), cluster="")
    return JoinedGlobal(context.zone, "join", link.addresses, link.cluster)


@route(CHECK_GLOBAL_LINK, right=Right.OPERATE, tag="zones")
async def check_global_link(request: web.Request, context: Context) -> Empty:
    """Check whether this zone could join Global.

    This replica must reach Global at each address, and Global must admit the zone.
    """
    link, token = await _read_link(request, context)
    await _check(context, link, token)
    return Empty()


@route(JOIN_GLOBAL, right=Right.OPERATE, tag="zones")
async def join_global(request: web.Request, context: Context) -> Empty:
    """Join Global, without a restart.

    The same check comes first. `cluster` in the body is the id of Global.
    """
    link, token = await _read_link(request, context)
    await _check(context, link, token)
    request[INDEX] = await _record_link(context, origin_of(request, context), link, token)
    return Empty()


@route(ENROLL_ZONE, right=Right.OPERATE, tag="zones")
async def enroll_zone(request: web.Request, context: Context) -> EnrolledZone:
    """Join Global with a join token.

    A zone that has already joined this Global gets a new zone token and new addresses.
    """
    _require_no_setting(context)
    body = await read_body(request, ENROLL_ZONE, TITLE)
    try:
        token = parse_join_token(body.token, "zone")
        claims = unverified_claims(token.credential)
        join = join_of(claims)
    except (InvalidJoinToken, InvalidToken) as error:
        raise not_valid(TITLE, [FieldError("token", str(error))]) from None
    zone = str(claims.get("Zone"))
    token_id = str(claims.get("jti"))
    view = await context.live.confirmed()
    joined = GLOBAL_LINK.get(view)
    if joined is not None and joined.join_token == token_id:
        # A script may repeat the command long after the token has expired.
        return EnrolledZone(zone, joined.cluster)
    # Naming the cluster may start a rollout, which a repeated command first follows to its end.
    may_be_naming = context.zone == zone and body.step != "join"
    conflicts = [] if joined or may_be_naming else list(unfinished_rollouts(view))
    if body.step == "join" and context.zone != zone:
        conflicts.append(
            f"the token is for zone {zone}, but this is zone {context.zone}; see `raftmesh zone name`"
        )
    origin = origin_of(request, context)
    # After a local conflict, Global is still asked for its own, but must not write anything.
    step = "check" if conflicts else body.step
    key = await _ensure_cluster_key(context, origin.actor, is_dry_run=step == "check")
    offer = make_offer(view, prefer_global=body.prefer_global)
    try:
        response, urls = await request_enrollment(
            token, Request(step, key, offer, joined.cluster if joined else "")
        )
    except CannotEnroll as error:
        conflicts += str(error).split("\n")
    if conflicts and body.step != "check":
        raise Problem(409, TITLE, "\n".join(conflicts))
    if conflicts:
        return EnrolledZone(zone, conflicts=tuple(conflicts))
    if step == "join":
        link = GlobalLink(
            urls,
            token.ca_cert,
            cluster=response.global_id,
            join_token=token_id,
            discovers_replicas=join.discovers_replicas,
        )
        await _record_link(context, origin, link, response.token)
    notices = () if joined else tuple(revocation_notices(view))
    return EnrolledZone(zone, response.global_id, response.copied, notices=notices)


async def _ensure_cluster_key(context: Context, actor: str, *, is_dry_run: bool) -> str:
    """Return this cluster's secret. It is stored before Global sees it, so that an interrupted join can continue."""
    if key := cluster_key(context.live.view):
        return key
    key = secrets.token_hex(32)
    if not is_dry_run:
        # Not under the request's ID, which belongs to the write of the link.
        origin = Origin(actor, JOINING)
        await context.resources.write(
            [PutOp(_global_secret(CLUSTER_KEY, key), expect=Expect(absent=True))], origin
        )
    return key


def _global_secret(name: str, value: str) -> dict[str, str]:
    return {"type": "GlobalSecret", "name": name, "data": base64.b64encode(value.encode()).decode()}


async def _record_link(context: Context, origin: Origin, link: GlobalLink, token: str) -> int:
    """Hand this zone's shared resources over to Global, and store the link for the leader. Return its log index."""

    def handed_over(view: View) -> list[CopyChange]:
        return [*named_as_by_global(view), *returned_on_joining(view, link.cluster)]

    unchanged = require_unchanged(await context.live.confirmed(), GLOBAL_LINK.key())
    await _change(context, origin.actor, handed_over, JOINING, unchanged)
    operations = [PutOp(_global_secret(TOKEN, token)), PutOp(GLOBAL_LINK.document(link))]
    return (await context.resources.write(operations, origin)).index


@route(LEAVE_GLOBAL, right=Right.OPERATE, tag="zones")
async def leave_global(request: web.Request, context: Context) -> Empty:
    """Leave Global, and keep all resources."""
    _require_no_setting(context)
    origin = origin_of(request, context)
    view = await context.live.confirmed()
    keys = (
        GLOBAL_LINK.key(),
        GLOBAL_REPLICAS.key(),
        *(ResourceKey("GlobalSecret", "", name) for name in (TOKEN, RENEWED_TOKEN)),
    )
    if operations := [DeleteOp(key) for key in keys if view.get(*key) is not None]:
        await context.resources.write(operations, origin)

    def kept(view: View) -> list[CopyChange]:
        return kept_on_leaving(view, control_plane_of(context.config, view))

    await _change(context, origin.actor, kept, LEAVING, Absent(Key(*GLOBAL_LINK.key())))
    return Empty()


async def _change(
    context: Context,
    actor: str,
    remaining: Callable[[View], list[CopyChange]],
    cause: str,
    link: Precondition,
) -> None:
    """Write changes until none remain. Repeating an interrupted request continues the work. Raises Problem.

    Args:
        remaining: Returns the changes that a view still needs.
        link: The link state for which they are meant. This replica may stall while the zone leaves and rejoins.
    """
    via = context.config.raft.node_id
    to = Destination(
        store=context.store, live=context.live, actor=actor, cause=cause, via=via, preconditions=[link]
    )
    for _ in range(WRITE_RACES_MAX):
        if not (changes := remaining(await context.live.confirmed())):
            return
        for txn in to.transactions(map(unit_of, changes)):
            outcome = await submit_and_wait(txn, context.store, context.live)
            if outcome.failed_precondition == 0:
                raise Problem(
                    409, "Conflict", "another request has changed the link; see `raftmesh zone status`"
                )
            if not outcome.applied:
                break
    raise Problem(
        409, "Conflict", f"write conflict: resources changed during all {WRITE_RACES_MAX} attempts; retry"
    )


def _require_no_setting(context: Context) -> None:
    """Raise Problem on Global, or if the settings name a Global, which would override a join at runtime."""
    config = context.config
    if config.mode != "zone":
        raise Problem(405, "Method not Allowed", "this is a global control plane; only zones can join one")
    if address := config.multizone.zone.global_address:
        raise Problem(409, TITLE, f"multizone.zone.globalAddress is set to {address}; change it there")


async def _read_link(request: web.Request, context: Context) -> tuple[GlobalLink, str]:
    """The link in the body of a request, and the token. Raises Problem."""
    _require_no_setting(context)
    body = await read_object(request)
    if not isinstance(body.get("token", ""), str):
        raise not_valid(TITLE, [FieldError("token", "must be a string")])
    try:
        link = msgspec.convert(body, JoinRequest)
        if not link.addresses:
            raise not_valid(TITLE, [FieldError("addresses", "must have at least one address")])
        for url in link.addresses:
            _ = GlobalAddress(url).host_port
    except msgspec.ValidationError as error:
        raise not_valid(TITLE, [FieldError("body", str(error))]) from error
    except CannotConnect as error:
        raise not_valid(TITLE, [FieldError("addresses", str(error))]) from error
    return GlobalLink(link.addresses, link.ca, link.skip_verify, link.cluster), link.token.strip()


async def _check(context: Context, link: GlobalLink, token: str) -> None:
    """Raises Problem if Global cannot be reached at one of the addresses, or does not admit the zone."""
    zone = ZoneIdentity(name=context.zone, token=token, key=cluster_key(context.live.view))
    for url in link.addresses:
        try:
            await check_link(GlobalAddress(url, link.ca.encode(), link.skip_verify), zone)
        except CannotConnect as error:
            raise Problem(502, TITLE, str(error)) from error
