"""The dependencies of the API's handlers, passed explicitly."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar, cast

from cp.api.encoding.documents import Documents
from cp.api.encoding.sse_messages import Messages
from cp.api.requests.quota import Quota
from cp.auth.access import Access
from cp.auth.login.local_admin import LocalAdmin
from cp.auth.token_keys import Verifier
from cp.auth.token_watch import TokenWatch
from cp.limits import WATCHES_MAX
from cp.pki.certificates.source_files import SourceFiles
from cp.pki.encryption.store import EncryptedStore
from cp.pki.external.clients import ExternalCas
from cp.proxies.lifecycle.connections import Connections
from cp.runtime.metrics import Metrics
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.runtime.view.self_check import ViewCheck
from cp.write.writer import ResourceWriter
from cp.zones.queries.sending import ZoneQueries
from observe.tap.taps import Taps
from observe.traffic.service import Traffic
from raftstore.net.certificates import CA_CERT, cluster_id
from raftstore.port import Status, Workers

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Context:
    """One worker: its settings, the store, the view derived from the log, and the writer."""

    config: Config
    store: EncryptedStore
    live: LiveView
    resources: ResourceWriter
    metrics: Metrics
    user_tokens: Verifier
    access: Access
    view_check: ViewCheck
    traffic: Traffic
    taps: Taps
    zones: ZoneQueries
    external: ExternalCas
    tokens: TokenWatch
    source_files: SourceFiles
    documents: Documents = field(default_factory=Documents)
    messages: Messages = field(default_factory=Messages)
    watches: Quota = field(default_factory=lambda: Quota(WATCHES_MAX, "watches"))
    connections: Connections = field(default_factory=Connections)
    local_admin: LocalAdmin = field(default_factory=LocalAdmin)
    hostname: str = field(default_factory=socket.gethostname)
    instance_id: str = ""
    workers: Workers | None = None  # of all replicas; None if this is the only one
    _states: dict[object, Any] = field(default_factory=dict, init=False)

    def state(self, create: Callable[..., T], *arguments: object) -> T:
        """Return what handlers keep between requests, such as a lock, a cache or a client.

        Each worker calls `create` with the arguments once, at the first use.
        """
        if create not in self._states:
            self._states[create] = create(*arguments)
        return cast(T, self._states[create])

    def cluster_id(self, status: Status) -> str:
        """Return the ID by which clients tell clusters apart."""
        raft = self.config.raft
        # The log of a cluster that grew from one replica has that replica's ID, which is `cp-1` nearly everywhere.
        if raft.cluster_id and raft.tls_dir:
            return self.state(cluster_id, Path(raft.tls_dir) / CA_CERT)
        return status.cluster_id

    @property
    def instance(self) -> str:
        """The unique name of this process among all replicas and workers."""
        return self.instance_id or f"{self.hostname}-{self.config.raft.node_id}-{os.getpid()}"

    @property
    def zone(self) -> str:
        """The present name of this zone."""
        return zone_name(self.config, self.live.view)
