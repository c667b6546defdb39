"""Reads a token's claims on the client, which has no key to verify them with."""

from typing import Any

import jwt

from raftmesh.api.transport.join_token import credential_of


def unverified_claims(token: str) -> dict[str, Any]:
    """Return the claims of a token without checking its signature; {} if the text is not a token."""
    try:
        return jwt.decode(credential_of(token), options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError):
        return {}
