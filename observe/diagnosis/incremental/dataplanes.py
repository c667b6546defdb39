"""Analyzes Dataplanes incrementally, with the engine that derives xDS configuration.

They are most of all resources, and few writes concern more than a handful of them.

The analyzers of policies are no derivations: they share lazily computed groups of proxies, whose reads cannot be
attributed. Following each commit would cost CPU while nobody asks.
"""

import logging
from collections import Counter
from collections.abc import Callable, Hashable
from dataclasses import replace
from typing import Any, NamedTuple, cast

from mesh.analysis.context import AnalysisContext
from mesh.analysis.runner import DataplaneResults, Findings, analyze_dataplane
from mesh.analysis.status.population import shape_of
from mesh.kinds.base import required
from mesh.kinds.common import ports_of
from mesh.proxies.layout import destinations_of
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from xds.engine.derivation import Context, derivation
from xds.engine.errors import DerivationFailed
from xds.engine.incremental import Engine

log = logging.getLogger(__name__)

_NO_RESOURCES = View.empty()

type _NamedRef = tuple[str, str, int]
"""The kind, name and port of a `backendRef`."""


class _Facts(NamedTuple):
    findings: Findings
    shape: bytes
    has_unresolved_outbound: bool


class _TrackedContext(AnalysisContext):
    """A context whose shared results are derivations, so that the engine knows who depends on them."""

    derive_shared: Callable[..., Any]

    def shared[T](self, compute: Callable[..., T], *arguments: Hashable) -> T:
        return cast(T, self.derive_shared(self.view, compute, arguments))


class DataplaneAnalysis:
    """Keeps the results for all Dataplanes, and recomputes those whose inputs have changed. Not thread-safe."""

    def __init__(self) -> None:
        self._facts_of = derivation(self._analyze)
        self._shared = derivation(self._compute_shared)
        self._settings: AnalysisContext | None = None
        self._reset()

    def _reset(self) -> None:
        self._view = _NO_RESOURCES
        self.engine = Engine(self._view)
        self._facts: dict[ResourceKey, _Facts] = {}
        self._notable: set[ResourceKey] = set()
        self._shapes: Counter[tuple[str, bytes]] = Counter()

    def update(self, view: View, context: AnalysisContext) -> DataplaneResults:
        """Return the analysis results for a view.

        Args:
            context: Provides the analyzers' settings.
        """
        settings = replace(context, view=_NO_RESOURCES, now_s=0.0)
        if settings != self._settings:  # the zone has been named
            self._reset()
            self._settings = settings
        changes = view.changes_since(self._view)
        for key in changes.keys:
            if key.kind != "Dataplane":
                continue
            if view.get(*key) is None:
                self.engine.unwatch(self._facts_of.query(key))
                self._forget(key)
            elif key not in self._facts:
                self.engine.watch(self._facts_of.query(key))
        self._view = view
        for query in self.engine.advance(view, changes):
            key = cast(ResourceKey, query.args[0])
            self._forget(key)
            self._remember(key)
        notable = {key: self._facts[key] for key in sorted(self._notable)}
        return DataplaneResults(
            [finding for facts in notable.values() for finding in facts.findings],
            set(self._shapes),
            [key for key, facts in notable.items() if facts.has_unresolved_outbound],
        )

    def _remember(self, key: ResourceKey) -> None:
        try:
            facts = self.engine.get(self._facts_of, key)
        except DerivationFailed as error:
            # One costly Dataplane must not hide the problems of all others.
            log.warning("Dataplane %s of mesh %s cannot be analyzed: %s", key.name, key.mesh, error.summary)
            facts = _Facts([], b"", has_unresolved_outbound=True)
        self._facts[key] = facts
        self._shapes[key.mesh, facts.shape] += 1
        if facts.findings or facts.has_unresolved_outbound:
            self._notable.add(key)

    def _forget(self, key: ResourceKey) -> None:
        if (facts := self._facts.pop(key, None)) is None:
            return
        self._notable.discard(key)
        self._shapes[key.mesh, facts.shape] -= 1
        if not self._shapes[key.mesh, facts.shape]:
            del self._shapes[key.mesh, facts.shape]

    def _analyze(self, ctx: Context, key: ResourceKey) -> _Facts:
        dataplane = required(ctx.get(*key))
        findings = analyze_dataplane(dataplane, self._context(ctx))
        if dataplane.spec.networking is None:  # it is invalid, as its findings say
            return _Facts(findings, b"", has_unresolved_outbound=False)
        return _Facts(findings, shape_of(ctx, dataplane), _has_unresolved_outbound(ctx, dataplane))

    def _compute_shared(self, ctx: Context, compute: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
        return compute(self._context(ctx), *arguments)

    def _context(self, ctx: Context) -> AnalysisContext:
        settings = required(self._settings)
        context = _TrackedContext(ctx, settings.control_plane, settings.log_dirs, settings.uses_roles)
        context.derive_shared = self._shared
        return context


@derivation
def _is_service_tag(ctx: Context, mesh: str, name: str) -> bool:
    return bool(ctx.lookup("dataplane_by_service", mesh, name))


@derivation
def _service_ports(ctx: Context, kind: str, mesh: str, name: str) -> list[int]:
    """Return a service's ports. It is a separate derivation, so that a status change does not invalidate clients."""
    service = ctx.get(kind, mesh, name)
    return [] if service is None else [port.port for port in ports_of(service)]


@derivation
def _are_resolved(ctx: Context, mesh: str, tags: tuple[str, ...], refs: tuple[_NamedRef, ...]) -> bool:
    """Return whether all these tags and names lead to service ports. The instances of a service share the result."""
    return all(_is_service_tag(ctx, mesh, tag) for tag in tags) and all(
        _has_port(_service_ports(ctx, kind, mesh, name), port) for kind, name, port in refs
    )


def _has_port(ports: list[int], port: int) -> bool:
    return port in ports if port else bool(ports)


def _ports_behind(ctx: Context, dataplane: Resource, ref: Any) -> list[int]:
    """Return the ports of the services to which an outbound's `backendRef` refers."""
    if ref.name and (ports := _service_ports(ctx, ref.kind, dataplane.mesh, ref.name)):
        return ports
    return [port.port for service in destinations_of(ctx, dataplane, ref) for port in ports_of(service)]


def _has_unresolved_outbound(ctx: Context, dataplane: Resource) -> bool:
    """Return whether an outbound may not lead to a service port. explanations/destinations.py examines those."""
    outbounds = dataplane.spec.networking.outbound
    tags = tuple(outbound.service for outbound in outbounds if outbound.backend_ref is None)
    refs = [outbound.backend_ref for outbound in outbounds if outbound.backend_ref is not None]
    if _are_resolved(ctx, dataplane.mesh, tags, tuple((ref.kind, ref.name, ref.port) for ref in refs)):
        return False
    # A reference may also select by labels, or by a name that depends on the Dataplane's zone and namespace.
    return not _are_resolved(ctx, dataplane.mesh, tags, ()) or not all(
        _has_port(_ports_behind(ctx, dataplane, ref), ref.port) for ref in refs
    )
