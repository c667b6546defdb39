"""`POST /tokens/revocations` and `POST /logout`: add to a revocation list (cp/auth/revocations.py)."""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

import msgspec
from aiohttp import web

from cp.api.administration.proxy_access import enforcement_warnings
from cp.api.administration.revocation_lists import TITLE, ListWriter
from cp.api.administration.revocation_targets import missed_target
from cp.api.administration.token_holders import holders_in, until_refused
from cp.api.context import Context
from cp.api.requests.auditing import audit_request
from cp.api.requests.auth import claims_of, requester_of, token_of, user_of
from cp.api.routing import read_body, route
from cp.auth.builtin_roles import MESH_OWNER, PREFIX
from cp.auth.issued.holders import Holder
from cp.auth.issued.obtained import (
    descendants,
    describe_decisions,
    silences_by,
)
from cp.auth.issued.records import descends_from, keys_of, usable
from cp.auth.login.local_admin import SESSION_PREFIX
from cp.auth.revocations import ID, Revocations, qualified_issuer
from cp.auth.rights import Right, Scope
from cp.auth.tokens import (
    LOCAL_REVOCATIONS,
    SKEW_S,
    USER,
    ZONE,
    Keys,
    of_dataplanes,
)
from cp.auth.users import ADMIN, ADMIN_GROUP
from cp.http_errors import Problem, bad_request
from cp.limits import WRITE_RACES_MAX
from cp.runtime.settings.federation import is_federated
from cp.trail.filters import Filter
from cp.zones.claims import is_connected
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.pods import is_pod
from mesh.proxies.coverage import has_mtls
from mesh.proxies.credential import credential_in
from mesh.records import ISSUED_TOKEN, STRICT_PROFILE
from mesh.records.tokens import IssuedToken
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from mesh.view import View
from mesh.wording import some_of
from raftmesh_api.tokens import LOG_OUT, LOGIN, REVOKE_TOKENS, RevokedTokens, TokenRevocation

# Every user can log out, and must not be able to fill the list.
LOGOUTS_MAX = 2_000
_NAMES_SHOWN = 50
# Stands for the list that applies to all types of tokens in this cluster.
_ALL_TYPES = replace(USER, revocations=LOCAL_REVOCATIONS.name)


@route(REVOKE_TOKENS, right=Right.WRITE, scope=Scope.MESH, tag="tokens")
async def revoke_tokens(request: web.Request, context: Context) -> RevokedTokens:
    """Revoke the token with an id, or all that were issued for a name or by a user so far.

    For a user, or with `withIssued`, this also revokes the tokens that were obtained with them. It responds once the
    certificates of the proxies that still use any of these are revoked, too, which takes some seconds.
    The warnings list what stays.
    """
    asked = await read_body(request, REVOKE_TOKENS, TITLE)
    _validate(asked)
    keys = _keys_to_revoke(asked, context.live.view)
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
    if not (asked.issued_by or asked.unrecorded) and (miss := await _miss(request, context, asked, keys)):
        raise Problem(404, TITLE, f"nothing was revoked: {miss}")
    writer = ListWriter.of(request, context)
    if not asked.issued_by:
        # The user is revoked first, and so cannot issue further tokens meanwhile.
        change = partial(_with_revocation, asked, now_s=context.live.clock.latest())
        await writer.change_tokens(keys, change, f"revoke {(asked.id or asked.name)[:200]}")
    audit_request(request, "token-revoked", **msgspec.to_builtins(asked))
    return await _cascade_revocation(request, writer, asked, keys)


async def _miss(request: web.Request, context: Context, asked: TokenRevocation, keys: Keys) -> str:
    """Return why a revocation by ID or name would miss its target, or ""."""
    view = await context.live.confirmed()
    if keys.mesh and MESH.get(view, "", keys.mesh) is None:
        return ""  # the write reports it
    found = [] if keys == USER else await holders_in(context, view, {keys.mesh})
    token = ISSUED_TOKEN.get(view, asked.id)
    # The holder of a mesh's key can sign a token with the ID of another.
    is_in_use = any(credential_in(holder.insight).id == asked.id for holder in found)
    if token is not None and keys_of(token) != keys and not is_in_use:
        own_list = keys_of(token).revocation_lists[0]
        if requester_of(request, context).may_see(own_list):
            return (
                f"id: the recorded token has another type or mesh; run `raftmesh revoke token --id {token.id}`. "
                "If you mean another token with the same ID, add --unrecorded"
            )
    return await asyncio.to_thread(missed_target, view, asked, keys, found)


async def _cascade_revocation(
    request: web.Request, writer: ListWriter, asked: TokenRevocation, keys: Keys
) -> RevokedTokens:
    """Revoke or report the tokens, instances and other access obtained with revoked tokens.

    Raises Problem and StoreError.
    """
    context = writer.context
    view = await context.live.confirmed()
    user = _user_of(asked, keys, view)
    # The local token has the administrator's name, too. Retiring the shared token must not stop every proxy.
    is_default = bool(asked.issued_by) or (keys == USER and user != ADMIN.name)
    cascades = asked.with_issued or (is_default and not asked.keep_issued)
    issued = await _revoke_issued(request, writer, asked, keys) if cascades else None

    view = context.live.view
    obtained = _obtained(asked, keys, view)
    covered = _with_revocation(asked, Revocations(), context.live.clock.latest())
    covered = covered.with_ids(token.id for token in obtained)
    meshes = {own.mesh for own in (keys, *map(keys_of, obtained)) if own != USER}
    ended = await until_refused(context, covered, meshes)
    for instance, _ in ended:
        audit_request(request, "instance-revoked", mesh=instance.mesh, zone=instance.zone, name=instance.name)

    view = context.live.view
    warnings = _warnings(context, asked, keys)
    warnings += _remaining_tokens(usable(view, obtained, context.live.clock.now()))
    warnings += _remaining_instances(writer, ended)
    warnings += _remaining_members(view, [*_named(asked, keys, view), *obtained])
    users = {user, *(token.name for token in obtained if token.type == "user")} - {""}
    warnings += _remaining_silences(context, users)
    # The local token has the administrator's name, too, and may have written nearly everything.
    warnings += await _remaining_resources(request, context, users - {ADMIN.name})
    instances = [f"{instance.mesh}/{instance.name}" for instance, _ in ended if has_mtls(view, instance.mesh)]
    return RevokedTokens(warnings, issued, instances)


def _named(asked: TokenRevocation, keys: Keys, view: View) -> list[IssuedToken]:
    """Return the records of the tokens that a request names. The requester may revoke only those of `keys`."""
    if asked.name:
        named = [token for token in ISSUED_TOKEN.values(view) if token.name == asked.name]
    else:
        named = list(filter(None, [ISSUED_TOKEN.get(view, asked.id)]))
    return [token for token in named if keys_of(token) == keys]


def _user_of(asked: TokenRevocation, keys: Keys, view: View) -> str:
    """Return the user whose token is revoked, or ""."""
    return asked.user or next((token.name for token in _named(asked, keys, view) if token.type == "user"), "")


def _obtained(asked: TokenRevocation, keys: Keys, view: View) -> list[IssuedToken]:
    """Return the recorded tokens, revoked or not, that descend from those that a request names."""
    if issuer := asked.issued_by or asked.user:
        return [token for token in ISSUED_TOKEN.values(view) if descends_from(token, issuer)]
    # The record of an expired token may be gone. "local" stands for all local tokens, which are not revoked.
    is_unrecorded = asked.id not in ("", "local") and ISSUED_TOKEN.get(view, asked.id) is None
    parents = [asked.id] if is_unrecorded else [token.id for token in _named(asked, keys, view)]
    # A mesh owner must not reach the tokens of other lists by naming the ID of their issuer.
    return [token for token in descendants(view, parents) if keys in (USER, keys_of(token))]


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
    if asked.keep_issued and (asked.issued_by or asked.with_issued or asked.type not in ("", "user")):
        raise bad_request("keepIssued: requires the type user, and excludes issuedBy and withIssued", TITLE)


def _keys_to_revoke(asked: TokenRevocation, view: View) -> Keys:
    """Return the token type whose revocation list the requester must be allowed to write. Raises Problem."""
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


async def _revoke_issued(
    request: web.Request, writer: ListWriter, asked: TokenRevocation, own_keys: Keys
) -> list[str]:
    """Revoke the tokens that descend from a user or a token, and return their IDs. Raises Problem, StoreError.

    Their holders may issue further tokens until they are revoked, so this repeats until none is left.
    """
    context = writer.context
    issuer = asked.issued_by or asked.name or asked.id
    revoked: list[str] = []
    unwritten = await _revoke_unrecorded(writer, issuer) if asked.issued_by or asked.user else []
    for _ in range(WRITE_RACES_MAX):
        view = await context.live.confirmed()
        ids_by_keys: dict[Keys, set[str]] = {}
        for token in usable(view, _obtained(asked, own_keys, view), context.live.clock.now()):
            # A deleted mesh has neither signing keys nor a list.
            if not token.mesh or MESH.get(view, "", token.mesh) is not None:
                ids_by_keys.setdefault(keys_of(token), set()).add(token.id)
        if not ids_by_keys and unwritten:
            raise _still_valid(issuer, unwritten)
        if not ids_by_keys:
            return revoked
        # A full list must not save the tokens of other lists.
        failures: list[Problem] = []
        for keys in sorted(ids_by_keys, key=lambda keys: keys.mesh):
            change = partial(Revocations.with_ids, token_ids=ids_by_keys[keys])
            try:
                await writer.change_tokens(keys, change, f"revoke the tokens issued by {issuer[:200]}")
            except Problem as problem:
                failures.append(problem)
            else:
                for token_id in sorted(ids_by_keys[keys]):
                    audit_request(request, "token-revoked", mesh=keys.mesh, id=token_id, issuedBy=issuer)
                    revoked.append(token_id)
        if failures:
            raise _still_valid(issuer, failures)
    raise Problem(409, TITLE, f'"{issuer}" keeps issuing tokens; revoke that user by name')


async def _revoke_unrecorded(writer: ListWriter, issuer: str) -> list[Problem]:
    """Revoke a user's tokens by their claim, in case a restore has lost their records. Returns the failed writes."""
    context = writer.context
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
            await writer.change_tokens(keys, change, f"revoke the issuer {issuer[:200]}")
        except Problem as problem:
            failures.append(problem)
    return failures


def _still_valid(issuer: str, failures: list[Problem]) -> Problem:
    reasons = "; ".join(problem.detail for problem in failures)
    return Problem(failures[0].status, TITLE, f'some tokens of "{issuer}" may still be valid: {reasons}')


def _warnings(context: Context, asked: TokenRevocation, keys: Keys) -> list[str]:
    """Return warnings about the access that remains after a revocation."""
    view = context.live.view
    warnings = []
    token = ISSUED_TOKEN.get(view, asked.id)
    if token is not None and keys_of(token) != keys:
        return []
    user = _user_of(asked, keys, view)
    # A cluster that was upgraded or migrated lacks this record, whichever profile it uses now.
    if (issuer := asked.issued_by or asked.user) and STRICT_PROFILE.stored(view) is None:
        warnings.append(
            f'any tokens that "{issuer}" generated under Kuma or an earlier release stay valid, because they '
            "name no issuer; revoke them by name, or replace the signing keys"
        )
    if user and _could_read_keys(view, user):
        warnings.append(
            f'"{user}" could read signing keys and CAs; replace those that the audit log shows as read'
            ", and those that the history shows as written by that user"
        )
    if asked.user and context.config.api_server.authn.type == "adminClientCerts":
        warnings.append(
            "client certificates stay valid; remove the user's from apiServer.auth.clientCertsDir"
        )
    if asked.name and not asked.user:
        nameless = (
            each
            for each in ISSUED_TOKEN.values(view)
            if (each.type, each.mesh, each.name) == (asked.type, asked.mesh, "")
        )
        if ids := [each.id for each in usable(view, nameless, context.live.clock.now())]:
            warnings.append(
                f"these tokens have no name, so their holders can still connect under this one: {some_of(ids)}; "
                "revoke them by id"
            )
        if context.config.mode == "global":
            warnings.append(
                "zones that run Kuma check the tokens of their proxies only for revocations by id"
            )
    return warnings


def _remaining_tokens(tokens: Sequence[IssuedToken]) -> Iterator[str]:
    if tokens:
        names = some_of([f"{token.name or token.type} ({token.id})" for token in tokens], _NAMES_SHOWN)
        yield f"tokens that it issued are not revoked ({len(tokens)}): {names}; to revoke them, add --with-issued"


def _remaining_instances(writer: ListWriter, ended: Sequence[Holder]) -> Iterator[str]:
    view = writer.context.live.view
    names_by_gap: dict[str, list[str]] = {}
    for instance, insight in ended:
        for gap in enforcement_warnings(view, instance.mesh, DATAPLANE.get(view, insight.mesh, insight.name)):
            names_by_gap.setdefault(gap, []).append(instance.name)
    yield from (f"{some_of(names, _NAMES_SHOWN)}: {gap}" for gap, names in names_by_gap.items())
    if ended and writer.is_federated:
        yield (
            "other zones refuse these instances only if Global is connected now, and they still had a Dataplane; "
            "otherwise run `raftmesh revoke dataplane` for each on Global"
        )
    zones = view.list("Zone") if writer.context.config.mode == "global" else ()
    if away := [zone.name for zone in zones if not is_connected(view, zone.name)]:
        yield (
            f"these zones learn of it only when they reconnect: {some_of(away, _NAMES_SHOWN)}; "
            "run `raftmesh revoke dataplane` there, or repeat this command then"
        )


def _remaining_members(view: View, tokens: Sequence[IssuedToken]) -> Iterator[str]:
    """Yield a warning for each zone and replica token among these, since members that joined with them remain."""
    for zone in sorted({token.name for token in tokens if "cp" in token.claims.get("Scope", ())}):
        if view.get("Zone", "", zone) is not None:
            yield f"zone {zone} keeps its Secrets, and its services and CA stay in use; see `raftmesh zone remove`"
    for token in tokens:
        if token.type == "replica":
            yield (
                f"replicas that joined with the token {token.id} stay members, and have all keys; the audit log "
                "names them, for `raftmesh cluster remove`"
            )


async def _remaining_resources(request: web.Request, context: Context, users: set[str]) -> list[str]:
    keys: set[ResourceKey] = set()
    for user in users:
        async for revision in context.trail.revisions(Filter(actor=user), with_values=False):
            keys.update(ResourceKey(*change.key) for change in revision.changes if not revision.copied_by)
    written = sorted(key for key in keys if context.live.view.get(*key) is not None)
    # Kinds without a path are internal records and silences, which have warnings of their own.
    visible = [key for key in written if KINDS[key.kind].path and requester_of(request, context).may_see(key)]
    warnings = []
    if visible:
        names = some_of([f"{key.kind} {key.name}" for key in visible], _NAMES_SHOWN)
        warnings.append(f"the resources that it wrote stay: {names}; see `raftmesh history --actor`")
    if decisions := sorted(set(describe_decisions(written))):
        warnings.append(
            f"its administrative actions remain in effect, so review them: {some_of(decisions, _NAMES_SHOWN)}"
        )
    return warnings


def _remaining_silences(context: Context, users: set[str]) -> Iterator[str]:
    silences = silences_by(context.live.view, users, context.live.clock.now())
    if names := [f"{silence.display_name} ({silence.spec.code})" for silence in silences]:
        yield (
            f"its silences still mute problems: {some_of(names, _NAMES_SHOWN)}; "
            "end each with `raftmesh silence expire ID`"
        )


def _could_read_keys(view: View, user: str) -> bool:
    """Return whether a recorded token made the user an administrator or the owner of a mesh."""
    tokens = (token for token in ISSUED_TOKEN.values(view) if token.name == user)
    groups = (group for token in tokens for group in token.claims.get("Groups", ()))
    return any(group == ADMIN_GROUP or group.startswith(PREFIX + MESH_OWNER) for group in groups)


@route(LOG_OUT, right=Right.READ, scope=Scope.SHARED, tag="tokens")
async def log_out(request: web.Request, context: Context) -> RevokedTokens:
    """Revoke this request's token of a login, or its session of the web UI."""
    user_of(request, context)  # verifies the token
    claims = claims_of(request, context)
    is_session = (token_of(request) or "").startswith(SESSION_PREFIX)
    if not (is_session or claims.get("iss") == LOGIN) or not ID.fullmatch(str(claims.get("jti", ""))):
        detail = (
            "the token is not from `raftmesh login`; other tokens may be shared, so use `raftmesh revoke`"
        )
        raise bad_request(detail, TITLE)

    def added_to(known: Revocations) -> Revocations:
        if len(known.expires) >= LOGOUTS_MAX:
            raise Problem(429, TITLE, f"there are {LOGOUTS_MAX} recent logouts; use `raftmesh revoke`")
        return known.with_id(str(claims["jti"]), int(claims["exp"]))

    await ListWriter.of(request, context).change_tokens(USER, added_to, "logout")
    audit_request(request, "sign-out")
    return RevokedTokens(warnings=[])
