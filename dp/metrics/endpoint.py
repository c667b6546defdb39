"""What Prometheus gets from a proxy: the metrics of Envoy, of the applications behind it, and of the runner, as one.

    Prometheus --> Envoy's listener --> the runner's socket --+--> Envoy's admin interface
                                                              +--> each application

The path tells what is asked for: `/meshmetric` by a MeshMetric, all others by `Mesh.metrics`.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlencode

import msgspec

from dp.dynamic_config import METRICS_PATH
from dp.http.client import Address, Failed, Response, pass_address, request
from dp.http.messages import Answer, Request
from dp.metrics import joining
from dp.metrics.families import Family, Sample, parse, write
from dp.metrics.merging import merged
from dp.metrics.profiles import Sidecar, selected

log = logging.getLogger("raftmesh.dp")

TIMEOUT_S: Final = 10.0
SOURCES_AT_ONCE: Final = 8
BODY_BYTES_MAX: Final = 32 << 20
_PASSED_ON: Final = ("accept", "user-agent", "x-prometheus-scrape-timeout-seconds")
_NOT_IN_LABELS: Final = re.compile(r"[^a-zA-Z0-9_]")


class Application(msgspec.Struct):
    """An application with metrics. address: "" for the proxy's own."""

    port: int
    path: str = "/metrics"
    name: str = ""
    address: str = ""


class Published(msgspec.Struct, rename="camel"):
    """What a MeshMetric publishes."""

    applications: list[Application] | None = None
    sidecar: Sidecar | None = None
    backends: list[dict[str, Any]] | None = None
    extra_labels: dict[str, str] = {}


class _Metrics(msgspec.Struct):
    metrics: Published = msgspec.field(default_factory=Published)


class _Document(msgspec.Struct):
    observability: _Metrics = msgspec.field(default_factory=_Metrics)


def published(body: bytes) -> Published:
    """What the control plane's document asks for. Raises ValueError."""
    try:
        return msgspec.json.decode(body, type=_Document).observability.metrics
    except msgspec.MsgspecError as error:
        raise ValueError(f"the published metrics cannot be read: {error}") from None


@dataclass(slots=True)
class Endpoint:
    """envoy: its admin interface. host: the proxy's own address. is_redirected: whether this host redirects its
    traffic.

    aggregated: the applications of `Mesh.metrics`. own: the metrics of the runner.
    """

    envoy: Address
    host: str
    version: str
    is_redirected: Callable[[], bool] = bool
    aggregated: Sequence[Application] = ()
    own: Callable[[], Iterable[Family]] = lambda: ()
    published: Published = field(default_factory=Published)

    def answer(self, asked: Request) -> Answer:
        """All sources at once. One that fails is left out: the others are still of use."""
        path, _, query = asked.path.partition("?")
        if path == METRICS_PATH:
            labels = {
                _NOT_IN_LABELS.sub("_", name): text for name, text in self.published.extra_labels.items()
            }
            return Answer(200, write(_labelled(self.collected(), labels, self.version)), joining.TEXT)
        headers = {name: asked.headers[name] for name in _PASSED_ON if name in asked.headers}
        envoy, *others = self._fetched(f"&{query}" if query else "", self.aggregated, headers)
        answers = [] if envoy is None else [joining.Answer(write(merged(parse(envoy.body))), joining.TEXT)]
        answers += [
            joining.Answer(each.text, each.headers.get("Content-Type", ""))
            for each in others
            if each is not None
        ]
        body, content_type = joining.joined(answers, asked.headers.get("accept", ""))
        return Answer(200, body, content_type)

    def collected(self) -> Iterator[Family]:
        """The metrics that the MeshMetric publishes, without its labels."""
        wanted = self.published
        sidecar = wanted.sidecar or Sidecar()
        query = "" if sidecar.include_unused else "&usedonly"
        envoy, *others = self._fetched(query, wanted.applications or (), {})
        if envoy is not None:
            yield from selected(parse(envoy.body), sidecar.profiles)
        for each in others:
            if each is not None:
                yield from parse(each.body)
        yield from self.own()

    def _fetched(
        self, query: str, applications: Sequence[Application], headers: Mapping[str, str]
    ) -> list[Response | None]:
        """The answers of Envoy and of each application; None for each that gave none."""
        stats = f"/stats?{urlencode({'format': 'prometheus', 'text_readouts': ''})}{query}"
        sources = [(self.envoy, stats, "Envoy")]
        for each in applications:
            host = each.address or self.host
            address = Address(
                host=host, port=each.port, source=pass_address(host) if self.is_redirected() else ""
            )
            sources.append((address, f"/{each.path.lstrip('/')}", each.name or f"port {each.port}"))
        with ThreadPoolExecutor(min(len(sources), SOURCES_AT_ONCE)) as threads:
            return list(threads.map(lambda source: _fetch(source[0], source[1], source[2], headers), sources))


def _fetch(address: Address, path: str, name: str, headers: Mapping[str, str]) -> Response | None:
    try:
        found = request(
            address, "GET", path, headers=headers, timeout_s=TIMEOUT_S, limit_bytes=BODY_BYTES_MAX
        )
    except Failed as error:
        log.warning("metrics of %s: %s", name, error)
        return None
    if found.status != 200 or len(found.body) > BODY_BYTES_MAX:
        reason = f"status {found.status}" if found.status != 200 else f"more than {BODY_BYTES_MAX} bytes"
        log.warning("metrics of %s: %s", name, reason)
        return None
    return found


def _labelled(families: Iterable[Family], labels: Mapping[str, str], version: str) -> Iterator[Family]:
    """Metrics of libraries that name their scope keep it."""
    scope = {"otel_scope_name": "kuma", "otel_scope_version": version}
    for family in families:
        samples = [
            Sample(
                sample.name,
                sample.labels | dict(labels) | (scope if "otel_scope_name" not in sample.labels else {}),
                sample.value,
                sample.time_ms,
            )
            for sample in family.samples
        ]
        yield Family(family.name, family.type, family.help, samples)
