"""`POST /login/device` and `/login/token`: a short-lived user token for a person whom the provider knows.

Both need no token and cause requests to the provider, so they are off unless `apiServer.authn.oidc` is set, and
limited for each client.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections import Counter
from collections.abc import Iterator

from aiohttp import web

from cp.api.administration.tokens import issued_token
from cp.api.context import Context
from cp.api.requests.quota import Quota
from cp.auth.login.identity import LoginRefused
from cp.auth.login.provider import Pending, Provider, ProviderFailed
from cp.auth.tokens import LOGIN, USER, unverified_claims, user_claims
from cp.net.answers import json_answer
from cp.net.request_body import read_documents
from cp.problems import Problem, bad_request
from raftstore.net.slots import network_of

log = logging.getLogger(__name__)

TITLE = "Could not log in"
BODY_BYTES_MAX = 8 << 10
REQUESTS_AT_ONCE = 16
# For each client address and worker. A login makes 12; the command waits longer if it is told to.
REQUESTS_PER_MINUTE = 120


def routes(context: Context) -> list[web.RouteDef]:
    login = _Login(context)
    return [web.post("/login/device", login.device), web.post("/login/token", login.token)]


class _Login:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._settings = context.config.api_server.authn.oidc
        self._provider = Provider(self._settings)
        self._quota = Quota(REQUESTS_AT_ONCE, "login requests")
        self._requests: Counter[str] = Counter()
        self._counted_until_s = 0.0

    async def device(self, request: web.Request) -> web.Response:
        with self._admitted(request):
            begun = await self._provider.begin()
        return json_answer(
            {
                "deviceCode": begun.device_code,
                "userCode": begun.user_code,
                "verificationUri": begun.verification_uri_complete or begun.verification_uri,
                "expiresInSeconds": begun.expires_in,
                "intervalSeconds": begun.interval,
            }
        )

    async def token(self, request: web.Request) -> web.Response:
        code = await _device_code(request)
        try:
            with self._admitted(request):
                user = await self._provider.finish(code)
        except Pending as pending:
            return json_answer({"slowDown": pending.slow_down}, 202)
        claims, valid_s = user_claims(user.name, user.groups) | {"iss": LOGIN}, self._settings.token_lifetime
        token = await issued_token(self._context, USER, claims, valid_s)
        log.info(
            "login: %s from %s got the token with id %s",
            user,
            request.remote,
            unverified_claims(token)["jti"],
        )
        return json_answer(
            {"token": token, "name": user.name, "groups": user.groups, "expiresInSeconds": int(valid_s)},
            with_keys=True,
        )

    @contextlib.contextmanager
    def _admitted(self, request: web.Request) -> Iterator[None]:
        """Around the requests to the provider. Raises Problem."""
        if not self._settings.issuer:
            raise Problem(404, TITLE, "this control plane has no provider; set apiServer.authn.oidc")
        self._count(network_of(request.remote or ""))
        try:
            with self._quota.acquire(request.remote or ""):
                yield
        except LoginRefused as refused:
            log.info("login: refused for %s: %s", request.remote, refused)
            raise Problem(403, TITLE, str(refused)) from refused
        except ProviderFailed as error:
            log.warning("login: %s", error)
            raise Problem(502, TITLE, str(error)) from error

    def _count(self, client: str) -> None:
        if time.monotonic() > self._counted_until_s:
            self._requests.clear()
            self._counted_until_s = time.monotonic() + 60
        self._requests[client] += 1
        if self._requests[client] > REQUESTS_PER_MINUTE:
            detail = f"this client has made more than {REQUESTS_PER_MINUTE} login requests in a minute; retry later"
            raise Problem(429, "Too many requests", detail, headers={"Retry-After": "60"})


async def _device_code(request: web.Request) -> str:
    match await read_documents(request, limit=BODY_BYTES_MAX):
        case [{"deviceCode": str(code)}] if code and code.isprintable():
            return code
    raise bad_request("deviceCode: must be the code that POST /login/device returned", TITLE)
