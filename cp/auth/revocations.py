"""The revocation list of one type of token: the text of a secret, with entries separated by commas.

| entry | meaning |
|---|---|
| `ID` | the token with this `jti` is revoked |
| `expires:ID:TIME` | that token expires at this time; both entries are dropped later, except in a mesh's list |
| `name:NAME:TIME` | all tokens for this user, Dataplane or zone that were issued until this time are revoked |
| `issuer:NAME:TIME` | so are all tokens that were issued until this time, and have this name in the claim `Issuers` |
| `instance:…` | a revoked instance, which this module keeps like an ID (mesh/kinds/security/revoked_instances.py) |

Times are Unix seconds, names are percent-encoded. The first form is Kuma's, which takes the others for unknown ids.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any
from urllib.parse import quote, unquote

ID = re.compile(r"[\w.+/=-]{1,128}", re.ASCII)
_TIMED = re.compile(r"(expires|name|issuer):([^:]+):([0-9]{1,12})")
# An entry outlasts its token by this time, for replicas whose clock is behind.
KEPT_S = 3600
ISSUERS = "Issuers"
"""The claim that lists the users from whom a token descends, which outlasts the token's record (ADR 184)."""


def qualified_issuer(mode: str, user: str) -> str:
    """Return a user's entry in that claim. Global's lists reach its zones, whose users may have the same names."""
    return f"{mode}/{user}"


def issuers_in(claims: Mapping[str, Any]) -> list[str]:
    """Return the entries of the claim `Issuers`; none if it is absent or malformed."""
    issuers = claims.get(ISSUERS)
    return list(map(str, issuers)) if isinstance(issuers, list) else []


def name_in(claims: Mapping[str, Any]) -> str:
    """Return the user, Dataplane or zone that a token was issued for; "" if it is valid for any."""
    return str(claims.get("Name") or claims.get("Zone") or "")


@dataclass(frozen=True, slots=True)
class Revocations:
    """The content of a revocation list. Times are Unix seconds.

    Attributes:
        ids: The IDs of revoked tokens.
        expires: The expiry of some of these tokens.
        names: For each revoked name, the latest issue time that is covered.
        issuers: The same for each revoked issuer.
    """

    ids: frozenset[str] = frozenset()
    expires: Mapping[str, int] = field(default_factory=dict)
    names: Mapping[str, int] = field(default_factory=dict)
    issuers: Mapping[str, int] = field(default_factory=dict)

    def covers(self, claims: Mapping[str, Any]) -> bool:
        """Return whether the token with these claims is revoked. One without a time of issue counts as old."""
        if str(claims.get("jti", "")) in self.ids:
            return True
        issued_s = claims.get("iat")
        if not isinstance(issued_s, int | float):
            issued_s = 0
        cutoffs = (self.names.get(name_in(claims)), *map(self.issuers.get, issuers_in(claims)))
        return any(until_s is not None and not issued_s > until_s for until_s in cutoffs)

    def issue_time(self, name: str, now_s: int) -> int:
        """Return the `iat` of a new token for this name: after its revocation, even if that was in the same second."""
        return max(now_s, self.names.get(name, 0) + 1)

    def with_id(self, token_id: str, expires_s: int | None = None) -> Revocations:
        """Return the list with one more token. expires_s: only from a verified token, as it ends the revocation."""
        expires = {} if expires_s is None else {token_id: expires_s}
        return replace(self, ids=self.ids | {token_id}, expires={**self.expires, **expires})

    def with_ids(self, token_ids: Iterable[str]) -> Revocations:
        """Return the list with these tokens."""
        return replace(self, ids=self.ids.union(token_ids))

    def with_name(self, name: str, until_s: int) -> Revocations:
        """Return the list with all tokens that were issued for this name so far."""
        return replace(self, names={**self.names, name: self.issue_time(name, until_s)})

    def with_issuer(self, issuer: str, until_s: int) -> Revocations:
        """Return the list with all tokens that name this issuer, and were issued until a time."""
        return replace(self, issuers={**self.issuers, issuer: max(until_s, self.issuers.get(issuer, 0))})

    def pruned(self, now_s: float) -> Revocations:
        """Return the list without tokens that are known to have expired."""
        kept = {each: at_s for each, at_s in self.expires.items() if now_s < at_s + KEPT_S}
        return replace(self, ids=self.ids - (self.expires.keys() - kept.keys()), expires=kept)

    def encode(self) -> bytes:
        """Return the value of the secret."""
        entries = sorted(self.ids)
        for form, times in (("expires", self.expires), ("name", self.names), ("issuer", self.issuers)):
            entries += [f"{form}:{quote(each, safe='@')}:{at_s}" for each, at_s in sorted(times.items())]
        return ",".join(entries).encode()


@lru_cache(maxsize=32)
def parse(value: bytes) -> Revocations:
    """Read the value of the secret, which may be written by hand: every unknown entry is an id."""
    ids: set[str] = set()
    times: dict[str, dict[str, int]] = {"expires": {}, "name": {}, "issuer": {}}
    for entry in map(str.strip, value.decode(errors="replace").replace("\n", ",").split(",")):
        if timed := _TIMED.fullmatch(entry):
            known, name = times[timed[1]], unquote(timed[2])
            known[name] = max(int(timed[3]), known.get(name, 0))
        elif entry:
            ids.add(entry)
    return Revocations(frozenset(ids), times["expires"], times["name"], times["issuer"])
