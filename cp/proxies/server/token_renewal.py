"""`POST /tokens/renewal` on the port for proxies: a runner exchanges its token for the next one.

The token is in the header `Authorization`, `?type=&name=` name the proxy, and the body is not read. The response is
`{"token": …, "renewIn": …, "expiresIn": …}`, in seconds from now, so that the runner's clock does not matter. Errors
are plain text: 401 if the token is not valid, 409 if it is valid but cannot be renewed here, and 503 in place of
both while no quorum confirms the view.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from functools import partial

from aiohttp import web
from msgspec.structs import replace

from cp.auth.issued.renewals import RECORD_S, record_renewal
from cp.auth.renewal import NotRenewable, Renewal, refusal_reason, renew
from cp.auth.token_claims import InvalidToken
from cp.auth.token_keys import Verifier, stream_verifier
from cp.auth.tokens import ZONE, Keys, of_dataplanes, token_in, unverified_claims
from cp.proxies.lifecycle.presence import credential_replaced
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from mesh.proxies.capabilities import capabilities_of
from mesh.proxies.credential import Credential, credential_in
from mesh.proxies.insights import insight_key
from mesh.proxies.types import KIND_OF_TYPE
from mesh.resource import ResourceKey
from raftstore.errors import StoreError
from raftstore.port import Store
from xds.config_source import NodeInfo


class TokenRenewal:
    """Renews the tokens of Dataplanes and zone proxies.

    The view need not be current: a token that is renewed just after its revocation is revoked, too.
    """

    def __init__(self, store: Store, live: LiveView, config: Config) -> None:
        self._authn = authn = config.dp_server.authn
        self._of_dataplanes = stream_verifier(authn.dp_proxy.dp_token, "dpServer.authn.dpProxy.dpToken")
        self._of_zones = stream_verifier(authn.zone_proxy.zone_token, "dpServer.authn.zoneProxy.zoneToken")
        self._store = store
        self._live = live

    def routes(self) -> list[web.RouteDef]:
        return [web.post("/tokens/renewal", self.handle)]

    async def handle(self, request: web.Request) -> web.Response:
        """Respond to `POST /tokens/renewal` with the token to use next, or with a plain-text error."""
        now_s = self._live.clock.now()
        try:
            attempt = partial(self._renewed, token_in(request.headers), now_s)
            renewal = await self._live.recheck_if_rejected(attempt, InvalidToken, NotRenewable)
        except StoreError as error:
            return web.Response(status=503, text=str(error))
        except InvalidToken as error:
            return web.Response(status=401, text=str(error))
        except NotRenewable as error:
            return web.Response(status=409, text=str(error))
        client = f"{request.remote} ({request.query.get('name', '')})"
        await asyncio.gather(
            self._record(request.query, renewal),
            record_renewal(self._store, self._live, token_in(request.headers), renewal.token, client),
        )
        return web.json_response(
            {
                "token": renewal.token,
                "renewIn": renewal.due_s - now_s,
                "expiresIn": renewal.expires_s - now_s,
            },
            headers={"Cache-Control": "no-store"},
        )

    def renews(self, node: NodeInfo, token: str) -> bool:
        """Return whether the runner of an admitted proxy will renew its token."""
        return capabilities_of(node.metadata).renews_token and not self.refusal(token)

    async def _record(self, query: Mapping[str, str], renewal: Renewal) -> None:
        """Write the new expiry to the insight of the proxy, whose stream keeps the token with which it was opened.

        A failure only causes a warning of `doctor` until the next renewal, so the response does not depend on it.
        """
        await update_credential(
            self._store, self._live, query, renewal.token, partial(_with_expiry, renewal.expires_s)
        )

    def refusal(self, token: str) -> str:
        """Return why the token of an admitted proxy cannot be renewed here; "" if it can."""
        try:
            keys, verifier, is_issuer = self._type_of(token)
        except NotRenewable as error:
            return str(error)
        return refusal_reason(
            self._live.view, keys, token, unverified_claims(token), verifier, is_issuer=is_issuer
        )

    def _renewed(self, token: str, now_s: float) -> Renewal:
        keys, verifier, is_issuer = self._type_of(token)
        if "Groups" in unverified_claims(token):  # it does not tell which type of token the proxy needs
            raise InvalidToken("this is a user token, which no proxy can use")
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


def _with_expiry(expires_s: float, known: Credential) -> Credential:
    is_recent = expires_s - (known.expires or 0) < max(known.renewed_for // 2 - 1, 1)
    return known if is_recent or not known.renewed_for else replace(known, expires=expires_s)


async def update_credential(
    store: Store,
    live: LiveView,
    query: Mapping[str, str],
    token: str,
    change: Callable[[Credential], Credential],
) -> None:
    """Change what a proxy's insight says about its token, if the log accepts that soon.

    Args:
        query: The `type` and the `name` of the proxy.
        token: A verified token. Nothing is written if the proxy's stream has another.
    """
    claims, kind = unverified_claims(token), KIND_OF_TYPE.get(query.get("type", ""))
    if kind is None:
        return
    key = insight_key(ResourceKey(kind, str(claims.get("Mesh") or ""), query.get("name", "")))
    with contextlib.suppress(StoreError, TimeoutError):
        async with asyncio.timeout(RECORD_S):
            while (insight := live.view.get(*key)) is not None:
                known = credential_in(insight)
                if (
                    not known.id
                    or known.id != str(claims.get("jti"))[:64]
                    or (changed := change(known)) == known
                ):
                    return
                outcome = await store.submit(
                    credential_replaced(insight, changed, "token renewed").transaction()
                )
                await live.wait_for(outcome.index, RECORD_S)
