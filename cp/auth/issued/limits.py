"""The limits on the tokens that users other than administrators issue: lifetimes, names and number."""

from __future__ import annotations

from cp.auth.access import access_denied
from cp.auth.issued.records import usable_tokens_of
from cp.auth.login.identity import PREFIX as LOGIN_PREFIX
from cp.auth.ready_roles import is_limited
from cp.auth.users import User
from cp.runtime.settings.schema import Config
from cp.runtime.settings.security_profile import is_strict
from mesh.formats.durations import format_s
from mesh.reader import Reader
from mesh.records.tokens import IssuedToken


def has_limits(config: Config, reader: Reader, user: User) -> bool:
    """Return whether `access.tokenLimits` applies to a user who is no administrator.

    The automation of an upgraded or migrated installation may rely on Kuma's unlimited rights.
    """
    return is_limited(user) or is_strict(config, reader)


def check_delegation(user: User, own_expiry_s: float | None, token: IssuedToken, now_s: float) -> None:
    """Raise Problem (403) if a user token would prolong its issuer's access, or pass for another person's login."""
    if token.name.startswith(LOGIN_PREFIX) and not _is_own_name(user, token.name):
        raise access_denied(
            user, f'generate a token for "{token.name}": the prefix {LOGIN_PREFIX} is reserved for logins'
        )
    if own_expiry_s is not None and token.expires_s > own_expiry_s:
        left = format_s(max(int(own_expiry_s - now_s), 0))
        raise access_denied(
            user, f"generate a user token that outlasts its own: validFor must be less than {left}"
        )


def check_limits(config: Config, reader: Reader, user: User, token: IssuedToken, now_s: float) -> None:
    """Raise Problem (403) if a token has a foreign name, or exceeds `access.tokenLimits`."""
    limits = config.access.token_limits
    if token.type == "user" and not _is_own_name(user, token.name):
        raise access_denied(
            user,
            f'generate a token for "{token.name}": name must be "{user.name}", or begin with "{user.name}:"',
        )
    lifetimes = {
        "validFor": token.expires_s - now_s,
        "tokenValidFor": token.claims.get("Join", {}).get("valid_s", 0),
    }
    for field, lifetime_s in lifetimes.items():
        if lifetime_s > limits.lifetime:
            raise access_denied(
                user,
                f"generate this token: {field} must be at most {format_s(limits.lifetime)}; "
                "an administrator can raise access.tokenLimits.lifetime",
            )
    # All tokens of a user must fit into a revocation list, also those that it issues under its other names.
    owner = min(
        (issuer for issuer in token.issuers if _is_own_name(User(issuer), user.name)),
        key=len,
        default=user.name,
    )
    if sum(map(_count, (token, *usable_tokens_of(reader, owner, now_s)))) > limits.per_user:
        raise access_denied(
            user,
            f"have issued more than {limits.per_user} tokens, including the uses of join tokens; "
            "an administrator can revoke some, or raise access.tokenLimits.perUser",
        )


def _is_own_name(user: User, name: str) -> bool:
    prefix = f"{user.name}:"
    return name == user.name or (name.startswith(prefix) and prefix != LOGIN_PREFIX)


def _count(token: IssuedToken) -> int:
    return 1 + int(token.claims.get("Join", {}).get("uses", 0))
