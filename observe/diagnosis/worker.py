"""The part of a worker that the diagnosis uses."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, TypeVar

from cp.pki.certificates.source_files import SourceFiles
from cp.pki.encryption.store import EncryptedStore
from cp.pki.external.clients import ExternalCas
from cp.runtime.settings.federation import zone_name
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.zones.queries.sending import ZoneQueries
from observe.traffic.service import Traffic
from raftstore.port import Workers

T = TypeVar("T")


class Worker(Protocol):
    """The services of a control plane worker process that the diagnosis uses.

    `cp.api.context.Context` implements this protocol, but this package must not import it.
    """

    @property
    def config(self) -> Config: ...

    @property
    def store(self) -> EncryptedStore: ...

    @property
    def live(self) -> LiveView: ...

    @property
    def traffic(self) -> Traffic: ...

    @property
    def zones(self) -> ZoneQueries: ...

    @property
    def external(self) -> ExternalCas: ...

    @property
    def source_files(self) -> SourceFiles: ...

    @property
    def workers(self) -> Workers | None: ...

    def state(self, create: Callable[..., T], *arguments: object) -> T:
        """Return a per-worker singleton, calling `create(*arguments)` only on first use."""


def own_zone(worker: Worker) -> str:
    """Return the name of the local zone, or "" on Global."""
    return "" if worker.config.mode == "global" else zone_name(worker.config, worker.live.view)
