"""Tokens of users, proxies and zones: signed by keys that are resources, so by any replica.

RS256 JSON web tokens with Kuma's claims. A signing key is a secret, `<prefix>-<serial>`; the
highest serial signs, and every existing key verifies. To rotate a key, add one, and remove the old one
once the tokens that it signed have expired. Another secret lists the revoked tokens (cp/auth/revocations.py).

A zone under Global signs with a key of its own, `<prefix>-local-<serial>`, so its tokens are valid nowhere else. Their
key id, `local-<serial>-<serial of Global's key>`, ties them to the newest key of Global: when that key is removed, the
tokens that zones issued or renewed in its time end, too.

Pure functions of a view and a time; parsed keys are cached by content.
"""

from __future__ import annotations

import base64
import contextlib
import re
import uuid
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any, NamedTuple

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from cp.auth.private_keys import load_private_key
from cp.auth.revocations import Revocations, name_in, parse
from mesh.kinds.security.revoked_instances import revocation_list_name
from mesh.reader import Reader
from mesh.resource import ResourceKey
from mesh.signing_secrets import KNOWN_TO_ZONE, LOCAL, ZONE_TOKEN_KEY, token_key_prefix
from raftmesh.api.tokens import LOGIN
from raftmesh.api.transport.limits import TOKEN_CHARS_MAX
from raftstore.net.certificate_parts import private_pem

KEY_BITS = 2048
ALGORITHM = "RS256"
# Clocks differ: a token is valid shortly before it was issued and after it expired, as in Kuma.
SKEW_S = 5
TEN_YEARS_S = 10 * 365 * 24 * 3600
CLAIMS_BYTES_MAX = 8_192  # so that a token fits into TOKEN_CHARS_MAX, with any key
# In a zone under Global: the revoked proxy tokens that its own users had issued. KDS ignores names with this prefix.
LOCAL_REVOCATIONS = ResourceKey("GlobalSecret", "", "user-token-revocations-issued")
_LOCAL_KEY_ID = re.compile(LOCAL + r"-([0-9]{1,20})-([0-9]{1,20})")


class InvalidToken(Exception):
    """The token is not accepted; the message gives the reason."""


class NoSigningKey(Exception):
    """There is no usable signing key; the message names where it should be."""


@dataclass(frozen=True, slots=True)
class Keys:
    """Where the signing keys of one type of token are stored: kind, mesh and name prefix of the secrets.

    claims: claims that only tokens of this type have. A configured public key may have signed tokens of other types
    as well, whose missing claims must not be mistaken for claims that allow any value.
    """

    kind: str
    mesh: str
    prefix: str
    revocations: str
    claims: frozenset[str]

    @property
    def public_prefix(self) -> str:
        """The name prefix of the public keys that a zone gets from Global."""
        return self.prefix.replace("-signing-key", "-signing-public-key", 1)

    @property
    def local(self) -> Keys:
        """The keys that a zone under Global has for itself."""
        return replace(self, prefix=f"{self.prefix}-{LOCAL}")

    @property
    def revocation_lists(self) -> tuple[ResourceKey, ...]:
        """The secrets that list revoked tokens."""
        return (*self.kuma_revocation_lists, LOCAL_REVOCATIONS)

    @property
    def kuma_revocation_lists(self) -> tuple[ResourceKey, ...]:
        """The lists that Kuma reads, too. Its users keep that of a mesh in either kind of secret."""
        own = ResourceKey(self.kind, self.mesh, self.revocations)
        return (own, ResourceKey("GlobalSecret", "", self.revocations)) if self.mesh else (own,)

    def exist(self, reader: Reader) -> bool:
        """Return whether there is a key that can sign."""
        return self.newest(reader) is not None

    def newest(self, reader: Reader) -> tuple[str, bytes] | None:
        """(key id, PEM) of the key that signs."""
        local, shared = max(self.local.serials(reader), default=None), self.shared_serials(reader)
        if local is not None and shared:
            return f"{LOCAL}-{local[0]}-{max(shared)}", local[1]
        serial = max(self.serials(reader), default=None)
        return None if serial is None else (str(serial[0]), serial[1])

    def verifying(self, reader: Reader, kid: str) -> list[bytes]:
        """The PEM of the keys with an id. A zone that was started alone has keys with the same ids as its Global."""
        if local := _LOCAL_KEY_ID.fullmatch(kid):
            if int(local[2]) not in self.shared_serials(reader):
                return []
            return [pem for serial, pem in self.local.serials(reader) if serial == int(local[1])]
        return [pem for serial, pem in (*self.serials(reader), *self.of_global(reader)) if str(serial) == kid]

    def known_to_zone(self, reader: Reader, kid: str) -> str:
        """Return the zone that also has the private key with this id; "" if there is none."""
        secret = reader.get(self.kind, self.mesh, f"{self.prefix}-{kid}")
        return secret.labels.get(KNOWN_TO_ZONE, "") if secret is not None else ""

    def shared_serials(self, reader: Reader) -> set[int]:
        """Return the serials of the private and public keys that are not local."""
        return {serial for serial, _ in (*self.serials(reader), *self.of_global(reader))}

    def serials(self, reader: Reader) -> Iterator[tuple[int, bytes]]:
        """(serial, PEM) of each existing key."""
        yield from self._numbered(reader, self.prefix)

    def of_global(self, reader: Reader) -> Iterator[tuple[int, bytes]]:
        """(serial, PEM) of the public keys with which a zone verifies what Global has signed."""
        yield from self._numbered(reader, self.public_prefix)

    def _numbered(self, reader: Reader, prefix: str) -> Iterator[tuple[int, bytes]]:
        for secret in reader.list(self.kind, self.mesh):
            serial = secret.name.removeprefix(prefix + "-")
            if serial != secret.name and serial.isascii() and serial.isdecimal():
                yield int(serial), secret.spec.value()


_OF_USERS = frozenset({"Groups"})
_OF_ZONES = frozenset({"Zone", "Scope"})
_OF_DATAPLANES = frozenset({"Mesh", "Tags", "Type", "Workload"})
USER = Keys("GlobalSecret", "", "user-token-signing-key", "user-token-revocations", _OF_USERS)
ZONE = Keys("GlobalSecret", "", ZONE_TOKEN_KEY, "zone-token-revocations", _OF_ZONES)


def of_dataplanes(mesh: str) -> Keys:
    """Return the keys of a mesh's proxy tokens. Each mesh has its own: a token of one is not valid in another."""
    prefix, revocations = token_key_prefix(mesh), revocation_list_name(mesh)
    return Keys("Secret", mesh, prefix, revocations, _OF_DATAPLANES)


def of_proxies(mesh: str) -> Keys:
    """Return the keys of a mesh's proxy tokens; for the mesh "", those of zone proxies."""
    return of_dataplanes(mesh) if mesh else ZONE


# --- keys ---------------------------------------------------------------------------------


def new_key() -> bytes:
    """Generate a signing key; returns PEM. Takes about a tenth of a second of CPU."""
    key = rsa.generate_private_key(public_exponent=65537, key_size=KEY_BITS)
    return private_pem(key, is_traditional=True)


def key_document(keys: Keys, pem: bytes, serial: int = 1) -> dict[str, Any]:
    """Return the secret that holds a signing key."""
    document = {"type": keys.kind, "name": f"{keys.prefix}-{serial}", "data": base64.b64encode(pem).decode()}
    return document | {"mesh": keys.mesh} if keys.mesh else document


@lru_cache(maxsize=256)
def _private(pem: bytes) -> rsa.RSAPrivateKey:
    key = load_private_key(pem)
    if not isinstance(key, rsa.RSAPrivateKey):
        raise ValueError("the signing key is not an RSA key")
    return key


@lru_cache(maxsize=256)
def read_public_key(pem: bytes) -> rsa.RSAPublicKey:
    """Read the public key from the PEM of a public or private key. Raises ValueError."""
    if b"PRIVATE KEY" in pem:
        return _private(pem).public_key()
    key = serialization.load_pem_public_key(pem)
    if not isinstance(key, rsa.RSAPublicKey):
        raise ValueError("the public key is not an RSA key")
    return key


def public_pem(pem: bytes) -> str:
    """Return the public key of a key, in the format of the settings. Raises ValueError."""
    form = serialization.PublicFormat.PKCS1
    return read_public_key(pem).public_bytes(serialization.Encoding.PEM, form).decode()


# --- issuing ------------------------------------------------------------------------------


def issue(reader: Reader, keys: Keys, claims: Mapping[str, Any], now_s: int, valid_s: float) -> str:
    """Sign a token with the newest key. Raises NoSigningKey."""
    issued_s = read_revocations(reader, keys).issue_time(name_in(claims), now_s)
    return signed_with_newest(reader, keys, _completed({**claims, "iat": issued_s}, now_s, valid_s))


def signed_with_newest(reader: Reader, keys: Keys, claims: dict[str, Any]) -> str:
    """Return a token with exactly these claims. Raises NoSigningKey."""
    newest = keys.newest(reader)
    if newest is None:
        where = f" in mesh {keys.mesh!r}" if keys.mesh else ""
        raise NoSigningKey(f"there is no signing key {keys.prefix}-N{where}")
    kid, pem = newest
    try:
        return _signed(pem, kid, claims)
    except ValueError as error:
        raise NoSigningKey(f"the signing key {keys.prefix}-{kid} is not usable: {error}") from error


def sign(pem: bytes, kid: str, claims: Mapping[str, Any], now_s: int, valid_s: float) -> str:
    """Sign a token with a private key in PEM format, which verifiers know as `kid`. Raises ValueError."""
    return _signed(pem, kid, _completed(claims, now_s, valid_s))


def _signed(pem: bytes, kid: str, claims: dict[str, Any]) -> str:
    return jwt.encode(claims, _private(pem), algorithm=ALGORITHM, headers={"kid": kid})


def _completed(claims: Mapping[str, Any], now_s: int, valid_s: float) -> dict[str, Any]:
    """The claims with an id and times."""
    times = {
        "iat": claims.get("iat", now_s),
        "nbf": now_s - SKEW_S,
        "exp": int(now_s + valid_s),
        "jti": str(uuid.uuid4()),
    }
    return {**claims, **times}


def dataplane_claims(
    name: str, mesh: str, tags: Mapping[str, Sequence[str]], proxy_type: str, workload: str = ""
) -> dict[str, Any]:
    """Return the claims of a proxy's token. An empty claim allows any value."""
    claims: dict[str, Any] = {
        "Name": name,
        "Mesh": mesh,
        "Tags": {tag: list(values) for tag, values in tags.items()},
        "Type": proxy_type,
    }
    return claims | {"Workload": workload} if workload else claims


def zone_claims(zone: str, scope: Sequence[str]) -> dict[str, Any]:
    return {"Zone": zone, "Scope": list(scope)}


def user_claims(name: str, groups: Sequence[str]) -> dict[str, Any]:
    return {"Name": name, "Groups": list(groups)}


# --- verifying ----------------------------------------------------------------------------


class _Signed(NamedTuple):
    """A token whose signature was found to be that of the key `pem`."""

    kid: str
    pem: bytes
    claims: dict[str, Any]


# Each report of a proxy has its token. Only parsing and the signature are remembered: whether the key still exists, the
# times and the revocations are checked each time. Nobody without a signed token can add an entry.
_SIGNED: dict[str, _Signed] = {}
_SIGNED_MAX, _SIGNED_CHARS_MAX = 5_000, 2_048


def token_in(headers: Mapping[str, str]) -> str:
    """Return the token in the metadata of a gRPC call, with or without `Bearer`; "" if there is none."""
    return headers.get("authorization", "").removeprefix("Bearer ").strip()


def unverified_claims(token: str) -> dict[str, Any]:
    """Return what a token claims, whoever signed it; {} if it is no token."""
    if (known := _SIGNED.get(token)) is not None:
        return dict(known.claims)
    try:
        return jwt.decode(token, options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError):
        return {}


def key_id(token: str) -> str:
    """Return the id of the key that a token claims to be signed with. Raises jwt.PyJWTError."""
    known = _SIGNED.get(token)
    return known.kid if known is not None else str(jwt.get_unverified_header(token).get("kid", "0"))


def verify(
    reader: Reader,
    keys: Keys,
    token: str,
    now_s: float,
    public_keys: Mapping[str, bytes] | None = None,
    *,
    use_secrets: bool = True,
    ignore_expiry: bool = False,
) -> dict[str, Any]:
    """Return the claims of a token, if one of the keys signed it and it is not revoked. Raises InvalidToken.

    public_keys: further keys by their `kid`, for tokens that were issued elsewhere.
    use_secrets: whether the keys in the log are used as well.
    ignore_expiry: for a stream that was admitted while its token was valid.
    """
    if len(token) > TOKEN_CHARS_MAX:
        raise InvalidToken(f"the token is longer than {TOKEN_CHARS_MAX} characters")
    try:
        kid = key_id(token)
        configured = dict(public_keys or {}).get(kid)
        pems = [configured] if configured is not None else []
        if configured is None and use_secrets:
            pems = keys.verifying(reader, kid)
        if not pems:
            raise InvalidToken(
                f"there is no signing key with the key id {kid[:40]!r}{_other_type(token, keys)}"
            )
        claims = _signed_claims(token, pems)
    except (jwt.PyJWTError, ValueError) as error:
        raise InvalidToken(f"the token is not valid: {error}{_other_type(token, keys)}") from error
    if "Join" in claims and "Join" not in keys.claims:
        raise InvalidToken("this is a join token; give it to the proxy with --join-token-file")
    if foreign := claims.keys() & (_OF_USERS | _OF_ZONES | _OF_DATAPLANES) - keys.claims:
        raise InvalidToken(f"the token is of another type: it has the claims {', '.join(sorted(foreign))}")
    if not ignore_expiry:
        _check_times(claims, now_s)
    if read_revocations(reader, keys).covers(claims):
        raise InvalidToken("the token is revoked")
    return dict(claims)


def claims_if_signed(token: str, pems: Sequence[bytes]) -> dict[str, Any]:
    """Return the claims if one of the keys signed the token, otherwise {}. It may be expired or revoked."""
    try:
        return dict(_signed_claims(token, pems)) if pems else {}
    except (jwt.PyJWTError, ValueError):
        return {}


def _other_type(token: str, keys: Keys) -> str:
    """Return the end of an error message if a token claims to be of another type than these keys sign, else ""."""
    claims = unverified_claims(token).keys()
    types = {"user": _OF_USERS, "zone": _OF_ZONES, "dataplane": _OF_DATAPLANES}
    given = next((name for name, own in types.items() if own & claims), "")
    required = next((name for name, own in types.items() if own & keys.claims), "")
    if not given or not required or given == required or "Join" in claims:
        return ""
    remedy = f"create one with `raftmesh generate {required}-token`"
    return f"; this is a {given} token, but a {required} token is required; {remedy}"


def _signed_claims(token: str, pems: Sequence[bytes]) -> dict[str, Any]:
    """The claims, if one of the keys signed the token. Raises jwt.PyJWTError and ValueError."""
    if (known := _SIGNED.get(token)) is not None and known.pem in pems:
        return known.claims
    for pem in pems[:-1]:
        with contextlib.suppress(jwt.InvalidSignatureError):
            return _check_signature(token, pem)
    return _check_signature(token, pems[-1])


def _check_signature(token: str, pem: bytes) -> dict[str, Any]:
    options: Any = {"verify_exp": False, "verify_nbf": False, "verify_iat": False, "verify_aud": False}
    claims = jwt.decode(token, read_public_key(pem), algorithms=[ALGORITHM], options=options)
    if len(token) <= _SIGNED_CHARS_MAX:
        if len(_SIGNED) >= _SIGNED_MAX:
            _SIGNED.clear()
        _SIGNED[token] = _Signed(key_id(token), pem, claims)
    return claims


def time_for(token: str, bounds: tuple[float, float]) -> float:
    """Return the time at which to verify a token while it is only known to be within these bounds (Unix seconds)."""
    earliest, latest = bounds
    begins = (
        unverified_claims(token).get("nbf") if earliest < latest and len(token) <= TOKEN_CHARS_MAX else None
    )
    return min(begins, latest) if isinstance(begins, int | float) and begins > earliest else earliest


def _check_times(claims: Mapping[str, Any], now_s: float) -> None:
    expires, begins = claims.get("exp"), claims.get("nbf", 0)
    if not isinstance(expires, int | float) or isinstance(expires, bool):
        raise InvalidToken("the token has no expiry time (exp)")
    if not isinstance(begins, int | float):
        raise InvalidToken("the token has no start time (nbf)")
    if now_s > expires + SKEW_S:
        remedy = "run `raftmesh login`" if claims.get("iss") == LOGIN else "generate a new one"
        raise InvalidToken(f"the token has expired; {remedy}")
    if now_s < begins - SKEW_S:
        raise InvalidToken("the token is not valid yet")


def read_revocations(reader: Reader, keys: Keys) -> Revocations:
    """Return the revoked tokens of this type."""
    return read_lists(reader, keys.revocation_lists)


def read_lists(reader: Reader, lists: Sequence[ResourceKey]) -> Revocations:
    """Return the union of some revocation lists."""
    secrets = (reader.get(*key) for key in lists)
    return parse(b",".join(secret.spec.value() for secret in secrets if secret is not None))
