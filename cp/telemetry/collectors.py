"""Metrics of what runs out: the disk, and certificates. They are read when the metrics are."""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Callable, Iterator

from cryptography import x509
from prometheus_client.metrics_core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from cp.api.administration.checks import certificate_files
from cp.certificates.issuer import Issuer
from cp.settings.schema import Config


class ReplicaFiles(Collector):
    """The data directory and the certificate files of a replica. What cannot be read has no metric."""

    def __init__(self, config: Config) -> None:
        self._config = config

    def collect(self) -> Iterator[Metric]:
        with contextlib.suppress(OSError):
            usage = shutil.disk_usage(self._config.raft.data_dir)
            yield GaugeMetricFamily("raft_disk_free_bytes", "Free space for raft.dataDir.", usage.free)
            yield GaugeMetricFamily("raft_disk_size_bytes", "Size of its file system.", usage.total)
        ends = GaugeMetricFamily(
            "certificate_file_expiration_timestamp_seconds",
            "End of a certificate of the replica.",
            labels=["file"],
        )
        for path in certificate_files(self._config):
            with contextlib.suppress(OSError, ValueError):
                ends.add_metric([str(path)], _end_s(path.read_bytes()))
        yield ends


class ProxyCertificates(Collector):
    """The certificates of one worker's proxies, and their authorities. clock: Unix seconds."""

    def __init__(self, issuer: Issuer, clock: Callable[[], float] = time.time) -> None:
        self._issuer = issuer
        self._clock = clock

    def collect(self) -> Iterator[Metric]:
        now_s = self._clock()
        remaining: dict[str, float] = {}
        authorities: dict[tuple[str, str], bytes] = {}
        for entry in self._issuer.entries():
            mesh, leaf, part = entry.identity.mesh, entry.leaf, 0.0
            if leaf is not None and entry.signer is not None:
                part = (leaf.not_after_s - now_s) / max(leaf.not_after_s - leaf.not_before_s, 1)
                authorities[mesh, entry.signer.backend.name] = entry.signer.backend.pair.certificate
            remaining[mesh] = min(max(part, 0.0), remaining.get(mesh, 1.0))
        text = (
            "The least part of its lifetime that a proxy's certificate has left; 0 if a proxy waits for one."
        )
        parts = GaugeMetricFamily("certificate_proxy_remaining_ratio", text, labels=["mesh"])
        for mesh, part in remaining.items():
            parts.add_metric([mesh], part)
        yield parts
        ends = GaugeMetricFamily(
            "certificate_authority_expiration_timestamp_seconds",
            "End of an authority in use.",
            labels=["mesh", "backend"],
        )
        for labels, pem in authorities.items():
            with contextlib.suppress(ValueError):
                ends.add_metric(labels, _end_s(pem))
        yield ends


def _end_s(pem: bytes) -> float:
    """When the first certificate in the text expires, in Unix seconds. Raises ValueError."""
    return x509.load_pem_x509_certificate(pem).not_valid_after_utc.timestamp()
