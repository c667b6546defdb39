"""Send a zone's enrollment request to the first replica of Global that responds."""

from __future__ import annotations

import ssl

import msgspec

from cp.enrollment.join_tokens import CannotEnroll
from cp.net.fetch import FetchError, fetch, open_session
from cp.zones.enrollment.messages import BODY_BYTES_MAX, PATH, Request, Response
from raftmesh_api.transport.join_token import JoinToken
from raftmesh_api.transport.tls import verifying_context

CONNECT_TIMEOUT_S = 5.0
TIMEOUT_S = 15.0


async def request_enrollment(token: JoinToken, request: Request) -> tuple[Response, tuple[str, ...]]:
    """Return Global's response, and its grpcs URLs, beginning with the replica that has responded.

    Raises:
        CannotEnroll: Global refuses the zone or is unreachable. Each line of the message is one reason.
    """
    try:
        tls = verifying_context(ca_pem=token.ca_cert)
    except (ssl.SSLError, TypeError):
        raise CannotEnroll("the CA certificate in the join token is corrupt; copy the token again") from None
    headers = {"Authorization": f"Bearer {token.credential}"}
    data = msgspec.json.encode(request)
    failures = []
    async with open_session(timeout_s=TIMEOUT_S, connect_timeout_s=CONNECT_TIMEOUT_S, tls=tls) as session:
        for address in token.addresses:
            try:
                status, body = await fetch(
                    session, address + PATH, bytes_max=BODY_BYTES_MAX, data=data, headers=headers
                )
                response = _decode(address, status, body)
            except FetchError as error:
                failures.append(str(error).replace(PATH, ""))
            else:
                ordered = dict.fromkeys((address, *token.addresses))
                return response, tuple(url.replace("https://", "grpcs://", 1) for url in ordered)
    raise CannotEnroll(
        f"no replica of Global is available ({'; '.join(failures)}); let the zone's replicas reach this port, "
        "or create a token with `raftmesh zone join-token --address`"
    )


def _decode(address: str, status: int, body: bytes) -> Response:
    """Decode an enrollment response. Raises CannotEnroll if rejected, and FetchError if another replica may succeed."""
    text = body.decode(errors="replace")
    if status == 401:
        raise CannotEnroll(f"Global refuses the join token: {text} (see `raftmesh zone join-token`)")
    if status in (409, 422):
        raise CannotEnroll(text)
    if status != 200:
        raise FetchError(f"{address}: status {status}: {text[:200]}")
    try:
        return msgspec.json.decode(body, type=Response)
    except msgspec.DecodeError:
        raise FetchError(f"{address}: the response is not from a global control plane") from None
