"""Serves the metrics of Envoy, its applications and the runner to Prometheus, in one response.

    Prometheus --> Envoy's listener --> the runner's socket --+--> Envoy's admin interface
                                                              +--> each application

The path tells what is asked for: `/meshmetric` by a MeshMetric, all others by `Mesh.metrics`.
"""

import contextlib
import gzip
import logging
import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from dp.dynamic_config import METRICS_PATH
from dp.http.client import Address, Failed, request
from dp.http.messages import Request, ServerResponse
from dp.metrics.applications import BODY_BYTES_MAX, Application, scrape
from dp.metrics.families import Family, Labels, parse, write
from dp.metrics.joining import Scraped, join_families, making_room, relabel_family, shared_names
from dp.metrics.merging import merge_families
from dp.metrics.profiles import Sidecar, select_families

log = logging.getLogger("raftmesh.dp")

TEXT: Final = "text/plain; version=0.0.4; charset=utf-8"
# Prometheus' default, and the timeout of Envoy's route.
TIMEOUT_S, TIMEOUT_S_MAX = 10.0, 120.0
# The part of the scraper's time that sources have; the rest is for the response.
SOURCES_SHARE: Final = 0.8
SOURCES_AT_ONCE: Final = 32
_TIMEOUT: Final = "x-prometheus-scrape-timeout-seconds"
_GZIP: Final = re.compile(r"(?:^|,)\s*+gzip\s*+(?:,|$|;\s*+q=0?\.?0*+[1-9])", re.IGNORECASE)
_NOT_IN_LABELS: Final = re.compile(r"[^a-zA-Z0-9_]")


class Published(msgspec.Struct, rename="camel"):
    """The MeshMetric settings that apply to this proxy."""

    applications: list[Application] | None = None
    sidecar: Sidecar | None = None
    backends: list[dict[str, Any]] | None = None
    extra_labels: dict[str, str] = {}


class _Metrics(msgspec.Struct):
    metrics: Published = msgspec.field(default_factory=Published)


class _Document(msgspec.Struct):
    observability: _Metrics = msgspec.field(default_factory=_Metrics)


def parse_published(body: bytes) -> Published:
    """Parse the MeshMetric settings in the control plane's document. Raises ValueError."""
    return msgspec.json.decode(body, type=_Document).observability.metrics


@dataclass(slots=True)
class Endpoint:
    """A proxy's Prometheus scrape endpoint.

    Attributes:
        envoy: Envoy's admin address.
        host: The proxy's own address.
        is_redirected: Returns whether this host redirects its traffic.
        aggregated: The applications of `Mesh.metrics`.
        own: Returns the runner's own metrics.
        failing: The titles of the applications whose last scrape has failed.
    """

    envoy: Address
    host: str
    version: str
    is_redirected: Callable[[], bool] = bool
    aggregated: Sequence[Application] = ()
    own: Callable[[], Iterable[Family]] = lambda: ()
    published: Published = field(default_factory=Published)
    failing: set[str] = field(default_factory=set)
    _shared: dict[str, set[str]] = field(default_factory=dict)

    def respond(self, asked: Request) -> ServerResponse:
        """Scrape all sources in parallel, and respond in the text format.

        A source that fails or is late is omitted, because the others are still useful.
        """
        path, _, query = asked.path.partition("?")
        timeout_s = _timeout_s(asked.headers)
        headers = {name: text for name, text in asked.headers.items() if name == "user-agent"}
        if path == METRICS_PATH:
            label = partial(_published_labels, self._extra_labels(), self.version)
            families: Iterable[Family] = (
                relabel_family(family, label) for family in self.collected(timeout_s)
            )
        else:
            envoy, scraped = self._fetched(f"&{query}" if query else "", self.aggregated, headers, timeout_s)
            families = self._joined("aggregated", merge_families(parse(envoy)), scraped)
        body = b"".join(write([family]).encode() for family in families)
        if _GZIP.search(asked.headers.get("accept-encoding", "")):
            return ServerResponse(
                200, gzip.compress(body, compresslevel=1), TEXT, {"Content-Encoding": "gzip"}
            )
        return ServerResponse(200, body, TEXT)

    def collected(self, timeout_s: float = TIMEOUT_S) -> Iterator[Family]:
        """Yield the metrics that the MeshMetric publishes, without its extra labels.

        Application labels that would clash with those are renamed.
        """
        wanted = self.published
        sidecar = wanted.sidecar or Sidecar()
        query = "" if sidecar.include_unused else "&usedonly"
        envoy, scraped = self._fetched(query, wanted.applications or (), {}, timeout_s)
        room = partial(making_room, labels={*wanted.extra_labels, *self._extra_labels()})
        scraped = [
            Scraped(title, {name: relabel_family(family, room) for name, family in families.items()})
            for title, families in scraped
        ]
        own = chain(select_families(parse(envoy), sidecar.profiles), self.own())
        yield from self._joined("published", own, scraped)

    def _extra_labels(self) -> Labels:
        return {_NOT_IN_LABELS.sub("_", name): text for name, text in self.published.extra_labels.items()}

    def _joined(self, purpose: str, own: Iterable[Family], scraped: Sequence[Scraped]) -> Iterator[Family]:
        clashes: dict[str, str] = {}  # one for each application
        shared = self._shared[purpose] = shared_names(scraped, self._shared.get(purpose, ()))
        yield from join_families(own, scraped, shared, clashes.__setitem__)
        for title, name in clashes.items():
            log.warning(
                "metrics of %s: %.200s is omitted: another metric has the same name; rename it", title, name
            )

    def _fetched(
        self, query: str, applications: Sequence[Application], headers: Mapping[str, str], timeout_s: float
    ) -> tuple[bytes, list[Scraped]]:
        """Envoy's text, b"" if there is none; and the metrics of the applications that responded in time."""
        deadline_s = time.monotonic() + timeout_s * SOURCES_SHARE
        headers = {**headers, _TIMEOUT: f"{timeout_s * SOURCES_SHARE:g}"}
        threads = ThreadPoolExecutor(SOURCES_AT_ONCE)
        pending = [
            threads.submit(
                scrape, application, self.host, headers, deadline_s, is_redirected=self.is_redirected()
            )
            for application in applications
        ]
        envoy, scraped = self._of_envoy(query, timeout_s), []
        titles = [application.title for application in applications]
        for position, (title, future) in enumerate(zip(titles, pending, strict=True)):
            try:
                families = future.result(max(deadline_s - time.monotonic(), 0))
            except (Failed, TimeoutError) as error:
                log.warning("metrics of %s: %s", title, str(error) or "timed out")
                self.failing.add(title)
            else:
                self.failing.discard(title)
                scraped.append(
                    Scraped(f"{title}-{position}" if title in titles[:position] else title, families)
                )
        threads.shutdown(wait=False, cancel_futures=True)
        return envoy, scraped

    def _of_envoy(self, query: str, timeout_s: float) -> bytes:
        path = f"/stats?{urlencode({'format': 'prometheus', 'text_readouts': ''})}{query}"
        try:
            response = request(self.envoy, "GET", path, timeout_s=timeout_s, limit_bytes=BODY_BYTES_MAX)
        except Failed as error:
            log.warning("metrics of Envoy: %s", error)
            return b""
        if response.status == 200 and len(response.body) <= BODY_BYTES_MAX:
            return response.body
        reason = (
            f"status {response.status}" if response.status != 200 else f"more than {BODY_BYTES_MAX} bytes"
        )
        log.warning("metrics of Envoy: %s", reason)
        return b""


def _timeout_s(headers: Mapping[str, str]) -> float:
    """How long the scraper waits."""
    with contextlib.suppress(ValueError):
        if (seconds := float(headers.get(_TIMEOUT, ""))) > 0:
            return min(seconds, TIMEOUT_S_MAX)
    return TIMEOUT_S


def _published_labels(extra: Labels, version: str, own: Labels) -> Labels:
    """Return a sample's labels with the extra ones, and with the default OpenTelemetry scope unless it has one."""
    scope = {} if "otel_scope_name" in own else {"otel_scope_name": "kuma", "otel_scope_version": version}
    return own | extra | scope
