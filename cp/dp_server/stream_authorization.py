"""Authorizes xDS streams: the token of a proxy must cover the identity that the proxy claims.

cp/auth/proxy_claims.py checks the claims of the token. They must match the Dataplane that the proxy sends and, if
there is one, the stored Dataplane: a token cannot take over a name whose tags it does not cover.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from cp.auth.proxy_claims import (
    check_dataplane,
    check_names,
    check_scope,
    check_workload,
    check_zone_label,
    check_zone_proxy,
)
from cp.auth.token_keys import Verifier, stream_verifier
from cp.auth.tokens import ZONE, InvalidToken, Keys, of_dataplanes, token_in, unverified_claims
from cp.proxy_lifecycle.node_identity import NodeIdentity, proxy_of
from cp.proxy_lifecycle.reported_admin import is_loopback
from cp.settings.schema import Config
from cp.view.live import LiveView
from mesh.documents.codec import decode
from mesh.errors import BadRequest, Invalid
from mesh.proxies.local_addresses import local_addresses
from mesh.resource import Resource
from xds.config_source import AdmittedHeaders, NodeInfo, StreamRefused


class TokenAdmission:
    """Admits proxies by token, unless the settings disable it (xds.config_source.Admission).

    The constructor raises Unusable if a configured key is invalid.
    """

    def __init__(self, live: LiveView, config: Config, clock: Callable[[], float] = time.time) -> None:
        authn = config.dp_server.authn
        self._live = live
        self._zone = config.multizone.zone.name
        self._dataplanes = authn.dp_proxy.type != "none"
        self._zone_proxies = authn.zone_proxy.type != "none"
        self._of_dataplanes = stream_verifier(authn.dp_proxy.dp_token, "dpServer.authn.dpProxy.dpToken")
        self._of_zones = stream_verifier(authn.zone_proxy.zone_token, "dpServer.authn.zoneProxy.zoneToken")
        self._local_addresses = config.dp_server.local_addresses
        self._clock = clock

    async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        self.check(node, headers)

    def check(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        """Raises StreamRefused. For a proxy without a stored or sent Dataplane, only mesh and name are checked."""
        proxy = proxy_of(node)
        try:
            if proxy.kind == "Dataplane":
                if self._dataplanes:
                    self._check_dataplane(proxy, headers)
            elif self._zone_proxies:
                self._check_zone_proxy(proxy, headers)
        except InvalidToken as error:
            raise StreamRefused("UNAUTHENTICATED", f"authentication failed: {error}") from error
        if proxy.document is not None:
            self._check_addresses(_sent(proxy), node.address)

    def _check_addresses(self, sent: Resource, source: str) -> None:
        """source: the IP address from which the proxy connects; "" on a Unix socket."""
        is_here = not source or is_loopback(source)
        if self._local_addresses == "always" or (is_here and self._local_addresses == "fromLoopback"):
            return
        for field, address in local_addresses(self._live.view, sent):
            raise StreamRefused(
                "INVALID_ARGUMENT",
                f"{field}: {address[:253]!r} is a local address, which would lead other proxies to their own machine; "
                f"use an address of the proxy's machine, which connects from {source} (see dpServer.localAddresses)",
            )

    def has_valid_token(self, headers: Mapping[str, str]) -> bool:
        """Whether a request has a valid token, for any proxy; always true if some proxies need none."""
        if not (self._dataplanes and self._zone_proxies):
            return True
        token = token_in(headers)
        try:
            mesh = unverified_claims(token).get("Mesh")
            tokens, keys = (self._of_dataplanes, of_dataplanes(str(mesh))) if mesh else (self._of_zones, ZONE)
            tokens.verify(self._live.view, keys, token, self._clock())
        except InvalidToken:
            return False
        return True

    def _check_dataplane(self, proxy: NodeIdentity, headers: Mapping[str, str]) -> None:
        claims = self._verified(self._of_dataplanes, of_dataplanes(proxy.mesh), headers)
        check_names(claims, proxy.mesh, proxy.name)
        for dataplane in self._as_brought_and_stored(proxy):
            check_dataplane(claims, dataplane)
            check_zone_label(self._zone, dataplane)
            check_workload(claims, dataplane, self._live.view)

    def _check_zone_proxy(self, proxy: NodeIdentity, headers: Mapping[str, str]) -> None:
        claims = self._verified(self._of_zones, ZONE, headers)
        check_scope(claims, proxy.kind, self._zone)
        for zone_proxy in self._as_brought_and_stored(proxy):
            check_zone_proxy(self._zone, zone_proxy)

    def _verified(self, tokens: Verifier, keys: Keys, headers: Mapping[str, str]) -> dict[str, Any]:
        is_open = isinstance(headers, AdmittedHeaders)
        return tokens.verify(self._live.view, keys, _given(token_in(headers)), self._clock(), is_open=is_open)

    def _as_brought_and_stored(self, proxy: NodeIdentity) -> Iterable[Resource]:
        stored = self._live.view.get(*proxy.key)
        if stored is not None:
            yield stored
        if proxy.document is not None:
            yield _sent(proxy)


def _sent(proxy: NodeIdentity) -> Resource:
    try:
        return decode(proxy.document or {}, kind=proxy.kind, mesh=proxy.mesh or None, name=proxy.name)
    except (BadRequest, Invalid) as error:
        raise StreamRefused("INVALID_ARGUMENT", f"dataplane.resource: {error}") from error


def _given(token: str) -> str:
    if not token:
        raise InvalidToken("the request has no token; start the proxy with --dataplane-token-file")
    return token
