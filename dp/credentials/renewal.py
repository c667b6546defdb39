"""Asks the control planes for the next token (cp/proxies/server/token_renewal.py)."""

import json
import random
from contextlib import aclosing
from enum import IntEnum
from typing import Final, NamedTuple
from urllib.parse import urlencode, urlsplit

from dp.control_plane import REQUEST_TIMEOUT_S, tls_context
from dp.http.client import Address, Failed, Response, request_async
from dp.options import Options
from mesh.tasks.concurrency import hedge
from raftmesh_api.transport.user_files import TOKEN_FILE_BYTES_MAX, is_token

# The next control plane is asked as well if none has answered within this time.
HEDGE_S: Final = 1.0


class Outcome(IntEnum):
    """The outcome of a token renewal. If control planes disagree, the lowest value wins."""

    VALID = 0
    IMPOSSIBLE = 1
    REFUSED = 2
    UNSUPPORTED = 3
    UNREACHABLE = 4


class TokenResponse(NamedTuple):
    """The result of a token renewal request.

    Attributes:
        text: The token if the outcome is VALID; otherwise the reason for the failure.
        renew_in_s: The seconds until the next renewal is due.
        expires_in_s: The seconds until the token expires.
    """

    outcome: Outcome
    text: str
    renew_in_s: float = 0.0
    expires_in_s: float = 0.0


async def request_renewal(options: Options, token: str) -> TokenResponse:
    """Return the first token that a control plane returns, which may be the same; otherwise the best reason."""
    addresses = options.current_addresses()
    urls = random.sample(addresses, len(addresses))
    responses: list[TokenResponse] = []
    async with aclosing(hedge((_ask(options, url, token) for url in urls), HEDGE_S)) as results:
        async for response in results:
            if response.outcome is Outcome.VALID:
                return response
            responses.append(response)
    return min(responses)


async def _ask(options: Options, url: str, token: str) -> TokenResponse:
    parts = urlsplit(url)
    try:
        response = await request_async(
            Address(host=parts.hostname or "", port=parts.port or 0, context=tls_context(options)),
            "POST",
            "/tokens/renewal?" + urlencode({"type": options.proxy_type, "name": options.name}),
            headers={"authorization": token},
            timeout_s=REQUEST_TIMEOUT_S,
            limit_bytes=TOKEN_FILE_BYTES_MAX,
        )
    except Failed as error:
        return TokenResponse(Outcome.UNREACHABLE, f"{url}: {error}")
    return _parse_response(url, response)


def _parse_response(url: str, response: Response) -> TokenResponse:
    if response.status == 200:
        try:
            body = json.loads(response.body)
            if is_token(body["token"]):
                return TokenResponse(
                    Outcome.VALID, body["token"], float(body["renewIn"]), float(body["expiresIn"])
                )
        except ValueError, KeyError, TypeError:
            pass
        return TokenResponse(Outcome.UNREACHABLE, f"{url}: the response contains no token")
    if response.status in (404, 405):
        return TokenResponse(Outcome.UNSUPPORTED, "the control plane is Kuma")
    text = " ".join(response.text.split())[:500]
    if outcome := {401: Outcome.REFUSED, 409: Outcome.IMPOSSIBLE}.get(response.status):
        return TokenResponse(outcome, text)
    return TokenResponse(Outcome.UNREACHABLE, f"{url}: status {response.status}: {text}")
