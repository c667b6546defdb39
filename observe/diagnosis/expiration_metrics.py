"""The expiry times of certificates and tokens as metrics. They are computed at each scrape."""

import math
import time
from collections.abc import Iterator

from prometheus_client.metrics_core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from cp.api.context import Context
from observe.diagnosis.expirations import expirations


class Expirations(Collector):
    """Publishes credential expiry times. For tokens that need an operator, only the earliest by type and mesh."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def collect(self) -> Iterator[Metric]:
        files = GaugeMetricFamily(
            "certificate_file_expiration_timestamp_seconds",
            "Expiry time of a certificate of this replica.",
            labels=["file"],
        )
        cas = GaugeMetricFamily(
            "certificate_authority_expiration_timestamp_seconds",
            "Expiry time of a CA certificate.",
            labels=["mesh", "backend"],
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
