"""`GET /tokens`: the records of issued tokens."""

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import requester_of, user_of
from cp.api.requests.consistency import view_for
from cp.api.requests.scope import mesh_in_scope
from cp.api.resources.lists import Position, paginate
from cp.api.routing import route
from cp.api.schemas import PAGES, READ, TEXT, query
from cp.auth.issued.records import is_key_removed, keys_of, unrevoked
from cp.auth.rights import Right, Scope
from mesh.documents.codec import rfc3339
from mesh.reader import Reader
from mesh.records import ISSUED_TOKEN, JOIN_TOKEN_USES
from mesh.records.tokens import IssuedToken
from raftmesh_api.tokens import LIST_TOKENS, TokenPage, TokenRecord


@route(
    LIST_TOKENS,
    right=Right.READ,
    scope=Scope.MESH,
    tag="tokens",
    parameters=(
        query("name", TEXT, "only tokens for this user, Dataplane or zone, or the token with this ID"),
        query("mesh", TEXT, "only tokens of this mesh"),
        query("issuedBy", TEXT, "only tokens that this user issued, directly or through other tokens"),
        *PAGES,
        *READ,
    ),
)
async def list_tokens(request: web.Request, context: Context) -> TokenPage:
    """The issued tokens, oldest first: those that the user may revoke, has issued or holds."""
    view = await view_for(request, context)
    selected = (token for token in ISSUED_TOKEN.values(view) if _is_selected(request, token))
    tokens = [token for token in selected if _is_visible(request, context, token)]
    tokens.sort(key=_position)
    shown, following = paginate(request, context, tokens, _position)
    now_s = context.live.clock.now()
    statuses = {token.id: _unrevoked_status(view, token, now_s) for token in unrevoked(view, shown)}
    return TokenPage(
        total=len(tokens),
        items=[_document(token, statuses.get(token.id, "revoked")) for token in shown],
        next=following,
    )


def _position(token: IssuedToken) -> Position:
    return f"{token.issued_s:020}", token.id


def _unrevoked_status(reader: Reader, token: IssuedToken, now_s: float) -> str:
    if now_s >= token.expires_s:
        return "expired"
    if is_key_removed(reader, token):
        return "key-removed"
    uses = JOIN_TOKEN_USES.get(reader, token.id)
    return "used" if uses is not None and 0 < uses.limit <= uses.count else "active"


def _is_selected(request: web.Request, token: IssuedToken) -> bool:
    values = {"name": (token.name, token.id), "mesh": (token.mesh,), "issuedBy": token.issuers}
    return all(request.query[name] in values[name] for name in values if name in request.query)


def _is_visible(request: web.Request, context: Context, token: IssuedToken) -> bool:
    # Even the user's own tokens can name a hidden mesh, in their groups.
    if not mesh_in_scope(request, token.mesh):
        return False
    user = user_of(request, context)
    if user.name in token.issuers or (token.type, token.name) == ("user", user.name):
        return True
    return requester_of(request, context).may_see(keys_of(token).revocation_lists[0])


def _document(token: IssuedToken, status: str) -> TokenRecord:
    return TokenRecord(
        id=token.id,
        type=token.type,
        mesh=token.mesh,
        name=token.name,
        status=status,
        claims=token.claims,
        issuers=token.issuers,
        issued_with=token.issued_with,
        renewed_by=token.renewed_by,
        issue_time=_time(token.issued_s),
        expiry_time=_time(token.expires_s),
        renewal_time=_time(token.renewed_s),
        second_renewal_time=_time(token.renewed_twice_s),
    )


def _time(unix_s: int) -> str | None:
    return rfc3339(unix_s * 1000) if unix_s else None
