"""The spans of a worker: the path of a change, from the request to the configuration of proxies.

    PUT /meshes/{mesh}/{plural}/{name}     a request; it continues the trace in its header `traceparent`
      commit                               one attempt: forwarded, replicated, on disk, applied here
        derive                             from the change of the view until proxies' configuration is derived

Other workers and replicas report their `derive` as a trace of its own, with the same `raftmesh.index`. Spans hold
names of resources and users; never contents, queries, headers or the messages of errors.

An xDS response has no span, because one change would make thousands; the histogram `xds_delivery` has their times.
The streams of proxies and zones have none either.
Trace IDs are not written to the Raft log, which is why replicas share only the index.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator

from aiohttp import web
from aiohttp.typedefs import Handler
from opentelemetry import context, trace
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import SpanLimits, TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from cp.api.requests.auth import USER
from cp.api.routing import template_of
from mesh.registry import KINDS
from mesh.view import Changes, View
from raftstore.types import Commit, Txn

type WhenDerived = Callable[[Callable[[], object]], None]
"""Calls a function once the configuration of the newest view is derived."""

ATTRIBUTE_CHARS_MAX = 256
RESOURCES_NAMED_MAX = 10
_PROBES = ("/healthy", "/ready", "/metrics")
# Not insights and the like, which change all the time.
_TRACED_KINDS = frozenset(kind.name for kind in KINDS.values() if kind.path and not kind.read_only)


class Spans:
    """Makes and exports spans. Has a provider of its own, as a process may hold several workers."""

    def __init__(self, resource: Resource, exporter: SpanExporter, when_derived: WhenDerived) -> None:
        limits = SpanLimits(max_span_attribute_length=ATTRIBUTE_CHARS_MAX)
        self._provider = TracerProvider(resource=resource, span_limits=limits, shutdown_on_exit=False)
        self._provider.add_span_processor(BatchSpanProcessor(exporter))
        self._tracer = self._provider.get_tracer("raftmesh")
        self._when_derived = when_derived
        self._committing: dict[str, context.Context] = {}  # by request id

    def shutdown(self) -> None:
        """Export the remaining spans, and stop. This blocks."""
        self._provider.shutdown()

    @web.middleware
    async def request(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Record a span for each API request except probes. This is the outermost middleware."""
        matched = request.match_info.route.resource
        route = template_of(matched.canonical) if matched is not None else ""
        if route.endswith(_PROBES):
            return await handler(request)
        parent = TraceContextTextMapPropagator().extract(request.headers)
        with self._span(f"{request.method} {route}".strip(), parent, trace.SpanKind.SERVER) as span:
            span.set_attributes(
                {
                    "http.request.method": request.method,
                    "http.route": route,
                    "url.path": request.rel_url.raw_path,
                }
            )
            response = await handler(request)
            span.set_attribute("http.response.status_code", response.status)
            if USER in request:
                span.set_attribute("user.name", request[USER].name)
            if response.status >= 500:
                span.set_status(trace.StatusCode.ERROR)
            return response

    @contextlib.contextmanager
    def commit(self, txn: Txn) -> Iterator[None]:
        """Record a span from a transaction's submission until it is in the view."""
        with self._span("commit") as span:
            span.set_attributes({"raftmesh.request_id": txn.request_id, "raftmesh.writes": len(txn.writes)})
            self._committing[txn.request_id] = context.get_current()
            try:
                yield
            finally:
                self._committing.pop(txn.request_id, None)

    def applied(self, view: View, changes: Changes, commit: Commit | None) -> None:
        """Start a span for each applied write of user resources. It ends when the proxy configuration is derived."""
        by_request: dict[str, list[str]] = {}  # several transactions may share an index
        for event in commit.events if commit is not None else ():
            if event.key.kind in _TRACED_KINDS:
                by_request.setdefault(event.request_id, []).append("/".join(filter(None, event.key)))
        for request_id, names in by_request.items():
            span = self._tracer.start_span("derive", self._committing.get(request_id, context.Context()))
            span.set_attributes(
                {"raftmesh.index": view.index, "raftmesh.resources": names[:RESOURCES_NAMED_MAX]}
            )
            # Later: the subscriber that derives may not have been called yet.
            asyncio.get_running_loop().call_soon(self._when_derived, span.end)

    @contextlib.contextmanager
    def _span(
        self, name: str, parent: context.Context | None = None, kind: trace.SpanKind = trace.SpanKind.INTERNAL
    ) -> Iterator[trace.Span]:
        with self._tracer.start_as_current_span(
            name, parent, kind, record_exception=False, set_status_on_exception=False
        ) as span:
            try:
                yield span
            except Exception as error:
                span.set_attribute("error.type", type(error).__name__)
                span.set_status(trace.StatusCode.ERROR)
                raise
