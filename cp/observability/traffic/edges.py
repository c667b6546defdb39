"""Edges of the traffic map, and the messages in which workers exchange them. Times are Unix seconds."""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import msgspec

from mesh.documents.json_form import rfc3339

TAGGED = "Service"
"""The kind of a destination that is known by its `kuma.io/service` tag."""
INBOUND = "Inbound"
"""The kind of the application behind a proxy's own inbound."""

Span = tuple[float, float]


class Source(NamedTuple):
    """A calling service: all its proxies. kind: "Service" or "Gateway"."""

    mesh: str
    name: str
    kind: str = "Service"


class Target(NamedTuple):
    """A port of a destination. name: its display name. zone: that answered. protocol: "http" or "tcp"."""

    kind: str
    mesh: str
    name: str
    namespace: str = ""
    port: int = 0
    zone: str = ""
    protocol: str = "http"

    def addressed(self) -> Target:
        """Return the destination as callers know it: only a MeshService belongs to one zone."""
        return self._replace(zone=self.zone if self.kind == "MeshService" else "", protocol="")

    def __str__(self) -> str:
        name = f"{self.name}.{self.namespace}" if self.namespace else self.name
        return f"{name}:{self.port}" if self.port else name


Edge = tuple[Source, Target]


class Values(msgspec.Struct, array_like=True, gc=False):
    """What is known of one edge. Its errors began between errors_since and errors_by; both are 0 without errors.

    Per second: rate, error_rate, latency_us (the sum of latencies), timed (requests with a latency).
    """

    first_seen: float
    last_seen: float
    rate: float = 0.0
    error_rate: float = 0.0
    latency_us: float = 0.0
    timed: float = 0.0
    active: float = 0.0
    errors_since: float = 0.0
    errors_by: float = 0.0

    def add(self, other: Values) -> None:
        """Add what another worker knows."""
        self.first_seen = min(self.first_seen, other.first_seen)
        self.last_seen = max(self.last_seen, other.last_seen)
        self.rate += other.rate
        self.error_rate += other.error_rate
        self.latency_us += other.latency_us
        self.timed += other.timed
        self.active += other.active
        if other.errors_since:
            self.errors_since = min(self.errors_since or other.errors_since, other.errors_since)
        if other.errors_by:
            self.errors_by = min(self.errors_by or other.errors_by, other.errors_by)

    def shorten_window(self, start: float, end: float) -> None:
        """Turn the means between two times into those since the edge was first seen, if that was in between."""
        if start < self.first_seen < end:
            factor = (end - start) / (end - self.first_seen)
            self.rate *= factor
            self.error_rate *= factor
            self.latency_us *= factor
            self.timed *= factor


class Query(msgspec.Struct, frozen=True):
    """Asks for the edges that were seen after `seen_after`; mesh, service: only of these.

    window_s: of the rates; 0 for the newest report of each proxy, None for no rates. at: its end, None for now.
    series: asks for the time series of these edges instead, from step `first_step`. live: a user watches.
    """

    seen_after: float = 0.0
    mesh: str = ""
    service: str = ""
    window_s: float | None = None
    at: float | None = None
    live: bool = False
    series: tuple[Edge, ...] = ()
    first_step: int = 0


class Part(msgspec.Struct):
    """The answer of one worker, and the content of its file.

    workers: of its replica. started: since when it counts. dropped_at: the newest time of a call that it had no room
    for. rows: by position in `targets`. observed: when each service reported. proxies: how many of each report now.
    series: (rates, error rates) of each edge of the query; empty for all zeros.
    has_restarted: an earlier process of this worker knew traffic, and its counts are lost.
    """

    workers: int = 1
    started: float = 0.0
    has_restarted: bool = False
    dropped_at: float = 0.0
    targets: list[Target] = []
    rows: list[tuple[Source, list[tuple[int, Values]]]] = []
    observed: list[tuple[Source, list[Span]]] = []
    proxies: list[tuple[Source, int]] = []
    series: list[tuple[list[float], list[float]]] = []

    def edges(self) -> Iterator[tuple[Source, Target, Values]]:
        for source, rows in self.rows:
            for position, values in rows:
                yield source, self.targets[position], values


def encode_part(part: Part) -> bytes:
    """Compressed msgpack, which has a checksum."""
    return zlib.compress(msgspec.msgpack.encode(part), 1)


def decode_part(data: bytes) -> Part:
    """Return the inverse of `encode_part`. Raises ValueError."""
    try:
        return msgspec.msgpack.decode(zlib.decompress(data), type=Part)
    except (zlib.error, msgspec.DecodeError) as error:
        raise ValueError(str(error)) from None


def union(spans: Iterable[Span], gap_s: float = 0.0) -> list[Span]:
    """Return the spans in order, joined where they are at most `gap_s` apart."""
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1] + gap_s:
            merged[-1] = merged[-1][0], max(merged[-1][1], end)
        else:
            merged.append((start, end))
    return merged


def timestamp(seconds: float) -> str | None:
    """RFC 3339, in whole seconds; None for 0."""
    return rfc3339(int(seconds) * 1000) if seconds else None


def edge_document(edge: Edge, zone: str) -> dict[str, Any]:
    """The two ends of an edge as the API shows them. zone: of this control plane."""
    source, target = edge
    destination = target._asdict()
    return {
        "mesh": source.mesh,
        "source": {"name": source.name, "zone": zone, "kind": source.kind},
        "destination": destination,
        "protocol": destination.pop("protocol"),
    }
