"""Reads a token's claims on the client, which has no key to verify them with."""

from typing import Any

import jwt


def unverified_claims(token: str) -> dict[str, Any]:
    """Return the claims of a token without checking its signature; {} if the text is not a token."""
    try:
        return jwt.decode(token, options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError):
        return {}
