"""What cp/auth/pod_tokens.py needs from the API server: TokenReviews, and the public keys of service accounts."""

import contextlib
import json
import logging
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from cp.auth.pod_tokens import PodTokens, pod_token
from cp.process.worker import Worker
from cp.runtime.reconciliation.controller import Context, Controller, single_key
from cp.runtime.reconciliation.reconciler import Result, Writes
from kube.api.client import Api, ApiFailure
from kube.api.cluster import Cluster
from kube.api.objects import ApiKind
from mesh.records import SERVICE_ACCOUNT_KEYS
from mesh.records.values import ServiceAccountKeys
from mesh.view import View

log = logging.getLogger(__name__)

TOKEN_REVIEW = ApiKind("authentication.k8s.io", "v1", "TokenReview", "tokenreviews", namespaced=False)
OWN_TOKEN = Path("/var/run/secrets/kubernetes.io/serviceaccount/token")
# Seconds until the keys are read again. Meanwhile, the tokens of a new key are admitted by their reviews alone.
REFRESH_S = 600.0
RETRY_S = 15.0
KEYS_MAX = 64


def offer_reviews(worker: Worker) -> None:
    """Register the TokenReview authenticator with which the data-plane port admits pods."""
    api = worker.services.get(Cluster).api
    worker.services.add(PodTokens(worker.live, partial(review, api)))


async def review(api: Api, token: str, audiences: tuple[str, ...]) -> Mapping[str, Any]:
    """Submit a service account token in a TokenReview, and return the response's `status`. Raises ConnectionError."""
    try:
        reviewed = await api.create(TOKEN_REVIEW, {"spec": {"token": token, "audiences": list(audiences)}})
    except ApiFailure as failure:
        raise ConnectionError(f"TokenReview: {failure}") from failure
    return reviewed.get("status") or {}


async def read_keys(api: Api) -> ServiceAccountKeys:
    """Fetch the public keys (JWKS) for service account tokens, and the API server's audiences. Raises ApiFailure."""
    keys = (await api.request("GET", "/openid/v1/jwks")).get("keys") or ()
    audiences = {(await api.request("GET", "/.well-known/openid-configuration")).get("issuer", "")}
    with contextlib.suppress(OSError):
        if (own := pod_token(OWN_TOKEN.read_text().strip())) is not None:
            audiences.update(own.audiences)
    by_id = {str(key.get("kid")): json.dumps(key, sort_keys=True) for key in keys[:KEYS_MAX]}
    return ServiceAccountKeys(by_id, tuple(sorted(audiences - {""})))


class KeyReader:
    """Periodically copies the public keys for service account tokens from the API server into the Raft store."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._keys: ServiceAccountKeys | None = None
        self._due = 0.0
        self._has_warned = False

    async def reconcile(self, key: None, view: View, now: float) -> Result:
        """Fetch the service account keys when due, and return the write that stores them if they have changed."""
        if now >= self._due:
            try:
                self._keys = await read_keys(self._context.services.get(Cluster).api)
                self._due, self._has_warned = now + REFRESH_S, False
            except ApiFailure as failure:
                if not self._has_warned:
                    log.warning(
                        "cannot read the keys that verify pod tokens during API server outages: %s", failure
                    )
                self._due, self._has_warned = now + RETRY_S, True
        view = self._context.live.view
        if self._keys is None or SERVICE_ACCOUNT_KEYS.get(view) == self._keys:
            return self._due
        record = SERVICE_ACCOUNT_KEYS.resource(self._keys)
        return Writes.of(view, {record.key: record}, "keys of service accounts")


CONTROLLER: Controller[None] = Controller(
    name="service-account-keys",
    mode="zone",
    state=KeyReader,
    resync=single_key,
    reconcile=KeyReader.reconcile,
)
