"""Keeps the CA of the control plane in a ConfigMap of each namespace, which running sidecars follow.

Fetching the CA from the control plane would need no rights in namespaces, but could not recover from a CA that was
replaced at once, as after a reinstallation. A pod also has the CA of its creation, so it never waits for the
ConfigMap.
"""

from collections.abc import Iterable
from typing import Final

from cp.pki.certificates.server_tls import server_files, trust_anchors
from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result
from cp.runtime.settings.schema import Config
from kube.api.client import ApiFailure
from kube.api.cluster import Cluster
from kube.api.objects import CONFIG_MAP, NAMESPACES, ApiObject, Watch
from kube.injection.containers import CA_CONFIG_MAP, CA_KEY
from kube.injection.keys import INJECTION
from mesh.view import View
from raftmesh_api.transport.user_files import read_pem

CHECK_S: Final = 5.0


class ConfigMap(ApiObject, frozen=True):
    data: dict[str, str] = {}


COPIES: Watch[ConfigMap] = Watch(CONFIG_MAP, ConfigMap, fields=f"metadata.name={CA_CONFIG_MAP}")


def control_plane_ca(config: Config) -> str:
    """Return the certificates (PEM) with which sidecars verify the control plane now. Raises OSError."""
    if path := config.runtime.kubernetes.injector.ca_cert_file:
        return read_pem(path, path, OSError)
    certificate, _ = server_files(config, config.dp_server.tls_cert_file, config.dp_server.tls_key_file)
    return trust_anchors(config, certificate).decode(errors="replace")


class Publisher:
    """Publishes the control plane's CA to namespaces. Its keys are namespace names, and None to reload the CA files."""

    def __init__(self, context: Context) -> None:
        self._context, self._cluster, self._ca = context, context.services.get(Cluster), ""
        self._namespaces = self._cluster.watch(NAMESPACES, context.on_stop)
        self._copies = self._cluster.watch(COPIES, context.on_stop)
        context.on_stop(self._namespaces.subscribe(lambda ref, old, new: context.enqueue(ref.name)))
        context.on_stop(self._copies.subscribe(lambda ref, old, new: context.enqueue(ref.namespace)))
        context.on_stop(self._copies.subscribe_to_state(context.resync))

    def keys(self, view: View) -> Iterable[str | None]:
        return [None, *(ref.name for ref in self._namespaces.refs())]

    async def reconcile(self, key: str | None, view: View, now: float) -> Result:
        """Write a namespace's CA ConfigMap, or reload the CA. Raises ApiFailure and OSError, which cause a retry."""
        if key is None:
            ca = control_plane_ca(self._context.config)
            if ca != self._ca and "-----END CERTIFICATE-----" in ca:
                self._ca = ca
                self._context.resync()
            return now + CHECK_S
        namespace, copy = self._namespaces.get("", key), self._copies.get(key, CA_CONFIG_MAP)
        if not self._ca or namespace is None or namespace.metadata.deletion_timestamp:
            return None
        data = {CA_KEY: self._ca}
        if copy is not None:  # also where the label is gone, since pods may still run
            if copy.data.get(CA_KEY) != self._ca:
                await self._cluster.api.patch(CONFIG_MAP, key, CA_CONFIG_MAP, {"data": data})
        elif self._may_have_sidecars(namespace) and self._copies.is_listed(key):
            labels = {"app.kubernetes.io/managed-by": "raftmesh"}
            metadata = {"name": CA_CONFIG_MAP, "namespace": key, "labels": labels}
            try:
                await self._cluster.api.create(CONFIG_MAP, {"metadata": metadata, "data": data})
            except ApiFailure as failure:
                if failure.code != 409:  # the watch will show it
                    raise
        return None

    def _may_have_sidecars(self, namespace: ApiObject) -> bool:
        name = namespace.metadata.name
        is_labeled = INJECTION in namespace.metadata.labels and name != "kube-system"
        is_served = self._copies.scope_of(name) is not None
        return is_served and (is_labeled or name == self._context.config.system_namespace)


CONTROLLER: Controller[str | None] = Controller(
    name="sidecar-trust", mode="zone", state=Publisher, resync=Publisher.keys, reconcile=Publisher.reconcile
)
