"""`POST /tokens/revocations` and `POST /logout`: add to a revocation list (cp/auth/revocations.py)."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import token_of, user_of
from cp.api.requests.kinds import may_see
from cp.api.resources.crud import origin_of
from cp.api.routing import read_body, route
from cp.auth.builtin_roles import MESH_OWNER, PREFIX
from cp.auth.issued.records import keys_of, usable_tokens_of
from cp.auth.revocations import ID, Revocations, qualified_issuer
from cp.auth.rights import Right, Scope
from cp.auth.tokens import (
    LOCAL_REVOCATIONS,
    SKEW_S,
    USER,
    ZONE,
    Keys,
    of_dataplanes,
    read_lists,
    unverified_claims,
)
from cp.auth.users import ADMIN, ADMIN_GROUP
from cp.http_errors import Problem, bad_request
from cp.limits import INDEX_WAIT_S, WRITE_RACES_MAX
from cp.runtime.settings.federation import is_federated
from cp.write.operations import Expect, PutOp
from cp.write.writer import Origin
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.pods import is_pod
from mesh.records import ISSUED_TOKEN, STRICT_PROFILE
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.tokens import LOG_OUT, LOGIN, REVOKE_TOKENS, RevokedTokens, TokenRevocation

TITLE = "Could not revoke"
# Some 13,000 ids; in base64, this fits a value of the log.
LIST_BYTES_MAX = 500_000
# Every user can log out, and must not be able to fill the list.
LOGOUTS_MAX = 2_000
# Stands for the list that applies to all types of tokens in this cluster.
_ALL_TYPES = replace(USER, revocations=LOCAL_REVOCATIONS.name)


class _WriteLock(asyncio.Lock):
    """Keeps the requests to one worker from conflicting with each other."""


@route(REVOKE_TOKENS, right=Right.WRITE, scope=Scope.MESH, tag="tokens")
async def revoke_tokens(request: web.Request, context: Context) -> RevokedTokens:
    """Revoke the token with an id, or all that were issued for a name or by a user so far.

    Revoking a user also revokes the tokens that the user issued. The response has their IDs in `issued`.
    """
    asked = await read_body(request, REVOKE_TOKENS, TITLE)
    _validate(asked)
    keys = await context.resources.check_with_view(partial(_keys_to_revoke, asked))
    context.access.authorize_resource(user_of(request, context), KINDS[keys.kind], keys.revocation_lists[0])
    if context.config.api_server.read_only:
        raise Problem(405, TITLE, "apiServer.readOnly is true: this control plane accepts no writes")
    record = ISSUED_TOKEN.get(context.live.view, asked.id)
    is_issued_here = record is not None and bool(record.issuers) and keys_of(record) == keys
    if keys != USER and is_federated(context.config, context.live.view) and not is_issued_here:
        raise Problem(
            405,
            TITLE,
            f"this zone gets the revoked {'dataplane' if keys.mesh else 'zone'} tokens from Global; revoke it there",
        )
    proxy = context.live.view.get("Dataplane", asked.mesh, asked.name) if asked.type == "dataplane" else None
    if proxy is not None and is_pod(proxy):
        raise Problem(
            409, TITLE, f'name: "{asked.name}" has the token of its pod; delete the pod to revoke it'
        )
    origin = origin_of(request, context)
    if not asked.issued_by:
        # The user is revoked first, and so cannot issue further tokens meanwhile.
        change = partial(_with_revocation, asked, now_s=context.live.clock.latest())
        await _change(context, origin, keys, change, f"revoke {(asked.id or asked.name)[:200]}")
    # The local token has the administrator's name, too. Retiring the shared token must not stop every proxy.
    keeps_issued = asked.keep_issued or asked.user == ADMIN.name
    issuer = asked.issued_by or ("" if keeps_issued else asked.user)
    issued = await _revoke_issued(context, origin, issuer) if issuer else None
    return RevokedTokens(_warnings(request, context, asked, keys), issued)


def _validate(asked: TokenRevocation) -> None:
    """Check that the fields of a request fit together. Raises Problem."""
    if sum(map(bool, (asked.id, asked.name, asked.issued_by))) != 1:
        raise bad_request("exactly one of id, name and issuedBy must be set", TITLE)
    if asked.id and not ID.fullmatch(asked.id):
        raise bad_request("id: must be the jti claim of a token", TITLE)
    if not asked.id and bool(asked.type) != bool(asked.name):
        raise bad_request("type: must be set with name, and cannot be combined with issuedBy", TITLE)
    if bool(asked.mesh) != (asked.type == "dataplane"):
        raise bad_request("mesh: must be set for the type dataplane, and only for it", TITLE)
    if asked.keep_issued and not asked.user:
        raise bad_request("keepIssued: requires the type user and a name", TITLE)


def _keys_to_revoke(asked: TokenRevocation, view: View) -> Keys:
    """Return the keys whose list the requester must be allowed to write. Raises Problem."""
    if asked.type or asked.issued_by:
        return {"dataplane": of_dataplanes(asked.mesh), "zone": ZONE}.get(asked.type, USER)
    token = ISSUED_TOKEN.get(view, asked.id)
    if token is None:
        remedy = "name its type, as in `raftmesh revoke dataplane-token --id`"
        raise Problem(404, TITLE, f"id: this cluster has no record of the token {asked.id}; {remedy}")
    return keys_of(token)


def _with_revocation(asked: TokenRevocation, known: Revocations, now_s: float) -> Revocations:
    # The clock of the replica that issued a token may be ahead.
    return known.with_id(asked.id) if asked.id else known.with_name(asked.name, int(now_s) + SKEW_S)


async def _revoke_issued(context: Context, origin: Origin, issuer: str) -> list[str]:
    """Revoke the tokens that descend from a user, and return their IDs. Raises Problem, StoreError.

    Their holders may issue further tokens until they are revoked, so this repeats until none is left.
    """
    revoked: list[str] = []
    unwritten = await _revoke_unrecorded(context, origin, issuer)
    for _ in range(WRITE_RACES_MAX):
        if not await context.live.wait_for(
            await context.store.read_index(timeout_s=INDEX_WAIT_S), INDEX_WAIT_S
        ):
            raise Problem(503, TITLE, "this replica is behind its cluster, and may miss tokens; retry")
        view = context.live.view
        ids_by_keys: dict[Keys, set[str]] = {}
        for token in usable_tokens_of(view, issuer, context.live.clock.now()):
            # A deleted mesh has neither signing keys nor a list.
            if not token.mesh or MESH.get(view, "", token.mesh) is not None:
                ids_by_keys.setdefault(keys_of(token), set()).add(token.id)
        if not ids_by_keys and unwritten:
            raise _still_valid(issuer, unwritten)
        if not ids_by_keys:
            return revoked
        # The owner of a mesh can fill its list, which must not save the tokens of other lists.
        failures: list[Problem] = []
        for keys in sorted(ids_by_keys, key=lambda keys: keys.mesh):
            change = partial(Revocations.with_ids, token_ids=ids_by_keys[keys])
            try:
                await _change(context, origin, keys, change, f"revoke the tokens issued by {issuer[:200]}")
            except Problem as problem:
                failures.append(problem)
            else:
                revoked += sorted(ids_by_keys[keys])
        if failures:
            raise _still_valid(issuer, failures)
    raise Problem(409, TITLE, f'"{issuer}" keeps issuing tokens; revoke that user by name')


async def _revoke_unrecorded(context: Context, origin: Origin, issuer: str) -> list[Problem]:
    """Revoke a user's tokens by their claim, in case a restore has lost their records. Returns the failed writes."""
    # The tokens of the last seconds have records. Leaving them out lets the user's next token be valid at once.
    until_s = int(context.live.clock.now()) - SKEW_S - 1
    entry = qualified_issuer(context.config.mode, issuer)
    change = partial(Revocations.with_issuer, issuer=entry, until_s=until_s)
    token_types = [_ALL_TYPES]
    if context.config.mode == "global":
        # Zones verify proxy tokens, and receive only these lists.
        token_types += [ZONE, *(of_dataplanes(mesh.name) for mesh in MESH.list(context.live.view))]
    failures = []
    for keys in token_types:
        try:
            await _change(context, origin, keys, change, f"revoke the issuer {issuer[:200]}")
        except Problem as problem:
            failures.append(problem)
    return failures


def _still_valid(issuer: str, failures: list[Problem]) -> Problem:
    reasons = "; ".join(problem.detail for problem in failures)
    return Problem(failures[0].status, TITLE, f'some tokens of "{issuer}" may still be valid: {reasons}')


def _warnings(request: web.Request, context: Context, asked: TokenRevocation, keys: Keys) -> list[str]:
    """Return the access that remains after a revocation."""
    view = context.live.view
    warnings = []
    token = ISSUED_TOKEN.get(view, asked.id)
    if token is not None and keys_of(token) != keys:
        # This is no error, because the holder of a mesh's key can sign a token with the ID of another.
        own_list = keys_of(token).revocation_lists[0]
        if may_see(request, context, KINDS[own_list.kind], own_list):
            warnings.append(
                "the recorded token with this ID has another type or mesh, so this did not revoke it; "
                f"run `raftmesh revoke token --id {token.id}`"
            )
        return warnings
    user = token.name if token and token.type == "user" else asked.user
    if user and (remaining := usable_tokens_of(view, user, context.live.clock.now())):
        warnings.append(
            f'tokens that "{user}" issued are not revoked ({len(remaining)}); '
            "see `raftmesh get tokens --issued-by` and `raftmesh revoke token --issued-by`"
        )
    # A cluster that was upgraded or migrated lacks this record, whichever profile it uses now.
    if (issuer := asked.issued_by or asked.user) and STRICT_PROFILE.stored(view) is None:
        warnings.append(
            f'any tokens that "{issuer}" generated under Kuma or an earlier release stay valid, because they '
            "name no issuer; revoke them by name, or replace the signing keys"
        )
    if asked.user and _could_read_keys(view, asked.user):
        warnings.append(
            f'"{asked.user}" could read signing keys and CAs; replace those that the audit log shows as read'
            ", and those that the history shows as written by that user"
        )
    if asked.user and context.config.api_server.authn.type == "adminClientCerts":
        warnings.append(
            "client certificates stay valid; remove the user's from apiServer.auth.clientCertsDir"
        )
    if asked.name and not asked.user:
        warnings.append(
            f"{asked.type} tokens that were generated without a name stay valid; revoke them by id"
        )
        if context.config.mode == "global":
            warnings.append(
                "zones that run Kuma check the tokens of their proxies only for revocations by id"
            )
    return warnings


def _could_read_keys(view: View, user: str) -> bool:
    """Return whether a recorded token made the user an administrator or the owner of a mesh."""
    tokens = (token for token in ISSUED_TOKEN.values(view) if token.name == user)
    groups = (group for token in tokens for group in token.claims.get("Groups", ()))
    return any(group == ADMIN_GROUP or group.startswith(PREFIX + MESH_OWNER) for group in groups)


@route(LOG_OUT, right=Right.READ, scope=Scope.SHARED, tag="tokens")
async def log_out(request: web.Request, context: Context) -> RevokedTokens:
    """Revoke this request's token of a login."""
    user_of(request, context)  # verifies the token
    claims = unverified_claims(token_of(request) or "")
    if claims.get("iss") != LOGIN or not ID.fullmatch(str(claims.get("jti", ""))):
        detail = (
            "the token is not from `raftmesh login`; other tokens may be shared, so use `raftmesh revoke`"
        )
        raise bad_request(detail, TITLE)

    def added_to(known: Revocations) -> Revocations:
        if len(known.expires) >= LOGOUTS_MAX:
            raise Problem(429, TITLE, f"there are {LOGOUTS_MAX} recent logouts; use `raftmesh revoke`")
        return known.with_id(str(claims["jti"]), int(claims["exp"]))

    await _change(context, origin_of(request, context), USER, added_to, "logout")
    return RevokedTokens(warnings=[])


async def _change(
    context: Context,
    origin: Origin,
    keys: Keys,
    change: Callable[[Revocations], Revocations],
    cause: str,
    *,
    of_instances: bool = False,
) -> None:
    """Write the changed list, without losing what another replica adds meanwhile. Raises Problem, StoreError.

    Args:
        of_instances: Whether the change concerns revoked instances, which are only read from their mesh's list.
    """
    # Without the request id: each attempt writes another list, a repetition is harmless, and back-pressure
    # must not delay a revocation.
    origin = replace(origin, cause=origin.cause or cause, request_id="", retry=False)
    async with context.services.get_or_create(_WriteLock):
        for _ in range(WRITE_RACES_MAX):
            await context.live.wait_for(await context.store.read_index(timeout_s=INDEX_WAIT_S), INDEX_WAIT_S)
            try:
                await context.resources.write(_operations(context, keys, change, of_instances), origin)
            except Problem as problem:
                if problem.status != 412:
                    raise
            else:
                return
    raise Problem(
        409, TITLE, f"write conflict: the list changed during all {WRITE_RACES_MAX} attempts; retry"
    )


def _operations(
    context: Context, keys: Keys, change: Callable[[Revocations], Revocations], of_instances: bool
) -> list[PutOp]:
    view = context.live.view
    # Global would overwrite its own lists in a zone.
    is_local = keys != USER and is_federated(context.config, view) and not of_instances
    lists = (LOCAL_REVOCATIONS,) if is_local else keys.kuma_revocation_lists
    known = read_lists(view, lists)
    # Under earlier releases, a mesh owner could write any expiry into its list, which would end a revocation.
    if not keys.mesh:
        known = known.pruned(context.live.clock.now())
    value = change(known).encode()
    if len(value) > LIST_BYTES_MAX:
        raise Problem(409, TITLE, f"{lists[0].name} is full; rotate the signing key, then delete this secret")
    # Global writes both secrets of a mesh, for zones that run Kuma.
    lists = lists if context.config.mode == "global" else lists[:1]
    return [_replacing(key, view.get(*key), value) for key in lists]


def _replacing(key: ResourceKey, stored: Resource | None, value: bytes) -> PutOp:
    document = {
        "type": key.kind,
        "name": key.name,
        "labels": dict(stored.labels) if stored else {},
        "data": base64.b64encode(value).decode(),
    }
    expect = Expect(version=stored.version) if stored else Expect(absent=True)
    return PutOp(document | {"mesh": key.mesh} if key.mesh else document, expect=expect)


async def change_mesh_list(
    context: Context,
    origin: Origin,
    mesh: str,
    change: Callable[[Revocations], Revocations],
    cause: str,
) -> None:
    """Change the revoked instances of a mesh, for a request that is authorized. Raises Problem, StoreError."""
    await _change(context, origin, of_dataplanes(mesh), change, cause, of_instances=True)
