"""Runs the analyzers of resources: on a write, on one stored resource, or on all of them."""

import pkgutil
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from importlib import import_module
from types import ModuleType
from typing import Any, NamedTuple

from mesh.analysis import analyzers
from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Analyzer, Category, Needs, select
from mesh.analysis.status.population import shape_of
from mesh.features import cluster_version
from mesh.kinds.base import required
from mesh.limits import STATUS_WORK_MAX, STATUSES_WORK_MAX
from mesh.proxies.coverage import unmeshed_groups
from mesh.proxies.ingress_addresses import advertised_addresses, resolved_hosts
from mesh.reader import Reader
from mesh.records import UNREACHABLE_ZONES
from mesh.resource import Resource, ResourceKey
from mesh.work import Meter, Overrun, run_metered


def load_analyzers(package: ModuleType) -> None:
    """Import all modules of a package, so that they register their analyzers."""
    for module in pkgutil.iter_modules(package.__path__, f"{package.__name__}."):
        import_module(module.name)


load_analyzers(analyzers)


class Budget:
    """A limit on the computation that one request or mesh may spend on matching policies or compiling regexes.

    Args:
        work_max: The total for all calls of `run`, in counted work units of about one CPU microsecond (mesh/work).
    """

    def __init__(self, work_max: int = STATUSES_WORK_MAX) -> None:
        self._work_left = work_max

    @property
    def is_spent(self) -> bool:
        """Whether no work is left for another resource."""
        return self._work_left <= 0

    def run[T](self, function: Callable[..., T], *arguments: Any) -> T | None:
        """Return `function(*arguments)`, or None if it exceeds the limit for one resource or the remaining budget."""
        meter = Meter("computing a status", min(STATUS_WORK_MAX, self._work_left))
        try:
            # If the budget is already used up, fail before the function starts.
            meter.spend(1)
            return run_metered(meter, function, *arguments)
        except Overrun:
            return None
        finally:
            self._work_left -= meter.spent


def _diagnose(analyzer: Analyzer, resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Run an analyzer on a resource. Analyzers rely on validation, which a stored resource may no longer pass.

    If one fails, that becomes its diagnostic, so that other checks and the writes of other resources go on.
    """
    try:
        yield from analyzer.run(resource, context)
    except (LookupError, ValueError, TypeError, AttributeError) as error:
        detail = f"{analyzer.name} failed with {type(error).__name__}"
        yield about(resource, "derivation-failed", "cannot be checked", detail)


def _reported(analyzer: Analyzer, resource: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Run an analyzer on a resource, and omit the problems that it rates "info". Only policy statuses show those."""
    for diagnostic in _diagnose(analyzer, resource, context):
        if analyzer.category is not Category.PROBLEM or diagnostic.severity != "info":
            yield diagnostic


# --- writes --------------------------------------------------------------------------------------


def resource_warnings(resource: Resource, context: AnalysisContext, *needs: Needs) -> list[str]:
    """Return the warnings that the API sends to the client about one written resource.

    Args:
        needs: The data scopes whose analyzers run, such as `Needs.DOCUMENT` for those that read only the document.
    """
    warnings = []
    for analyzer in select(*needs, kind=resource.kind):
        if resource.kind in analyzer.inputs:
            warnings += _worded(analyzer, resource, context)
    return warnings


def write_warnings(
    keys: Sequence[ResourceKey], context: AnalysisContext, *needs: Needs
) -> dict[ResourceKey, list[str]]:
    """Return the warnings about a transaction, grouped by the written or deleted resource that causes them.

    Args:
        keys: The resources that the transaction writes or deletes.
        needs: The data scopes whose analyzers run, such as `Needs.DOCUMENT` for those that read only the document.
    """
    write = required(context.write)
    warnings: dict[ResourceKey, list[str]] = {key: [] for key in keys}
    analyzed_meshes: set[tuple[Analyzer, str]] = set()
    for key, texts in warnings.items():
        mesh = key.mesh or key.name
        # A deleted default policy can return with its Mesh, but the client has not written that one.
        resource = context.view.get(*key) if key in write.sent else None
        if resource is not None:
            texts += resource_warnings(resource, context, *needs)
        for analyzer in select(*needs, kind=key.kind):
            if resource is None and analyzer.on_delete:
                deleted = write.before.get(*key)
                texts += _worded(analyzer, deleted, context) if deleted else ()
            # Only the first cause in a transaction gets the warnings about resources that were not written.
            if key.kind in analyzer.affected_by and (analyzer, mesh) not in analyzed_meshes:
                analyzed_meshes.add((analyzer, mesh))
                for other in _inputs_in_mesh(analyzer, context.view, mesh):
                    if other.key not in warnings:
                        texts += _worded(analyzer, other, context)
    return {key: texts for key, texts in warnings.items() if texts}


def _worded(analyzer: Analyzer, resource: Resource, context: AnalysisContext) -> list[str]:
    return [analyzer.wording(resource, diagnostic) for diagnostic in _reported(analyzer, resource, context)]


def _inputs_in_mesh(analyzer: Analyzer, view: Reader, mesh: str) -> Iterator[Resource]:
    for kind in analyzer.inputs:
        if kind != "Mesh":
            yield from view.list(kind, mesh)
        elif resource := view.get("Mesh", "", mesh):
            yield resource


# --- stored resources ----------------------------------------------------------------------------


def analyze_resource(resource: Resource, context: AnalysisContext, *needs: Needs) -> list[Diagnostic]:
    """Return the diagnostics of one stored resource, except notices that matter only during a write.

    Args:
        needs: The data scopes whose analyzers run, such as `Needs.DOCUMENT` for those that read only the document.
    """
    diagnostics: list[Diagnostic] = []
    for analyzer in select(*needs, kind=resource.kind):
        if resource.kind in analyzer.inputs and analyzer.category is not Category.NOTICE:
            diagnostics += _diagnose(analyzer, resource, context)
    return diagnostics


type Findings = list[tuple[Category, Diagnostic]]


class DataplaneResults(NamedTuple):
    """The analysis of all Dataplanes, which a caller may keep up to date incrementally.

    Attributes:
        findings: The results of `analyze_dataplane`, in the order of the Dataplanes' keys.
        shapes: The mesh and the `shape_of` each Dataplane.
        unresolved: The Dataplanes that may have an outbound without a destination, sorted.
    """

    findings: Findings
    shapes: set[tuple[str, bytes]]
    unresolved: Sequence[ResourceKey]


def analyze_dataplane(dataplane: Resource, context: AnalysisContext) -> Findings:
    """Return the problems and the advice of the analyzers that compare a Dataplane with other resources."""
    findings: Findings = []
    for analyzer in select(Needs.RELATED, Needs.VIEW, kind="Dataplane"):
        if "Dataplane" in analyzer.inputs and analyzer.category is not Category.NOTICE:
            findings += [(analyzer.category, found) for found in _reported(analyzer, dataplane, context)]
    return findings


def analyze_dataplanes(context: AnalysisContext) -> DataplaneResults:
    """Analyze all Dataplanes from scratch."""
    dataplanes = context.view.list("Dataplane")
    return DataplaneResults(
        [finding for dataplane in dataplanes for finding in analyze_dataplane(dataplane, context)],
        {(dataplane.mesh, shape_of(context.view, dataplane)) for dataplane in dataplanes},
        [dataplane.key for dataplane in dataplanes],
    )


class _Cached(NamedTuple):
    inputs: object
    diagnostics: list[Diagnostic]


class ViewAnalysis:
    """Runs the analyzers of one category on all stored resources, and caches costly results between calls.

    Threads may share an instance, because each call replaces the caches instead of changing them.
    """

    def __init__(self, category: Category = Category.PROBLEM) -> None:
        self._category = category
        self._by_document: dict[ResourceKey, _Cached] = {}
        self._by_mesh: dict[str, _Cached] = {}

    def run(self, context: AnalysisContext, dataplanes: DataplaneResults | None = None) -> list[Diagnostic]:
        """Analyze all resources in `context.view`, and return their diagnostics without duplicates.

        Args:
            dataplanes: The analysis of the Dataplanes, if the caller has it.
        """
        dataplanes = dataplanes or analyze_dataplanes(context)
        diagnostics = [*self._analyze_documents(context), *self._match_policies(context, dataplanes)]
        diagnostics += [found for category, found in dataplanes.findings if category is self._category]
        for analyzer in select(Needs.RELATED, Needs.VIEW, category=self._category):
            for kind in analyzer.inputs:
                if kind == "Dataplane":
                    continue
                for resource in context.view.list(kind):
                    diagnostics += _reported(analyzer, resource, context)
        # All instances of a service may lead to the same diagnostic.
        return list(dict.fromkeys(diagnostics))

    def _analyze_documents(self, context: AnalysisContext) -> Iterator[Diagnostic]:
        """Yield the diagnostics of single documents. They are cached until the resource or its Mesh changes."""
        cache = {}
        budgets: dict[str, Budget] = defaultdict(Budget)
        for kind in _input_kinds(Needs.DOCUMENT, self._category):
            for resource in context.view.list(kind):
                inputs = (resource, context.view.get("Mesh", "", resource.mesh))
                cached = self._by_document.get(resource.key)
                if cached is None or cached.inputs != inputs:
                    diagnostics = budgets[resource.mesh].run(self._analyze, resource, context, Needs.DOCUMENT)
                    if diagnostics is None and budgets[resource.mesh].is_spent:
                        # Other documents took its share, so the next run analyzes it.
                        continue
                    # Its own overrun is cached, so that a costly document cannot delay every run.
                    cached = _Cached(inputs, diagnostics or [])
                cache[resource.key] = cached
                yield from cached.diagnostics
        self._by_document = cache

    def _match_policies(self, context: AnalysisContext, dataplanes: DataplaneResults) -> Iterator[Diagnostic]:
        """Yield the diagnostics from matching policies against proxies. They are cached for each mesh."""
        cache = {}
        shapes = defaultdict(set)
        for name, shape in dataplanes.shapes:
            shapes[name].add(shape)
        for mesh in context.view.list("Mesh"):
            inputs = (shapes[mesh.name], _matching_inputs(context.view, mesh))
            cached = self._by_mesh.get(mesh.name)
            if cached is None or cached.inputs != inputs:
                cached = _Cached(inputs, list(self._match_mesh(context, mesh.name)))
            cache[mesh.name] = cached
            yield from cached.diagnostics
        self._by_mesh = cache

    def _match_mesh(self, context: AnalysisContext, mesh: str) -> Iterator[Diagnostic]:
        # Each mesh has its own budget, so that a costly one cannot hide the problems of the others.
        budget = Budget()
        for kind in _input_kinds(Needs.PROXIES, self._category):
            for resource in context.view.list(kind, mesh):
                yield from budget.run(self._analyze, resource, context, Needs.PROXIES) or ()

    def _analyze(self, resource: Resource, context: AnalysisContext, needs: Needs) -> list[Diagnostic]:
        diagnostics: list[Diagnostic] = []
        for analyzer in select(needs, kind=resource.kind, category=self._category):
            if resource.kind in analyzer.inputs:
                diagnostics += _reported(analyzer, resource, context)
        return diagnostics


def _input_kinds(needs: Needs, category: Category | None = None) -> list[str]:
    return sorted({kind for analyzer in select(needs, category=category) for kind in analyzer.inputs})


def _matching_inputs(view: Reader, mesh: Resource) -> tuple[Any, ...]:
    """Return the data that policy matching reads in a mesh besides its proxies, to validate a cached result."""
    referenced_kinds = ("MeshIdentity", "MeshTrust", "MeshExternalService", "MeshMultiZoneService")
    documents = [
        (kind, resource.name, resource.labels, resource.spec)
        for kind in (*_input_kinds(Needs.PROXIES), *referenced_kinds)
        for resource in view.list(kind, mesh.name)
    ]
    services = [
        (service.name, service.labels, service.spec.selector, service.spec.ports, service.spec.identities)
        for service in view.list("MeshService", mesh.name)
    ]
    secrets = [secret.name for secret in view.list("Secret", mesh.name)]
    gateways = [gateway.spec for gateway in view.list("MeshGateway")]
    remote_services = [
        [service.tags for service in ingress.spec.available_services] for ingress in view.list("ZoneIngress")
    ]
    unmeshed = [(group.labels, group.ports) for group in unmeshed_groups(view, mesh.name) if group.addresses]
    ingresses = (
        advertised_addresses(view, mesh.name),
        resolved_hosts(view, mesh.name),
        UNREACHABLE_ZONES.get(view, mesh.name),
    )
    # Finishing an upgrade can change the precedence of policies.
    version = cluster_version(view)
    return mesh, documents, services, secrets, gateways, remote_services, unmeshed, ingresses, version
