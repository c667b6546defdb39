"""Analyzers of the mesh-wide settings that nobody has chosen: plaintext, timeouts, outlier detection and loading."""

from collections.abc import Iterator

from msgspec.structs import replace

from cp.proxies.loading.reported import redirects_outbounds, reported_client
from mesh.analysis.analyzers.matching import hazards_of
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Category, Needs, analyzer
from mesh.documents.codec import DEFAULT_MESH
from mesh.documents.ownership import SOURCE_KIND
from mesh.kinds.base import required
from mesh.kinds.common import ports_of
from mesh.kinds.mesh import MESH, Mesh, restricts_outbound
from mesh.kinds.proxies.dataplane import DATAPLANE, Dataplane
from mesh.policy.fallbacks import CIRCUIT_BREAKER
from mesh.proxies.coverage import has_mtls
from mesh.proxies.layout import DESTINATION_KINDS
from mesh.resource import INITIAL_IDENTITY, Resource
from mesh.view import View
from observe.diagnosis.inputs import ClusterState

# The memory that one port of a destination takes in Envoy, rounded down.
DESTINATION_KB = 100
# The number of destinations that a workload is assumed to call.
CALLED_DESTINATIONS = 10
# The smallest saving per proxy that is worth advice: about the memory of a proxy with few destinations.
SAVED_MB_MIN = 10


@analyzer("plaintext-mesh", needs=Needs.CLUSTER, category=Category.ADVICE)
def check_plaintext(state: ClusterState) -> Iterator[Diagnostic]:
    """Report an initial mesh that publishes applications without mTLS, although nobody has asked for that."""
    defaults, mesh = state.config.defaults, MESH.get(state.view, "", DEFAULT_MESH)
    if mesh is None or not defaults.mtls or defaults.skip_mesh_creation or has_mtls(state.view, mesh.name):
        return
    # A Mesh that a user has written asks for plaintext.
    is_ours = INITIAL_IDENTITY in mesh.labels or (
        mesh.created_ms == mesh.modified_ms and SOURCE_KIND not in mesh.labels
    )
    proxies = DATAPLANE.list(state.view, mesh.name)
    if is_ours and any(required(proxy.spec.networking).inbound for proxy in proxies):
        yield about(
            mesh, "plaintext-mesh", "has no mTLS: everybody who can reach a proxy can call its application"
        )


@analyzer("cuts-streams", needs=Needs.CLUSTER)
def check_implicit_timeout(state: ClusterState) -> Iterator[Diagnostic]:
    """Report a mesh with HTTP calls in which no policy replaces the implicit request timeout."""
    for mesh in MESH.list(state.view):
        if hazard := hazards_of(state.context, mesh.name).of_mesh():
            yield replace(about(mesh, hazard.code, hazard.message), zone="", remedy=hazard.remedy)


@analyzer("no-outlier-detection", needs=Needs.CLUSTER, category=Category.ADVICE)
def check_outlier_detection(state: ClusterState) -> Iterator[Diagnostic]:
    """Report a mesh in which no policy enables or disables outlier detection."""
    for mesh in MESH.list(state.view):
        if CIRCUIT_BREAKER in (mesh.spec.skip_creating_initial_policies or ()):
            continue
        entries = (
            entry for policy in state.view.list(CIRCUIT_BREAKER, mesh.name) for entry in policy.spec.to
        )
        if all(entry.default.outlier_detection is None for entry in entries):
            advice = about(mesh, "no-outlier-detection", "lets callers keep using a failing or slow instance")
            yield replace(advice, remedy=f"{advice.remedy} --mesh {mesh.name}")


@analyzer("loads-all", needs=Needs.CLUSTER, category=Category.ADVICE)
def check_loading(state: ClusterState) -> Iterator[Diagnostic]:
    """Report a large mesh whose proxies would save memory by loading destinations on demand."""
    if state.context.is_global:
        return
    view = state.view
    for mesh in MESH.list(view):
        if _sets_loading_mode(mesh.spec) or restricts_outbound(
            state.config.defaults.restrict_outbound, is_3_0=mesh.spec.is_3_0
        ):
            continue
        destinations = _count_destinations(view, mesh)
        saved_mb = (destinations - CALLED_DESTINATIONS) * DESTINATION_KB // 1000
        if saved_mb < SAVED_MB_MIN:
            continue
        if count := sum(_loads_all(view, dataplane) for dataplane in DATAPLANE.list(view, mesh.name)):
            detail = (
                f"all {destinations:,} destinations are loaded by {count:,} {'proxy' if count == 1 else 'proxies'}; "
                f"on-demand loading would save roughly {saved_mb:,} MB in each, {saved_mb * count:,} MB in all"
            )
            yield about(mesh, "loads-all", "uses more memory than necessary", detail)


def _count_destinations(view: View, mesh: Resource[Mesh]) -> int:
    """Return the number of service ports and service tags that a proxy loads by default."""
    mode = mesh.spec.mesh_services_mode
    kinds = () if mode == "ReachableBackends" else DESTINATION_KINDS
    count = sum(len(ports_of(service)) for kind in kinds for service in view.list(kind, mesh.name))
    if mode != "Exclusive":
        count += len(
            {tag for dataplane in DATAPLANE.list(view, mesh.name) for tag in dataplane.spec.services}
        )
    return count


def _sets_loading_mode(mesh: Mesh) -> bool:
    return bool(mesh.networking and mesh.networking.outbound and mesh.networking.outbound.loading)


def _loads_all(view: View, dataplane: Resource[Dataplane]) -> bool:
    own = required(dataplane.spec.networking).transparent_proxying
    declares = own is not None and (
        own.reachable_backends is not None or own.reachable_services or own.loading
    )
    return not declares and redirects_outbounds(dataplane, reported_client(view, dataplane))
