"""The keys that verify one type of token: secrets in the log, and public keys in the settings.

With public keys, tokens can only be issued where the private key is, and with
`useSecrets: false` the control plane has no key that could sign one.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import jwt

from cp.auth.tokens import (
    InvalidToken,
    Keys,
    claims_if_signed,
    key_id,
    read_public_key,
    unverified_claims,
    verify,
)
from cp.runtime.settings.api_server import PublicKey, Validator
from cp.runtime.settings.ports import Unusable
from cp.runtime.settings.proxies import ProxyToken
from mesh.reader import Reader
from mesh.records import READMITTED_TOKENS
from raftmesh.api.transport.limits import TOKEN_CHARS_MAX


@dataclass(frozen=True, slots=True)
class Verifier:
    """Verifies tokens according to one section of the settings. public: by mesh, then by key id.

    closes_on_expiry: whether the token of an open stream must not have expired either.
    renews: the setting `enableRenewal`.
    """

    use_secrets: bool
    public: Mapping[str, Mapping[str, bytes]]
    closes_on_expiry: bool = True
    renews: bool = True

    def public_keys(self, keys: Keys) -> dict[str, bytes]:
        """Return the keys in the settings for one type of token, by key id."""
        return dict(self.public.get("", {})) | dict(self.public.get(keys.mesh, {}))

    def verify(
        self, reader: Reader, keys: Keys, token: str, now_s: float, *, is_open: bool = False
    ) -> dict[str, Any]:
        """Return the claims of the token. is_open: it is that of an open stream. Raises InvalidToken."""
        public, ignore_expiry = self.public_keys(keys), is_open and not self.closes_on_expiry
        if not self.use_secrets and not public:
            raise InvalidToken("no key is configured to verify such tokens")
        ignore_expiry = ignore_expiry or _is_readmitted(reader, keys, token, now_s)
        return verify(
            reader, keys, token, now_s, public, use_secrets=self.use_secrets, ignore_expiry=ignore_expiry
        )

    def signed_claims(self, reader: Reader, keys: Keys, token: str) -> dict[str, Any]:
        """Return the claims of a token with a valid signature, otherwise {}. This must not decide on access."""
        try:
            kid = key_id(token)
        except (jwt.PyJWTError, ValueError):
            return {}
        if (configured := self.public_keys(keys).get(kid)) is not None:
            return claims_if_signed(token, [configured])
        return claims_if_signed(token, keys.verifying(reader, kid) if self.use_secrets else [])


def _is_readmitted(reader: Reader, keys: Keys, token: str, now_s: float) -> bool:
    """Return whether an operator has waived the expiry of this token (cp/enrollment/readmission.py)."""
    readmitted = READMITTED_TOKENS.get(reader, keys.revocations)
    if not readmitted or len(token) > TOKEN_CHARS_MAX:
        return False
    claims = unverified_claims(token)
    return isinstance(claims.get("exp"), int | float) and now_s < readmitted.get(str(claims.get("jti")), 0)


def verifier(settings: Validator, path: str) -> Verifier:
    """Read the keys of the section at `path`. Raises Unusable, which names the invalid key."""
    public: dict[str, dict[str, bytes]] = {}
    for number, key in enumerate(settings.public_keys):
        where = f"{path}.publicKeys[{number}]"
        if not key.kid:
            raise Unusable(f"{where}.kid: must be the key id that tokens refer to")
        pem = _pem(key, where)
        try:
            read_public_key(pem)
        except ValueError as error:
            raise Unusable(f"{where}: must be an RSA public key in PEM format: {error}") from error
        public.setdefault(key.mesh, {})[key.kid] = pem
    return Verifier(settings.use_secrets, public)


def stream_verifier(settings: ProxyToken, path: str) -> Verifier:
    """The same for the tokens of proxies or zones, whose section is at `path`."""
    validator = verifier(settings.validator, f"{path}.validator")
    return replace(
        validator, closes_on_expiry=settings.close_streams_on_expiry, renews=settings.enable_renewal
    )


def _pem(key: PublicKey, where: str) -> bytes:
    if bool(key.key) == bool(key.key_file):
        raise Unusable(f"{where}: exactly one of key and keyFile must be set")
    if key.key:
        return key.key.encode()
    try:
        return Path(key.key_file).read_bytes()
    except OSError as error:
        raise Unusable(f"{where}.keyFile: {key.key_file}: {error.strerror}") from error
