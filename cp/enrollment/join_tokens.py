"""Exchange a proxy's join token for a dataplane token that is bound to its name. There is no I/O.

A join token is signed with the key of its mesh, and revoked like a dataplane token. Two types of records exist
until it has expired: one counts its uses, and one for each name says which machine has it. A use writes both in one
transaction, conditional on their versions, so replicas that race cannot exceed the count or give a name twice.

A token does not make the ports of its hosts permissive, because one MeshTLS does that.
"""

import hashlib
import hmac
import re
import uuid
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

import msgspec

from cp.auth.issued.records import is_key_removed, issuers_of, record_of, unrevoked, with_signing_key
from cp.auth.proxy_binding import REPLACES, check_new, check_own, describe, services_of
from cp.auth.proxy_claims import with_given_zone
from cp.auth.renewal import RENEWED
from cp.auth.revocations import ISSUERS, KEPT_S, issuers_in
from cp.auth.token_claims import InvalidToken
from cp.auth.tokens import SKEW_S, Keys, of_dataplanes, read_revocations, signed_with_newest, verify
from mesh.admission.zone_naming import in_named_zone
from mesh.proxies.credential import credential_in
from mesh.proxies.insights import belongs_to_proxy, insight_key
from mesh.proxies.readiness import has_deregistered
from mesh.reader import Reader
from mesh.records import ISSUED_TOKEN, JOIN_TOKEN_USES, JOINED_NAME
from mesh.records.values import JoinedName, JoinTokenUses
from mesh.resource import Resource
from mesh.transactions import put_of, require_unchanged
from raftstore.types import Txn

USES_MAX = 10_000
# The default and maximum lifetimes of a join token, and the default lifetime of the dataplane tokens that it yields.
VALID_S, VALID_S_MAX = 3600, 30 * 24 * 3600
TOKEN_VALID_S = 30 * 24 * 3600
NAME_PREFIX = re.compile(r"[a-z0-9._-]{0,200}")
# Kuma does not know the claim `Join`. For it, this makes it a token for an impossible Dataplane.
NO_NAME = "join token"


class CannotEnroll(Exception):
    """The join token is valid, but not for this machine; the message gives the reason and the remedy."""


class Join(msgspec.Struct, frozen=True):
    """The claim `Join` of a proxy's join token.

    Attributes:
        claims: The claims of the dataplane token that each host gets.
        valid_s: The lifetime of that dataplane token.
        zone: The zone whose log counts the uses.
    """

    claims: dict[str, Any]
    valid_s: float
    uses: int
    name_prefix: str
    zone: str


class Enrollment(NamedTuple):
    """The result of exchanging a join token.

    Attributes:
        token: The new token. It may be handed out only after the transaction is applied.
        txn: The transaction that records the use, or None if an earlier request has recorded it.
    """

    token: str
    txn: Txn | None


def of_joins(mesh: str) -> Keys:
    """Return the keys of a mesh's join tokens."""
    keys = of_dataplanes(mesh)
    return replace(keys, claims=frozenset({"Mesh", "Join"}))


def default_prefix(claims: Mapping[str, Any]) -> str:
    """Return the default proxy name prefix, `SERVICE-`, for a token's first service; "" if it has none."""
    return "".join(f"{service.lower()}-" for service in sorted(services_of(claims))[:1])


def join_claims(join: Join) -> dict[str, Any]:
    """Return the claims of a join token."""
    return {"Mesh": join.claims["Mesh"], "Name": NO_NAME, "Join": msgspec.to_builtins(join)}


def verify_join_token(reader: Reader, mesh: str, token: str, now_s: float) -> tuple[dict[str, Any], Join]:
    """Return the claims of a join token of this mesh. Raises InvalidToken."""
    claims = verify(reader, of_joins(mesh), token, now_s)
    try:
        return claims, msgspec.convert(claims.get("Join"), Join)
    except msgspec.ValidationError:
        raise InvalidToken(
            "this is not a join token; generate one with `raftmesh generate join-token`"
        ) from None


def enroll(
    reader: Reader, token: str, dataplane: Resource, *, secret: str, own_token: str, zone: str, now_s: int
) -> Enrollment:
    """Exchange a join token for a token that admits this Dataplane.

    Args:
        secret: A random value from the host. A request with the same secret and join token is a retry, and does not
            count as another use.
        own_token: The dataplane token that the host has so far, or "". If the proxy is registered with it, the host
            keeps its name, and the new token may replace its Dataplane.

    Raises:
        InvalidToken: The join token is invalid, or the token that the host got for it is revoked.
        CannotEnroll: The join token is used up or does not admit this Dataplane, or the name is taken.
        NoSigningKey: The mesh has no usable signing key.
    """
    mesh, name = dataplane.mesh, dataplane.name
    own, join = verify_join_token(reader, mesh, token, now_s)
    join = _with_origin(reader, own, join)
    if join.zone != zone:
        raise CannotEnroll(f"the join token is for zone {join.zone!r}; generate one in zone {zone!r}")
    keys, digest = of_dataplanes(mesh), _digest(secret)
    name_digest = name_suffix(mesh, name)
    holder, revocations = JOINED_NAME.get(reader, name_digest), read_revocations(reader, keys)
    if replaced_id := _registered_token_id(reader, own_token, dataplane, now_s):
        join = msgspec.structs.replace(join, claims=join.claims | {REPLACES: replaced_id})
    # The record of an enrollment expires with its join token, long before the host leaves.
    is_own = bool(replaced_id) if holder is None else hmac.compare_digest(holder.secret, digest)
    is_free = holder is None or revocations.covers(_claims(join, name, holder, now_s))
    if holder is not None and is_own and holder.join == own["jti"]:
        if is_free:
            raise InvalidToken("the token that this host got with the join token is revoked")
        return Enrollment(signed_with_newest(reader, keys, _claims(join, name, holder, now_s)), None)
    uses = JOIN_TOKEN_USES.get(reader, own["jti"]) or JoinTokenUses(own["exp"], 0)
    if uses.count >= join.uses:
        raise CannotEnroll(
            f"the join token has reached its limit of uses ({join.uses}); generate another one"
        )
    _check_dataplane(reader, join, in_named_zone(reader, dataplane))
    if not is_own:
        _check_name_is_free(reader, dataplane, None if is_free else holder)
    holder = JoinedName(
        own["exp"], own["jti"], digest, str(uuid.uuid4()), revocations.issue_time(name, now_s)
    )
    claims = _claims(join, name, holder, now_s)
    used = JoinTokenUses(own["exp"], uses.count + 1, join.uses, mesh, join.name_prefix, own.get("iat", 0))
    issued = signed_with_newest(reader, keys, claims)
    token_record = record_of(claims, issuers_of(reader, own["jti"]), own["jti"])
    records = (
        ISSUED_TOKEN.resource(with_signing_key(reader, token_record, issued), holder.id),
        JOINED_NAME.resource(holder, name_digest),
        JOIN_TOKEN_USES.resource(used, own["jti"]),
    )
    # A revocation of the join token's issuer either finds the new record, or makes this transaction fail.
    of_proxy = (dataplane.key, insight_key(dataplane.key))
    unchanged = (*(record.key for record in records), *of_proxy, *keys.revocation_lists)
    txn = Txn(
        writes=tuple(map(put_of, records)),
        preconditions=tuple(require_unchanged(reader, key) for key in unchanged),
        cause=f"{name} joins mesh {mesh}: use {uses.count + 1} of {join.uses} of the join token {own['jti']}",
    )
    return Enrollment(issued, txn)


def _with_origin(reader: Reader, own: Mapping[str, Any], join: Join) -> Join:
    """Return the claim `Join` with the issuers of its join token, and with the current name of its zone.

    Args:
        own: The claims of the join token.
    """
    if issuers := issuers_in(own):
        join = msgspec.structs.replace(join, claims=join.claims | {ISSUERS: issuers})
    bound = with_given_zone({**join.claims, "Zone": join.zone}, own.get("iat"), reader)
    join_zone = bound.pop("Zone")
    return msgspec.structs.replace(join, zone=join_zone, claims=bound)


def name_suffix(mesh: str, name: str) -> str:
    """Return the suffix of the record that says which machine has a Dataplane's name."""
    return _digest(f"{mesh}/{name}")


def has_left(reader: Reader, proxy: Resource) -> bool:
    """Return whether a stored proxy has deregistered, and only awaits its removal."""
    insight = reader.get(*insight_key(proxy.key))
    return has_deregistered(insight) and belongs_to_proxy(proxy, insight)


def _registered_token_id(reader: Reader, own_token: str, dataplane: Resource, now_s: float) -> str:
    """Return the ID of the token that a proxy is registered with; "" unless `own_token` is that one or replaces it."""
    try:
        claims = verify(reader, of_dataplanes(dataplane.mesh), own_token, now_s)
    except InvalidToken:
        return ""
    registered_id = credential_in(reader.get(*insight_key(dataplane.key))).id
    # Other hosts may share a token without a name.
    is_named = claims.get("Name") == dataplane.name
    return registered_id if is_named and registered_id in (claims.get("jti"), claims.get(REPLACES)) else ""


def _check_name_is_free(reader: Reader, dataplane: Resource, holder: JoinedName | None) -> None:
    """Raise CannotEnroll unless the name is unused, or an instance of the same services has given it up.

    Args:
        holder: The other machine that has enrolled under the name, unless its token is revoked.
    """
    _, mesh, name = dataplane.key
    services = describe(dataplane, reader).services
    # A holder that has not registered yet is still starting.
    if holder is not None and holder.services != sorted(services):
        raise CannotEnroll(
            f"another host has joined as {name!r}; "
            f"choose another name, or free this one with `raftmesh revoke dataplane-token --name {name} -m {mesh}`"
        )
    stored = reader.get(*dataplane.key)
    if stored is not None and not (
        has_left(reader, stored) and describe(stored, reader).services == services
    ):
        raise CannotEnroll(f"a Dataplane {name!r} already exists; choose another name, or remove that proxy")


def claim_use(
    reader: Reader,
    claims: Mapping[str, Any],
    limit: int,
    name: str,
    secret: str,
    *,
    is_vacant: bool = False,
    is_pending: bool = False,
) -> Txn | None:
    """Return the transaction that counts one use of a replica's or a zone's join token.

    Args:
        claims: The verified claims of the token.
        limit: The number of uses that it allows.
        secret: A random value that only the joining machine knows.
        is_vacant: Whether the name is free even if another machine has used the token under it.
        is_pending: Whether the join has a further step, after which the caller submits `complete_use`.

    Returns:
        None if this machine has already used the token under this name, and repeats its request.

    Raises:
        CannotEnroll: The token is used up, or another machine has used it under this name.
    """
    token_id = claims["jti"]
    suffix = _use_suffix(claims, name)
    holder = JOINED_NAME.get(reader, suffix)
    if holder is not None and hmac.compare_digest(holder.secret, _digest(secret)):
        return None
    uses = JOIN_TOKEN_USES.get(reader, token_id) or JoinTokenUses(claims["exp"], 0)
    if uses.count >= limit:
        raise CannotEnroll(f"the join token has reached its limit of uses ({limit}); create another one")
    if holder is not None and not is_vacant:
        raise CannotEnroll(f"another host has already used the join token as {name!r}; create another one")
    records = (
        _use_record(claims, name, secret, is_pending=is_pending),
        JOIN_TOKEN_USES.resource(JoinTokenUses(claims["exp"], uses.count + 1, limit), token_id),
    )
    return Txn(
        writes=tuple(map(put_of, records)),
        preconditions=tuple(require_unchanged(reader, record.key) for record in records),
        cause=f"{name} joins: use {uses.count + 1} of {limit} of the join token {token_id}",
    )


def complete_use(claims: Mapping[str, Any], name: str, secret: str) -> Txn:
    """Return the transaction that records a pending use of a join token as complete."""
    record = _use_record(claims, name, secret, is_pending=False)
    return Txn((put_of(record),), cause=f"{name} has joined")


def is_use_complete(reader: Reader, claims: Mapping[str, Any], name: str) -> bool:
    """Return whether a host has joined under this name with the token that has these claims."""
    holder = JOINED_NAME.get(reader, _use_suffix(claims, name))
    return holder is not None and not holder.is_pending


def _use_record(claims: Mapping[str, Any], name: str, secret: str, *, is_pending: bool) -> Resource:
    holder = JoinedName(
        claims["exp"], claims["jti"], _digest(secret), id="", issued_s=0, is_pending=is_pending
    )
    return JOINED_NAME.resource(holder, _use_suffix(claims, name))


def _use_suffix(claims: Mapping[str, Any], name: str) -> str:
    # No mesh has a colon in its name, so this is never the record of a proxy.
    return _digest(f"{claims['jti']}:{name}")


def join_tokens_for(reader: Reader, mesh: str, name: str, now_s: float) -> Iterator[str]:
    """Yield the IDs of the valid join tokens with uses left that the machine of this name may have."""
    tokens = (token for token in ISSUED_TOKEN.values(reader) if (token.type, token.mesh) == ("join", mesh))
    for token in unrevoked(reader, tokens):
        if token.expires_s < now_s or is_key_removed(reader, token):
            continue
        join = msgspec.convert(token.claims["Join"], Join)
        uses = JOIN_TOKEN_USES.get(reader, token.id)
        has_uses_left = uses is None or uses.count < join.uses
        if has_uses_left and f"{name}-".startswith(join.name_prefix):
            yield token.id


def expired_records(reader: Reader, now_s: float) -> Iterator[Resource]:
    """Yield the records whose join token has expired, also by the clock of a replica that is behind."""
    for record in (JOINED_NAME, JOIN_TOKEN_USES):
        for stored in record.all(reader):
            if (value := record.value_of(stored)) is not None and now_s > value.expires_s + KEPT_S:
                yield stored


def _check_dataplane(reader: Reader, join: Join, dataplane: Resource) -> None:
    """Raise CannotEnroll if the proxy's xDS stream would be rejected, so that a mistake wastes no use of the token.

    The name must have the join token's prefix, and is checked as for a token that is valid under any name.
    """
    if not f"{dataplane.name}-".startswith(join.name_prefix):
        raise CannotEnroll(
            f"the name {dataplane.name!r} must begin with {join.name_prefix!r}; use a join token for this service, "
            "change --name, or generate a join token with another --name-prefix"
        )
    binding = join.claims["Binding"]
    try:
        check_new(join.claims, binding, dataplane, check_own(join.claims, binding, dataplane, reader), reader)
    except InvalidToken as error:
        raise CannotEnroll(str(error).replace("generate dataplane-token", "generate join-token")) from error


def _claims(join: Join, name: str, holder: JoinedName, now_s: int) -> dict[str, Any]:
    """Return the claims of an enrolled proxy's token. The token for a retry counts as a renewal of the first one."""
    times = {"iat": holder.issued_s, RENEWED: now_s, "nbf": now_s - SKEW_S, "exp": int(now_s + join.valid_s)}
    return join.claims | {"Name": name, "jti": holder.id} | times


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:40]
