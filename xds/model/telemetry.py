"""The identity of a proxy in its access logs and spans."""

from __future__ import annotations

from dataclasses import dataclass

from xds.model.inputs.facts import Pairs


@dataclass(frozen=True, slots=True)
class TelemetrySource:
    """The identity of a proxy in its access logs and spans.

    log_socket: on which the runner receives log records for collectors. workload: KRI, "" without one. log_clusters:
    (endpoint of a collector, name of its cluster) for log records. unified: whether the proxy uses the unified naming
    scheme. log_dirs: in which it may write logs.
    """

    service: str
    mesh: str
    zone: str
    address: str = ""
    log_socket: str = ""
    workload: str = ""
    log_clusters: Pairs = ()
    unified: bool = False
    log_dirs: tuple[str, ...] = ()

    def log_cluster(self, endpoint: str) -> str:
        """Return the cluster of a collector of log records."""
        return dict(self.log_clusters)[endpoint]
