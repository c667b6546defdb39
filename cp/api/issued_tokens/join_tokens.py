"""Issues the join tokens of proxies, replicas and zones."""

import asyncio
from collections.abc import Sequence
from typing import Any

from aiohttp import web

from cp.api.context import Context
from cp.api.issued_tokens.recording import TITLE
from cp.api.issued_tokens.signing import recorded_token
from cp.auth.tokens import Keys
from cp.enrollment.addresses import Server, replica_urls, server_ca
from cp.http_errors import Problem
from raftmesh_api.transport.join_token import JoinToken, Purpose

_SERVERS: dict[Purpose, Server] = {"proxy": "proxies", "replica": "api", "zone": "kds"}


async def issue_join_token(
    request: web.Request,
    context: Context,
    purpose: Purpose,
    keys: Keys,
    claims: dict[str, Any],
    valid_s: float,
    addresses: Sequence[str] = (),
) -> str:
    """Sign and record a credential, and return it as a join token. Raises Problem, StoreError.

    Args:
        claims: They must include `Join`, which keeps the credential from being accepted as an ordinary token.
        addresses: The URLs at which the new machine reaches the replicas; by default those that they publish.
    """
    assert "Join" in claims
    server = _SERVERS[purpose]
    addresses = addresses or await replica_urls(context.config, context.store, context.live.view, server)
    if not addresses:
        raise Problem(
            409, TITLE, f"apiServer.https.enabled: must be true, because a {purpose} joins over TLS"
        )
    credential = await recorded_token(request, context, keys, claims, valid_s)
    ca_cert = await asyncio.to_thread(server_ca, context.config, server)
    return JoinToken(purpose, tuple(addresses), ca_cert, credential).text()
