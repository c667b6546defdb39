"""The claims of tokens. Imports no cryptography, because commands build them before they call the API.

Every token has `kid`, `jti`, `iat`, `nbf` and `exp`. Kuma defines these further claims:

| token | claims |
|---|---|
| user | `Name`, `Groups` |
| dataplane | `Mesh`, `Name`, `Workload`, `Tags`, `Type` |
| zone | `Zone`, `Scope` |

In Kuma 2.14, `Tags` are those of inbounds, `Type` can name a zone proxy, and the scopes are `ingress` and `egress`.
In 3.0, `Tags` are labels, `Type` is only `dataplane`, and the scope is `cp`. We accept both. Kuma ignores our claims:

| claim | meaning |
|---|---|
| `InZone` | the only zone in which a dataplane token is valid |
| `Binding`, `Dataplane` | the labels and tags that the proxy may register (proxy_binding.py) |
| `Renewed` | the time of the last renewal |
| `Join` | marks a join token |
| `Replaces` | the ID of the proxy's token before it exchanged a new join token; it may replace that one's Dataplane |
| `Issuers` | the users from whom a generated token descends |
"""

from collections.abc import Mapping, Sequence
from typing import Any

from mesh.proxies.types import KIND_OF_TYPE, ZONE_PROXY_TYPES

CLAIMS_BYTES_MAX = 8_192  # so that a token fits into TOKEN_CHARS_MAX, with any key
IN_ZONE = "InZone"  # the claim `Zone` marks a zone token
GATEWAY = "gateway"  # a type that Kuma's tokens do not have
PROXY_TYPES = ("", *KIND_OF_TYPE, GATEWAY)
CP_SCOPE = "cp"  # for a zone's control plane, not its proxies
SCOPES = (*ZONE_PROXY_TYPES, CP_SCOPE)


class InvalidToken(Exception):
    """The token is not accepted; the message gives the reason."""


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
    """Return the claims of a zone token, whose scope is a subset of SCOPES."""
    return {"Zone": zone, "Scope": list(scope)}


def user_claims(name: str, groups: Sequence[str]) -> dict[str, Any]:
    """Return the claims of a user token."""
    return {"Name": name, "Groups": list(groups)}
