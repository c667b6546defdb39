"""`POST /tokens/renewal` on the port for proxies: a runner exchanges its token for the next one (ADR 59).

The token is in the header `Authorization`, and the body is not read. The response is `{"token": …, "renewIn": …,
"expiresIn": …}`, in seconds from now, so that the runner's clock does not matter. Errors are plain text: 401 if the
token is not valid, 409 if it is valid but cannot be renewed here.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from aiohttp import web

from cp.auth.renewal import NotRenewable, Renewal, obstacle, renew
from cp.auth.token_keys import Verifier, stream_verifier
from cp.auth.tokens import ZONE, InvalidToken, Keys, of_dataplanes, token_in, unverified_claims
from cp.settings.schema import Config
from cp.view.live import LiveView


class TokenRenewal:
    """Renews the tokens of Dataplanes and of zone proxies. clock: Unix seconds.

    The view need not be current: a token that is renewed just after its revocation is revoked, too.
    """

    def __init__(self, live: LiveView, config: Config, clock: Callable[[], float] = time.time) -> None:
        self._authn = authn = config.dp_server.authn
        self._of_dataplanes = stream_verifier(authn.dp_proxy.dp_token, "dpServer.authn.dpProxy.dpToken")
        self._of_zones = stream_verifier(authn.zone_proxy.zone_token, "dpServer.authn.zoneProxy.zoneToken")
        self._live = live
        self._clock = clock

    def routes(self) -> list[web.RouteDef]:
        return [web.post("/tokens/renewal", self.handle)]

    async def handle(self, request: web.Request) -> web.Response:
        """The HTTP handler."""
        now_s = self._clock()
        try:
            found = self._renewed(token_in(request.headers), now_s)
        except InvalidToken as error:
            return web.Response(status=401, text=str(error))
        except NotRenewable as error:
            return web.Response(status=409, text=str(error))
        return web.json_response(
            {"token": found.token, "renewIn": found.due_s - now_s, "expiresIn": found.expires_s - now_s},
            headers={"Cache-Control": "no-store"},
        )

    def obstacle(self, token: str) -> str:
        """Why the token of an admitted proxy cannot be renewed here; "" if it can."""
        try:
            keys, verifier, is_issuer = self._type_of(token)
        except NotRenewable as error:
            return str(error)
        return obstacle(self._live.view, keys, token, unverified_claims(token), verifier, is_issuer=is_issuer)

    def _renewed(self, token: str, now_s: float) -> Renewal:
        keys, verifier, is_issuer = self._type_of(token)
        return renew(self._live.view, keys, token, now_s, verifier, is_issuer=is_issuer)

    def _type_of(self, token: str) -> tuple[Keys, Verifier, bool]:
        """The keys of a token, their verifier, and whether such tokens are issued. Raises NotRenewable."""
        dataplanes, zones = self._authn.dp_proxy, self._authn.zone_proxy
        mesh = unverified_claims(token).get("Mesh")
        if (dataplanes if mesh else zones).type == "none":
            raise NotRenewable("this control plane does not check such tokens (dpServer.authn)")
        if mesh:
            return of_dataplanes(str(mesh)), self._of_dataplanes, dataplanes.dp_token.enable_issuer
        return ZONE, self._of_zones, zones.zone_token.enable_issuer
