"""Authorizes xDS streams: the token of a proxy must cover the identity that the proxy claims.

cp/auth/proxy_claims.py and proxy_binding.py check the claims of the token. They must match the Dataplane that the
proxy sends and, if there is one, the stored Dataplane: a token cannot take over a name whose tags it does not cover.
A resource that an operator wrote is served as it is, whatever the proxy sends.

On Kubernetes, a pod's token admits the proxy of that pod, and no other token does (cp/auth/pod_tokens.py).
"""

import contextlib
import dataclasses
import logging
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

import orjson

from cp.auth.pod_tokens import PodToken, PodTokens, check_name, is_proxy_of, not_found, pod_token
from cp.auth.proxy_binding import REPLACES, WrittenBy, binding_of, check_new, check_own, check_stored
from cp.auth.proxy_claims import (
    Claims,
    check_names,
    check_origin,
    check_scope,
    check_zone,
    check_zone_proxy,
    with_given_zone,
)
from cp.auth.renewal import lifetime_s
from cp.auth.revocations import issuers_in, name_in
from cp.auth.token_claims import InvalidToken
from cp.auth.token_keys import Verifier, stream_verifier
from cp.auth.tokens import ZONE, Keys, key_id, of_dataplanes, time_for, token_in, unverified_claims
from cp.proxies.lifecycle.node_identity import NodeIdentity, key_of, proxy_of
from cp.proxies.lifecycle.presence import version_kept
from cp.proxies.lifecycle.registration import is_stored
from cp.proxies.lifecycle.reported_admin import is_loopback
from cp.runtime.audit import RefusalLog
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from mesh.admission.zone_naming import in_named_zone
from mesh.documents.codec import decode, to_document
from mesh.errors import BadRequest, Invalid
from mesh.kinds.proxies.pods import claims_of_pods, is_pod
from mesh.kinds.security.revoked_instances import instance_of, revoked_instances
from mesh.proxies.credential import IGNORED_MAX, Binding, Credential, credential_in
from mesh.proxies.insights import insight_key
from mesh.proxies.installed_hosts import is_old_envoy
from mesh.proxies.local_addresses import local_addresses
from mesh.proxies.self_registration import FOR_PROXY, Pair, to_register
from mesh.resource import CREDENTIAL, Resource
from raftmesh_api.transport.limits import TOKEN_CHARS_MAX
from xds.config_source import AdmittedHeaders, NodeInfo, StreamRefused

log = logging.getLogger(__name__)


class _Verdict(NamedTuple):
    """The result of authorizing a proxy.

    Attributes:
        claims: Its token's claims; None if it needs no token, or is a pod.
        by_operator: Whether an operator wrote the stored resource, so that the proxy must not replace it.
        left_out: The sent labels and tags that are dropped, because the token does not cover them.
    """

    proxy: NodeIdentity
    claims: Claims | None = None
    binding: Binding | None = None
    stored: Resource | None = None
    by_operator: bool = False
    left_out: Collection[Pair] = ()
    pod: PodToken | None = None


class TokenAdmission:
    """Admits proxies by token, unless the settings disable it (xds.config_source.Authenticator).

    Args:
        renews: Returns whether a node will renew this token.
        pods: The verifier of service-account tokens; only on Kubernetes.

    Raises:
        Unusable: A configured key is invalid.
    """

    def __init__(
        self,
        live: LiveView,
        config: Config,
        clock: Callable[[], float] | None = None,
        *,
        renews: Callable[[NodeInfo, str], bool] = lambda node, token: False,
        pods: PodTokens | None = None,
    ) -> None:
        authn = config.dp_server.authn
        self._live = live
        self._config = config
        self._dataplanes = authn.dp_proxy.type != "none"
        self._zone_proxies = authn.zone_proxy.type != "none"
        self._of_dataplanes = stream_verifier(authn.dp_proxy.dp_token, "dpServer.authn.dpProxy.dpToken")
        self._of_zones = stream_verifier(authn.zone_proxy.zone_token, "dpServer.authn.zoneProxy.zoneToken")
        self._local_addresses = config.dp_server.local_addresses
        self._binding = authn.dp_proxy.token_binding
        self._clock = clock
        self._renews = renews
        self._pods = pods
        self._refusal_log = RefusalLog()

    @property
    def _zone(self) -> str:
        return zone_name(self._config, self._live.view)

    async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        try:
            if not isinstance(headers, AdmittedHeaders):
                await self.verify_pod(node, headers)
            self.check(node, headers)
        except StreamRefused as refused:
            self._refusal_log.record(node.address, f"stream of proxy {node.id}", str(refused))
            raise

    def _pod_token(self, node: NodeInfo, headers: Mapping[str, str]) -> PodToken | None:
        """Return a service-account token's unverified claims; None for other tokens, or if none is required."""
        if self._pods is None:
            return None
        is_needed = self._dataplanes if key_of(node).kind == "Dataplane" else self._zone_proxies
        return pod_token(token_in(headers)) if is_needed else None

    async def verify_pod(self, node: NodeInfo, headers: Mapping[str, str], *, reviews: bool = True) -> bool:
        """Return whether the token is that of the node's pod; false if it is of another type. Raises StreamRefused."""
        claimed = self._pod_token(node, headers)
        if claimed is None or self._pods is None:
            return False
        try:
            await self._pods.verify(token_in(headers), claimed, key_of(node), node.address, reviews=reviews)
        except InvalidToken as error:
            raise StreamRefused("UNAUTHENTICATED", f"authentication failed: {error}") from error
        return True

    async def admit_call(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        """Authenticate a single gRPC call of a running proxy. Raises StreamRefused.

        The token may have expired, as long as the proxy's open xDS stream uses it.
        """
        if self._pods is not None and (claimed := self._pod_token(node, headers)) is not None:
            is_open = self._pods.is_recorded(claimed, key_of(node), online=True)
            await self.admit(node, AdmittedHeaders(headers) if is_open else headers)
            return
        try:
            self._evaluate(node, headers, is_served=True)
        except StreamRefused:
            insight = self._live.view.get(*insight_key(key_of(node)))
            if insight is None or not insight.spec.is_online:
                raise
            claims = self._evaluate(node, AdmittedHeaders(headers), is_served=True).claims or {}
            credential = (insight.spec.metadata or {}).get(CREDENTIAL)
            if not isinstance(credential, dict) or credential.get("id") != (claims.get("jti") or None):
                raise

    def check(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        """Raise StreamRefused unless the token admits this proxy.

        For a proxy without a stored or sent Dataplane, only the mesh and name are checked.
        """
        self._evaluate(node, headers, is_served=isinstance(headers, AdmittedHeaders))

    def identify(self, node: NodeInfo, headers: Mapping[str, str]) -> NodeIdentity:
        """Return the proxy, with its credential and what it may register of its resource. Raises StreamRefused."""
        sends = bool(node.metadata.get("dataplane.resource"))
        proxy, claims, binding, stored, by_operator, left_out, pod = self._evaluate(
            node, headers, is_served=not sends
        )
        if claims is None:
            return proxy if pod is None else replace(proxy, credential=pod.credential)
        view, sent = self._live.view, proxy.document
        is_overruled = bool(
            by_operator and sent and stored and not is_stored(sent, stored, self._config, view)
        )
        document = None if by_operator or sent is None else to_register(_sent(proxy), left_out)
        # A proxy that sends nothing keeps the resource that it sent before.
        own = document or (to_document(stored) if stored is not None and not by_operator else None)
        credential = Credential(
            id=str(claims.get("jti", ""))[:64],
            expires=claims["exp"],
            binding=binding,
            registered_bytes=0 if own is None or claims.get("Name") else len(orjson.dumps(own)),
            ignored=tuple(f"{key}={value}"[:100] for key, value in sorted(left_out)[:IGNORED_MAX]),
            overruled=is_overruled,
            renewed_for=lifetime_s(claims) if self._renews(node, token_in(headers)) else 0,
            admits_zone="cp" in (claims.get("Scope") or ()),
            name=name_in(claims),
            issuers=tuple(issuers_in(claims)),
            key_id=key_id(token_in(headers))[:64],
            used_by="" if name_in(claims) else proxy.name,
            issued=claims["iat"] if isinstance(claims.get("iat"), int | float) else None,
        )
        if is_overruled:
            log.warning(
                "proxy %s: an operator wrote its %s, so the one that it sent is ignored", node.id, proxy.kind
            )
        if left_out:
            log.warning("proxy %s: ignored %r, which its token does not contain", node.id, credential.ignored)
        return replace(proxy, document=document, credential=credential)

    def _evaluate(self, node: NodeInfo, headers: Mapping[str, str], *, is_served: bool) -> _Verdict:
        """Check a proxy's token against its sent and stored resources, and return the result. Raises StreamRefused.

        Args:
            is_served: Whether the proxy gets the stored resource's configuration, and is not about to replace it.
        """
        proxy, view = proxy_of(node), self._live.view
        stored = view.get(*proxy.key)
        if stored is not None and is_old_envoy(view, proxy.key, proxy.run_id):
            # It has the token of its successor, which need not fit the Dataplane that it was started with.
            proxy = dataclasses.replace(proxy, document=None)
        is_own = (
            stored is not None and version_kept(view.get(*insight_key(proxy.key)), stored) == stored.version
        )
        verdict = _Verdict(proxy, stored=stored, by_operator=stored is not None and not is_own)
        if proxy.document is not None and (
            self._binding == "none" or (stored and FOR_PROXY in stored.labels)
        ):
            verdict = verdict._replace(by_operator=False)
        try:
            if (claimed := self._pod_token(node, headers)) is not None:
                verdict = self._check_pod(verdict, claimed, headers)
                self._check_instance(verdict)
                return verdict
            if proxy.kind == "Dataplane" and self._dataplanes:
                verdict = self._check_dataplane(verdict, headers, is_served=is_served)
            elif proxy.kind != "Dataplane" and self._zone_proxies:
                verdict = self._check_zone_proxy(verdict, headers)
            if verdict.claims is not None and self._pods is not None:
                _check_no_pod(verdict, verdict.claims)
            self._check_instance(verdict)
        except InvalidToken as error:
            raise StreamRefused("UNAUTHENTICATED", f"authentication failed: {error}") from error
        if proxy.document is not None:
            self._check_addresses(_sent(proxy), node.address)
        elif stored is not None and is_own and is_served:
            self._check_addresses(stored, node.address)
        return verdict

    def _check_instance(self, verdict: _Verdict) -> None:
        """Refuse a revoked instance, whichever token it has. Raises InvalidToken."""
        proxy = verdict.proxy
        revoked = revoked_instances(self._live.view, proxy.mesh)
        labels = verdict.stored.labels if verdict.stored is not None else {}
        if revoked and instance_of(proxy.mesh, self._zone, proxy.name, labels).id in revoked:
            raise InvalidToken(
                "this instance is revoked; use another name, or see `raftmesh readmit dataplane`"
            )

    def _check_pod(self, verdict: _Verdict, claimed: PodToken, headers: Mapping[str, str]) -> _Verdict:
        if not isinstance(headers, AdmittedHeaders) and not (self._pods and self._pods.is_accepted(claimed)):
            raise InvalidToken("the service-account token has not been verified")
        check_name(claimed, verdict.proxy.key)
        if not is_proxy_of(claimed, verdict.stored):
            raise not_found(verdict.proxy.key)
        if verdict.proxy.document is not None:
            raise StreamRefused(
                "INVALID_ARGUMENT",
                "dataplane.resource: is derived from the pod; start the proxy without --dataplane-file",
            )
        return verdict._replace(pod=claimed)

    def _check_addresses(self, sent: Resource, source: str) -> None:
        """Raise StreamRefused if a proxy has a local address that `dpServer.localAddresses` forbids.

        Args:
            source: The IP address from which the proxy connects; "" on a Unix socket.
        """
        is_here = not source or is_loopback(source)
        if self._local_addresses == "always" or (is_here and self._local_addresses == "fromLoopback"):
            return
        for field, address in local_addresses(self._live.view, sent):
            raise StreamRefused(
                "INVALID_ARGUMENT",
                f"{field}: {address[:253]!r} is a local address, which would direct other proxies to their own host; "
                f"use an address of the proxy's host, which connects from {source} (see dpServer.localAddresses)",
            )

    def token_id(self, headers: Mapping[str, str]) -> str | None:
        """The id of the valid token in a request, for any proxy. Without one: None, or "" if some proxies need none."""
        token, needs_none = token_in(headers), not (self._dataplanes and self._zone_proxies)
        if self._pods is not None and (claimed := pod_token(token)) is not None:
            with contextlib.suppress(InvalidToken):
                is_known = isinstance(headers, AdmittedHeaders) or self._pods.is_accepted(claimed)
                if is_known or self._pods.is_signed(token, claimed):
                    return f"/pod/{claimed.uid}"
            return "" if needs_none else None
        claims = unverified_claims(token) if 0 < len(token) <= TOKEN_CHARS_MAX else {}
        if needs_none or not isinstance(headers, AdmittedHeaders):  # otherwise its admission has verified it
            mesh = claims.get("Mesh")
            tokens, keys = (self._of_dataplanes, of_dataplanes(str(mesh))) if mesh else (self._of_zones, ZONE)
            try:
                self._verified(tokens, keys, headers)
            except InvalidToken:
                return "" if needs_none else None
        return f"{claims.get('Mesh', '')}/{claims.get('jti') or sorted(claims.items())}"

    def _check_dataplane(self, verdict: _Verdict, headers: Mapping[str, str], *, is_served: bool) -> _Verdict:
        proxy, stored, view = verdict.proxy, verdict.stored, self._live.view
        claims = self._verified(self._of_dataplanes, of_dataplanes(proxy.mesh), headers)
        check_names(claims, proxy.mesh, proxy.name)
        check_zone(claims, self._zone)
        binding, left_out = binding_of(claims, self._binding), set[Pair]()
        may_register = not is_served and not verdict.by_operator
        # A host's new token may be for other services or labels than those that it registered with the former one.
        is_successor = may_register and _replaces(claims, view.get(*insight_key(proxy.key)))
        if stored is not None and not is_successor:
            written_by = WrittenBy.OPERATOR if verdict.by_operator else WrittenBy.PROXY
            check_stored(claims, binding, stored, view, written_by)
        if proxy.document is not None and not verdict.by_operator:
            sent = in_named_zone(view, _sent(proxy))
            check_origin(sent)
            left_out = check_own(claims, binding, sent, view)
            if stored is None:
                check_new(claims, binding, sent, left_out, view)
        # Another token may have registered the stored one.
        if stored and is_served and not verdict.by_operator and check_own(claims, binding, stored, view):
            raise InvalidToken(
                "the stored Dataplane was registered with labels or tags that this token lacks"
            )
        return verdict._replace(claims=claims, binding=binding, left_out=left_out)

    def _check_zone_proxy(self, verdict: _Verdict, headers: Mapping[str, str]) -> _Verdict:
        claims = self._verified(self._of_zones, ZONE, headers)
        check_scope(claims, verdict.proxy.kind, self._zone)
        if verdict.stored is not None:
            check_zone_proxy(self._zone, verdict.stored)
        if verdict.proxy.document is not None:
            sent = in_named_zone(self._live.view, _sent(verdict.proxy))
            check_origin(sent)
            check_zone_proxy(self._zone, sent)
        return verdict._replace(claims=claims)

    def _verified(self, tokens: Verifier, keys: Keys, headers: Mapping[str, str]) -> dict[str, Any]:
        is_open = isinstance(headers, AdmittedHeaders)
        token = _given(token_in(headers))
        now_s = self._clock() if self._clock else time_for(token, self._live.clock.bounds())
        claims = tokens.verify(self._live.view, keys, token, now_s, is_open=is_open)
        return with_given_zone(claims, claims.get("iat"), self._live.view)


class BootstrapAdmission(NamedTuple):
    """Admits the requests for bootstraps, which have no secrets. So a pod's token is only reviewed for its stream."""

    tokens: TokenAdmission

    async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        is_of_pod = await self.tokens.verify_pod(node, headers, reviews=False)
        self.tokens.check(node, AdmittedHeaders(headers) if is_of_pod else headers)


def _replaces(claims: Claims, insight: Resource | None) -> bool:
    """Return whether a token was issued in exchange for the one with which a proxy is registered."""
    return REPLACES in claims and claims[REPLACES] == credential_in(insight).id


def _check_no_pod(verdict: _Verdict, claims: Claims) -> None:
    """Raise InvalidToken if a proxy without a service-account token would get a pod's name, labels or tags."""
    proxy, stored = verdict.proxy, verdict.stored
    if stored is not None and is_pod(stored):
        raise InvalidToken(f"{proxy.name!r} is a pod, which only its own service-account token admits")
    for resource in (stored, None if proxy.document is None else _sent(proxy)):
        for claim in claims_of_pods(resource) if resource is not None else ():
            raise InvalidToken(
                f"only pods may have the label or tag {claim:.300}; remove it from the {proxy.kind}"
            )
    if stored is None and proxy.kind == "Dataplane" and "." in proxy.name and not claims.get("Name"):
        raise InvalidToken(
            f"the name {proxy.name!r} could be that of a pod; choose one without a dot, or generate a token for it"
        )


def _sent(proxy: NodeIdentity) -> Resource:
    try:
        return decode(proxy.document or {}, kind=proxy.kind, mesh=proxy.mesh or None, name=proxy.name)
    except (BadRequest, Invalid) as error:
        raise StreamRefused("INVALID_ARGUMENT", f"dataplane.resource: {error}") from error


def _given(token: str) -> str:
    if not token:
        raise InvalidToken("the request has no token; start the proxy with --dataplane-token-file")
    return token
