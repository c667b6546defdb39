"""The service-account tokens with which the proxies of pods prove who they are (ADR 113).

The kubelet binds each token to its pod, so a token admits only the proxy that has the name and the UID of that pod.
Whether a token is genuine is decided by the first of these that applies:

1. This worker has accepted it before, or the log shows that another one has.
2. Its signature is wrong for the key that it names: it is refused, and the API server is not asked.
3. The API server responds to a TokenReview.
4. The API server does not respond: the signature counts, by the cluster's public keys in the log.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import lru_cache
from typing import Any, NamedTuple

import jwt

from cp.auth.tokens import SKEW_S, InvalidToken, unverified_claims
from cp.runtime.view.live import LiveView
from mesh.kinds.proxies.pods import POD_UID, SERVICE_ACCOUNT
from mesh.proxies.credential import Credential, credential_in
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.records import KUBERNETES_COPIED, SERVICE_ACCOUNT_KEYS
from mesh.resource import Resource, ResourceKey
from mesh.tasks.token_bucket import TokenBucket
from raftmesh.api.transport.limits import TOKEN_CHARS_MAX
from xds.config_source import StreamRefused

log = logging.getLogger(__name__)

AUDIENCE = "raftmesh"
"""Of the tokens that the injector mounts. Those of Kuma's sidecars have the audience of the API server."""
# A sidecar may start before the kubelet has reported its pod's address. kuma-dp waits 10 s for its bootstrap.
PROXY_WAIT_S = 8.0
REVIEW_S = 2.0
# After a review has failed, signed tokens do not wait for another one for this long; and a refusal counts this long.
PAUSE_S = 5.0
# Of tokens whose signature cannot be checked here, per worker: anybody can send those.
UNSIGNED_REVIEWS_PER_S = 20
REMEMBERED_MAX = 20_000
_CACHED_CHARS_MAX = 2_048
_ALGORITHMS = ("RS256", "ES256", "ES384", "ES512")
_EXTRA = "authentication.kubernetes.io/"

Review = Callable[[str, tuple[str, ...]], Awaitable[Mapping[str, Any]]]
"""(token, audiences) -> the `status` of a TokenReview. Raises ConnectionError if the API server gives none."""


class PodToken(NamedTuple):
    """What a token claims. id: a hash of it. expires_s: Unix seconds."""

    id: str
    namespace: str
    pod: str
    uid: str
    service_account: str
    audiences: tuple[str, ...]
    expires_s: float

    @property
    def credential(self) -> Credential:
        """Its record in the insight. It has no expiry, since the kubelet replaces the token in time."""
        return Credential(id=self.id, binding="dataplane")


@lru_cache(maxsize=4096)
def _parsed(token: str) -> PodToken | None:
    claims = unverified_claims(token)
    if "kubernetes.io" not in claims and not str(claims.get("sub")).startswith("system:serviceaccount:"):
        return None
    digest = hashlib.sha256(token.encode()).hexdigest()[:32]
    try:
        bound, audiences = claims["kubernetes.io"], claims["aud"]
        names = bound["namespace"], bound["pod"]["name"], bound["pod"]["uid"], bound["serviceaccount"]["name"]
        namespace, pod, uid, account = (str(each)[:253] for each in names)
        audiences = (audiences,) if isinstance(audiences, str) else tuple(map(str, audiences))
        return PodToken(digest, namespace, pod, uid, account, audiences, float(claims["exp"]))
    except (KeyError, TypeError, ValueError, OverflowError):
        return PodToken(digest, "", "", "", "", (), 0.0)


def pod_token(token: str) -> PodToken | None:
    """Return what a service-account token claims, whoever signed it; None for any other token."""
    if len(token) > _CACHED_CHARS_MAX:
        return _parsed.__wrapped__(token) if len(token) <= TOKEN_CHARS_MAX else None
    return _parsed(token)


def check_name(claimed: PodToken, key: ResourceKey) -> None:
    """Check that a token names the pod of a proxy. Raises InvalidToken."""
    if not claimed.uid:
        raise InvalidToken(
            "the service-account token is not bound to a pod; use a projected token of the pod"
        )
    if key.name != f"{claimed.pod}.{claimed.namespace}":
        raise InvalidToken(
            f"the token is that of the pod {claimed.pod}.{claimed.namespace}, not of {key.name:.300}"
        )


def is_proxy_of(claimed: PodToken, stored: Resource | None) -> bool:
    """Return whether a stored proxy is that of a token's pod. A StatefulSet gives its name to one pod after another."""
    labels = stored.labels if stored is not None else {}
    return (labels.get(POD_UID), labels.get(SERVICE_ACCOUNT)) == (claimed.uid, claimed.service_account)


def not_found(key: ResourceKey) -> StreamRefused:
    """Return the refusal of a pod without a stored proxy, after which its sidecar tries again."""
    where = f" in mesh {key.mesh!r}" if key.mesh else ""
    return StreamRefused(
        "NOT_FOUND",
        f"{key.kind} {key.name!r}: the token's pod has none{where}; the pod is gone, or not known yet, or its Events "
        "say why",
    )


class PodTokens:
    """Verifies the tokens of pods for one worker."""

    def __init__(self, live: LiveView, review: Review) -> None:
        self._live = live
        self._review = review
        self._accepted: dict[str, None] = {}  # ids, the oldest first
        self._refused: dict[str, tuple[float, str]] = {}  # id -> when, why
        self._reviewing: dict[str, asyncio.Task[bool]] = {}
        self._waiting: dict[ResourceKey, set[asyncio.Event]] = {}
        self._unsigned_reviews = TokenBucket(UNSIGNED_REVIEWS_PER_S, UNSIGNED_REVIEWS_PER_S)
        self._paused_until = 0.0
        live.subscribe(lambda view, changes, commit: self._wake(changes.keys))

    def is_accepted(self, claimed: PodToken) -> bool:
        """Return whether this worker knows that a token is genuine."""
        return claimed.id in self._accepted

    def is_recorded(self, claimed: PodToken, key: ResourceKey, *, online: bool = False) -> bool:
        """Return whether the newest stream of a proxy was opened with a token. online: and is still open."""
        insight = self._live.view.get(INSIGHT_OF_KIND[key.kind], key.mesh, key.name)
        is_same = insight is not None and credential_in(insight).id == claimed.id
        return insight is not None and is_same and (not online or insight.spec.is_online)

    def is_signed(self, token: str, claimed: PodToken) -> bool:
        """Return whether a key of the cluster signed a token for us; false if the log does not tell.

        Raises InvalidToken if the key that the token names did not sign it.
        """
        cluster = SERVICE_ACCOUNT_KEYS.get(self._live.view)
        if cluster is None:
            return False
        try:
            known = cluster.keys.get(str(jwt.get_unverified_header(token).get("kid")))
            if known is None or (key := _public_key(known)) is None:
                return False
            jwt.PyJWS().decode(token, key, algorithms=[key.algorithm_name])
        except (jwt.PyJWTError, ValueError) as error:
            raise InvalidToken(f"the service-account token is not valid: {error}") from None
        return not {AUDIENCE, *cluster.audiences}.isdisjoint(claimed.audiences)

    async def verify(
        self, token: str, claimed: PodToken, key: ResourceKey, address: str, *, reviews: bool = True
    ) -> None:
        """Return when a token is known to admit a proxy, which may be after the proxy has arrived in the view.

        address: from which the proxy connects. reviews: if false, a signature suffices, and is not remembered.
        Raises InvalidToken, and StreamRefused if the proxy should try again.
        """
        check_name(claimed, key)
        is_known = self.is_accepted(claimed) or self.is_recorded(claimed, key)
        is_signed = is_known or self.is_signed(token, claimed)
        if not is_signed and not await self._is_confirmed(token, claimed, is_signed=False):
            raise StreamRefused("UNAVAILABLE", "the API server of Kubernetes did not review the token; retry")
        stored = await self._proxy(claimed, key)
        # The kubelet cannot replace a token while the API server is away. Nobody else has the address of the pod.
        has_expired = self._live.clock.bounds()[0] > claimed.expires_s + SKEW_S
        if has_expired and address != stored.spec.networking.address:
            raise InvalidToken("the service-account token has expired; read its file again for each stream")
        if not is_known and is_signed and not has_expired:
            if not reviews:
                return
            await self._is_confirmed(token, claimed, is_signed=True)
        elif claimed.id in self._refused:
            raise InvalidToken(self._refused[claimed.id][1])
        _remember(self._accepted, claimed.id, None)

    async def _proxy(self, claimed: PodToken, key: ResourceKey) -> Resource:
        """Wait for the proxy of a token's pod. Raises StreamRefused."""
        stored = self._complete(key)
        if not is_proxy_of(claimed, stored):
            changed = asyncio.Event()
            self._waiting.setdefault(key, set()).add(changed)
            try:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(PROXY_WAIT_S):
                        while not is_proxy_of(claimed, stored := self._complete(key)):
                            changed.clear()
                            await changed.wait()
            finally:
                self._waiting[key].remove(changed)
                if not self._waiting[key]:
                    del self._waiting[key]
        if stored is None or not is_proxy_of(claimed, stored):
            raise not_found(key)
        return stored

    def _complete(self, key: ResourceKey) -> Resource | None:
        """A stored proxy; None while a new log lacks other pods, whose endpoints a running proxy would lose."""
        view = self._live.view
        return None if KUBERNETES_COPIED.get(view) == "users" else view.get(*key)

    def _wake(self, keys: Collection[ResourceKey]) -> None:
        for key in self._waiting if not self._waiting or KUBERNETES_COPIED.key() in keys else keys:
            for changed in self._waiting.get(key, ()):
                changed.set()

    async def _is_confirmed(self, token: str, claimed: PodToken, *, is_signed: bool) -> bool:
        """Whether the API server accepts a token; false if it was not asked, or is away. Raises InvalidToken."""
        now = asyncio.get_running_loop().time()
        refused_at, _ = self._refused.get(claimed.id, (None, ""))
        is_due = refused_at is None or now >= refused_at + PAUSE_S
        is_wanted = is_due and claimed.id not in self._reviewing
        if is_wanted and (now >= self._paused_until if is_signed else self._unsigned_reviews.take(now)):
            self._reviewing[claimed.id] = asyncio.create_task(self._ask(token, claimed))
        reviewing = self._reviewing.get(claimed.id)  # all streams of a proxy share one review
        is_confirmed = reviewing is not None and await asyncio.shield(reviewing)
        if claimed.id in self._refused:
            raise InvalidToken(self._refused[claimed.id][1])
        return is_confirmed

    async def _ask(self, token: str, claimed: PodToken) -> bool:
        clock = asyncio.get_running_loop().time
        audiences = (AUDIENCE,) if AUDIENCE in claimed.audiences else ()
        try:
            async with asyncio.timeout(REVIEW_S):
                status = await self._review(token, audiences)
        except (ConnectionError, TimeoutError) as error:
            if clock() >= self._paused_until:
                log.warning(
                    "a pod's token was not reviewed, so its signature decides: %s", str(error) or "timed out"
                )
            self._paused_until = clock() + PAUSE_S
            return False
        finally:
            del self._reviewing[claimed.id]
        self._refused.pop(claimed.id, None)
        if reason := refusal_in(status, claimed, audiences):
            _remember(self._refused, claimed.id, (clock(), reason))
        return not reason


def refusal_in(status: Mapping[str, Any], claimed: PodToken, audiences: tuple[str, ...]) -> str:
    """Return why the status of a TokenReview does not confirm what a token claims; "" if it does."""
    if not status.get("authenticated"):
        return (
            f"the API server of Kubernetes refuses the token: {status.get('error') or 'it is unknown':.300}"
        )
    user = status.get("user") or {}
    extra = user.get("extra") or {}
    found = user.get("username"), extra.get(_EXTRA + "pod-name"), extra.get(_EXTRA + "pod-uid")
    account = f"system:serviceaccount:{claimed.namespace}:{claimed.service_account}"
    if found != (account, [claimed.pod], [claimed.uid]) or not set(audiences) <= set(
        status.get("audiences") or ()
    ):
        return "the API server of Kubernetes does not know the token as that of this pod"
    return ""


@lru_cache(maxsize=64)
def _public_key(jwk: str) -> jwt.PyJWK | None:
    with contextlib.suppress(jwt.PyJWTError, ValueError):
        key = jwt.PyJWK.from_json(jwk)
        return key if key.algorithm_name in _ALGORITHMS else None
    return None


def _remember(entries: dict[str, Any], key: str, value: object) -> None:
    entries[key] = value
    if len(entries) > REMEMBERED_MAX:
        del entries[next(iter(entries))]
