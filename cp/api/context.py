"""The dependencies of the API's handlers, passed explicitly."""

import os
import socket
from dataclasses import dataclass, field
from pathlib import Path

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
from cp.runtime.services import Services
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.runtime.view.self_check import ViewCheck
from cp.trail.reading import Trail
from cp.write.writer import ResourceWriter
from raftstore.net.certificates import CA_CERT, cluster_id
from raftstore.port import Status, Workers


@dataclass(frozen=True, slots=True)
class Context:
    """The dependencies of one worker's API handlers: settings, store, view, writer and shared services."""

    config: Config
    store: EncryptedStore
    live: LiveView
    resources: ResourceWriter
    metrics: Metrics
    user_tokens: Verifier
    access: Access
    view_check: ViewCheck
    external: ExternalCas
    tokens: TokenWatch
    source_files: SourceFiles
    trail: Trail
    services: Services
    route_packages: tuple[str, ...]  # those of the core, and those of its extensions
    documents: Documents = field(default_factory=Documents)
    messages: Messages = field(default_factory=Messages)
    watches: Quota = field(default_factory=lambda: Quota(WATCHES_MAX, "watches"))
    connections: Connections = field(default_factory=Connections)
    local_admin: LocalAdmin = field(default_factory=LocalAdmin)
    hostname: str = field(default_factory=socket.gethostname)
    instance_id: str = ""
    workers: Workers | None = None  # of all replicas; None if this is the only one

    def cluster_id(self, status: Status) -> str:
        """Return the ID by which clients tell clusters apart."""
        raft = self.config.raft
        # The log of a cluster that grew from one replica has that replica's ID, which is `cp-1` nearly everywhere.
        if raft.cluster_id and raft.tls_dir:
            return self.services.get_or_create(cluster_id, Path(raft.tls_dir) / CA_CERT)
        return status.cluster_id

    @property
    def instance(self) -> str:
        """The unique name of this process among all replicas and workers."""
        return self.instance_id or f"{self.hostname}-{self.config.raft.node_id}-{os.getpid()}"

    @property
    def zone(self) -> str:
        """The present name of this zone."""
        return zone_name(self.config, self.live.view)

    @property
    def own_zone(self) -> str:
        """The name of the local zone, or "" on Global."""
        return "" if self.config.mode == "global" else self.zone
