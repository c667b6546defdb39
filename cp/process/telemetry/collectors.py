"""Metrics of what runs out: the disk, certificates and tokens. They are read when the metrics are."""

from __future__ import annotations

import contextlib
import math
import shutil
import time
from collections.abc import Callable, Iterator

from prometheus_client.metrics_core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from cp.api.context import Context
from cp.pki.certificates.issuer import Issuer
from cp.runtime.settings.schema import Config
from observe.diagnosis.expirations import expirations


class ReplicaDisk(Collector):
    """The data directory of a replica. No metric if it cannot be read."""

    def __init__(self, config: Config) -> None:
        self._config = config

    def collect(self) -> Iterator[Metric]:
        with contextlib.suppress(OSError):
            usage = shutil.disk_usage(self._config.raft.data_dir)
            yield GaugeMetricFamily("raft_disk_free_bytes", "Free space for raft.dataDir.", usage.free)
            yield GaugeMetricFamily(
                "raft_disk_size_bytes", "Size of the file system of raft.dataDir.", usage.total
            )


class Expirations(Collector):
    """The list of observe/diagnosis/expirations.py. Of the tokens that need an operator, only the first of each mesh."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def describe(self) -> Iterator[Metric]:
        """Nothing, so that registering it reads neither the view nor files."""
        yield from ()

    def collect(self) -> Iterator[Metric]:
        files = GaugeMetricFamily(
            "certificate_file_expiration_timestamp_seconds",
            "Expiry time of a certificate of this replica.",
            labels=["file"],
        )
        cas = GaugeMetricFamily(
            "certificate_authority_expiration_timestamp_seconds", "End of a CA.", labels=["mesh", "backend"]
        )
        resources = GaugeMetricFamily(
            "certificate_resource_expiration_timestamp_seconds",
            "Earliest expiry time of the certificates that a resource contains or refers to.",
            labels=["type", "mesh", "name"],
        )
        earliest: dict[tuple[str, str, str], float] = {}
        tokens = GaugeMetricFamily(
            "token_expiration_timestamp_seconds",
            "Earliest expiry time of a zone, proxy or join token that is not being renewed.",
            labels=["type", "mesh"],
        )
        first: dict[tuple[str, str], float] = {}
        now_s = time.time()
        for expiration in expirations(self._context, self._context.live.view):
            if expiration.type == "Replica":
                files.add_metric([expiration.source], expiration.expires_s)
            elif expiration.credential == "certificate":
                # An expired root beside a valid one would hide the next expiry.
                if expiration.expires_s > now_s or not expiration.has_alternative:
                    key = expiration.type, expiration.mesh, expiration.name
                    earliest[key] = min(expiration.expires_s, earliest.get(key, math.inf))
            elif expiration.credential == "ca":
                cas.add_metric([expiration.mesh, expiration.source], expiration.expires_s)
            elif expiration.type == "Mesh" and not expiration.is_announced(now_s):
                continue  # a join token for an hour would raise the alert from its first use
            elif expiration.is_announced(now_s) or (
                expiration.notice_s is not None and not expiration.renews
            ):
                first[expiration.type, expiration.mesh] = min(
                    expiration.expires_s, first.get((expiration.type, expiration.mesh), math.inf)
                )
        for labels, end_s in first.items():
            tokens.add_metric(labels, end_s)
        for key, end_s in earliest.items():
            resources.add_metric(key, end_s)
        yield from (files, cas, resources, tokens)


class ProxyCertificates(Collector):
    """The certificates of one worker's proxies. clock: Unix seconds."""

    def __init__(self, issuer: Issuer, clock: Callable[[], float] = time.time) -> None:
        self._issuer = issuer
        self._clock = clock

    def collect(self) -> Iterator[Metric]:
        now_s = self._clock()
        remaining: dict[str, float] = {}
        for entry in self._issuer.entries():
            mesh, leaf, part = entry.identity.mesh, entry.leaf, 0.0
            if leaf is not None and entry.signer is not None:
                part = (leaf.not_after_s - now_s) / max(leaf.not_after_s - leaf.not_before_s, 1)
            remaining[mesh] = min(max(part, 0.0), remaining.get(mesh, 1.0))
        text = (
            "Lowest remaining fraction of the lifetime of a proxy's certificate; 0 if a proxy has none yet."
        )
        parts = GaugeMetricFamily("certificate_proxy_remaining_ratio", text, labels=["mesh"])
        for mesh, part in remaining.items():
            parts.add_metric([mesh], part)
        yield parts
