"""Records the proxies and enrollments that a worker refuses, so that `doctor` knows of them at any replica.

Only a token with a valid signature leaves a record, so an unauthenticated client leaves none. All renewals and holders
of a token share one record, which is rewritten at most every REFRESH_S while the refusal lasts.

The records are in the log, because each reader would otherwise have to ask all replicas. So nothing is recorded without
a quorum.
"""

import contextlib
import hashlib
import logging
import re
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from cp.auth.pod_tokens import PodToken, PodTokens, is_proxy_of, pod_token
from cp.auth.token_claims import InvalidToken
from cp.auth.token_keys import stream_verifier
from cp.auth.tokens import ZONE, of_dataplanes, token_in, unverified_claims
from cp.enrollment.problems import is_current
from cp.proxies.lifecycle.node_identity import key_of
from cp.runtime.reconciliation.controller import Context, Controller, Placement
from cp.runtime.reconciliation.reconciler import Result, Writes
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.records import REFUSAL
from mesh.records.refusals import Refusal
from mesh.resource import ResourceKey
from mesh.tasks.token_bucket import TokenBucket
from mesh.view import View
from raftmesh_api.transport.limits import TOKEN_CHARS_MAX
from xds.config_source import Authenticator, NodeInfo, StreamRefused

log = logging.getLogger(__name__)

REFRESH_S = 120.0
# A refusal that is over, or has another reason now, is replaced sooner.
REPLACE_S = 10.0
RECORDS_PER_MESH_MAX = 1000
WRITES_PER_S = 10
REASON_CHARS_MAX = 400
# Other refusals end by themselves, or are reported as a duplicate.
_LASTING = ("UNAUTHENTICATED", "PERMISSION_DENIED", "INVALID_ARGUMENT", "NOT_FOUND")


class Refusals:
    """Collects the proxy rejections at one worker, to be stored for diagnostics.

    Attributes:
        pending: Those that are not in the log yet, by the suffix of their record.
        on_noted: Is called with the suffix of each new one.
    """

    def __init__(self, live: LiveView, config: Config, pods: PodTokens | None = None) -> None:
        self.pending: dict[str, Refusal] = {}
        self.on_noted: Callable[[str], object] = lambda suffix: None
        self._live = live
        self._pods = pods
        authn = config.dp_server.authn
        self._of_dataplanes = stream_verifier(authn.dp_proxy.dp_token, "dpServer.authn.dpProxy.dpToken")
        self._of_zones = stream_verifier(authn.zone_proxy.zone_token, "dpServer.authn.zoneProxy.zoneToken")
        # By mesh or namespace, so that the tokens of one cannot hide the refusals of another.
        self._budgets: dict[str, TokenBucket] = {}

    @contextlib.contextmanager
    def recording(self, node: NodeInfo, headers: Mapping[str, str]) -> Iterator[None]:
        """Note the refusal of a proxy that the block raises."""
        try:
            yield
        except StreamRefused as refused:
            if refused.code in _LASTING:
                with contextlib.suppress(StreamRefused):  # its node ID is invalid
                    self.note(token_in(headers), key_of(node), node.address, refused.detail)
            raise

    def note(self, token: str, proxy: ResourceKey, address: str, reason: str) -> None:
        """Queue a proxy's rejection to be stored, unless the token is forged or a limit is reached.

        Args:
            proxy: The identity that the client claims.
        """
        reason = _printable(reason.removeprefix("authentication failed: "))
        if (pod := pod_token(token)) is not None:
            refusal = self._pod_refusal(token, pod, address, reason)
        else:
            refusal = self._token_refusal(token, proxy, address, reason)
        if refusal is None:
            return
        suffix = _owner_prefix(refusal) + _digest(refusal.token_id)
        if suffix in self.pending or len(self.pending) >= RECORDS_PER_MESH_MAX:
            return
        budget = self._budgets.setdefault(
            _owner_prefix(refusal), TokenBucket(WRITES_PER_S, 10 * WRITES_PER_S)
        )
        if _needs_recording(refusal, suffix, self._live.view) and budget.take(time.monotonic()):
            log.warning(
                "refused %r at %s: %s", refusal.proxy.name or "a new machine", address, refusal.reason
            )
            self.pending[suffix] = refusal
            self.on_noted(suffix)

    def _token_refusal(self, token: str, proxy: ResourceKey, address: str, reason: str) -> Refusal | None:
        claims = self._signed_claims(token)
        if not claims.get("jti"):
            return None
        now_s = self._live.clock.now()
        return Refusal(
            # The token decides in which mesh the problem appears.
            proxy=ResourceKey(proxy.kind, str(claims.get("Mesh") or ""), _printable(proxy.name)[:253]),
            token_id=str(claims["jti"])[:64],
            token_name=str(claims.get("Name") or claims.get("Zone") or "")[:253],
            issued_s=claims["iat"] if isinstance(claims.get("iat"), int | float) else None,
            is_join="Join" in claims,
            has_expired=isinstance(claims.get("exp"), int | float) and claims["exp"] < now_s,
            address=address,
            reason=reason,
            at_s=now_s,
        )

    def _pod_refusal(self, token: str, pod: PodToken, address: str, reason: str) -> Refusal | None:
        # A pod without a stored proxy is gone or not known yet, or the Kubernetes source reports why it has none.
        proxy = _proxy_of(pod, self._live.view) if self._is_genuine(token, pod) else None
        if proxy is None:
            return None
        return Refusal(
            proxy=proxy,
            token_id=pod.uid,
            token_name=proxy.name,
            issued_s=None,
            is_join=False,
            has_expired=False,  # so that it is not offered for readmission
            address=address,
            reason=reason,
            at_s=self._live.clock.now(),
            is_pod=True,
        )

    def _is_genuine(self, token: str, pod: PodToken) -> bool:
        if self._pods is None:
            return False
        try:
            return self._pods.is_accepted(pod) or self._pods.is_signed(token, pod)
        except InvalidToken:
            return False

    def _signed_claims(self, token: str) -> Mapping[str, Any]:
        if not 0 < len(token) <= TOKEN_CHARS_MAX:
            return {}
        mesh = unverified_claims(token).get("Mesh")
        if mesh:
            return self._of_dataplanes.signed_claims(self._live.view, of_dataplanes(str(mesh)), token)
        return self._of_zones.signed_claims(self._live.view, ZONE, token)

    def reconcile(self, suffix: str, view: View, now: float) -> Result:
        """Return the write of a pending refusal."""
        refusal = self.pending.get(suffix)
        if (
            refusal is None
            or not _needs_recording(refusal, suffix, view)
            or not _has_room(refusal, suffix, view)
        ):
            self.pending.pop(suffix, None)
            return None
        record = REFUSAL.resource(refusal, suffix)
        return Writes.of(view, {record.key: record}, "proxies were refused")


class RecordingAuthenticator(NamedTuple):
    """An authenticator whose refusals are recorded."""

    authenticator: Authenticator
    refusals: Refusals

    async def admit(self, node: NodeInfo, headers: Mapping[str, str]) -> None:
        with self.refusals.recording(node, headers):
            await self.authenticator.admit(node, headers)


def _proxy_of(pod: PodToken, view: View) -> ResourceKey | None:
    """Return the stored proxy of a token's pod. The client may be refused for claiming another name or mesh."""
    meshes = ("", *(mesh.name for mesh in view.list("Mesh")))
    keys = (
        ResourceKey(kind, mesh, f"{pod.pod}.{pod.namespace}") for kind in INSIGHT_OF_KIND for mesh in meshes
    )
    return next((key for key in keys if is_proxy_of(pod, view.get(*key))), None)


def _needs_recording(refusal: Refusal, suffix: str, view: View) -> bool:
    known = REFUSAL.get(view, suffix)
    if known is None:
        return True
    is_same = known.reason == refusal.reason and is_current(known, view, refusal.at_s)
    return abs(refusal.at_s - known.at_s) >= (REFRESH_S if is_same else REPLACE_S)


def _has_room(refusal: Refusal, suffix: str, view: View) -> bool:
    if REFUSAL.stored(view, suffix) is not None:
        return True
    prefix = _owner_prefix(refusal)
    return sum(other.startswith(prefix) for other in REFUSAL.suffixes(view)) < RECORDS_PER_MESH_MAX


def _owner_prefix(refusal: Refusal) -> str:
    """Return the prefix of the records that share a limit: those of a mesh's machines, or of a namespace."""
    namespace = refusal.proxy.name.rpartition(".")[2]
    owner = f"namespace/{namespace}" if refusal.is_pod else refusal.proxy.mesh
    return f"{_digest(owner)}."


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:24]


def _printable(text: str) -> str:
    return re.sub("[^ -~]", "?", text[:REASON_CHARS_MAX])


def _state(context: Context) -> Refusals:
    refusals = context.services.get(Refusals)
    refusals.on_noted = context.enqueue
    return refusals


CONTROLLER = Controller(
    name="refused-proxies",
    mode="zone",
    runs_on=Placement.EVERY_WORKER,
    state=_state,
    resync=lambda refusals, view: list(refusals.pending),
    reconcile=Refusals.reconcile,
)
