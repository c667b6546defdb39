"""Analyzers of destinations that callers cannot reach: declared outbounds, and external services."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.analysis.context import AnalysisContext
from mesh.analysis.diagnostic import Diagnostic, about
from mesh.analysis.registry import Category, Needs, analyzer, verbatim
from mesh.proxies.coverage import has_issuing_identity, has_mesh_ca, intended_identity
from mesh.proxies.external_access import STANDS_FOR, is_unreachable
from mesh.resource import MESH, ZONE, Resource

_OTHER_MESH = (
    "has no effect: the gateway of another mesh accepts only certificates of Mesh.mtls; "
    "enable mtls in this mesh, and make sure that no MeshIdentity selects this proxy"
)
_OTHER_ZONE = (
    "has no endpoints: other zones are reachable only with mTLS; "
    "enable mtls in this mesh, or add a MeshIdentity"
)


@analyzer("outbound-without-mtls", inputs=["Dataplane"], needs=Needs.RELATED, wording=verbatim)
def check_outbound_certificates(dataplane: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report an outbound to another zone without mTLS, or to another mesh without a certificate from `Mesh.mtls`."""
    view = context.view
    mesh = dataplane.mesh
    networking = dataplane.spec.networking
    for number, outbound in enumerate(networking.outbound if networking else ()):
        ref = outbound.backend_ref
        if outbound.tags and outbound.tags.get(MESH, mesh) != mesh:
            if not has_mesh_ca(view, mesh) or intended_identity(view, dataplane) is not None:
                yield _without_mtls(dataplane, number, _OTHER_MESH)
        elif ref is not None and ref.labels and ref.kind == "MeshService":
            is_remote = ref.labels.get(ZONE, dataplane.zone) != dataplane.zone
            if is_remote and not has_mesh_ca(view, mesh) and not has_issuing_identity(view, mesh):
                yield _without_mtls(dataplane, number, _OTHER_ZONE)


def _without_mtls(dataplane: Resource, number: int, reason: str) -> Diagnostic:
    warning = f"networking.outbound[{number}]: {reason}"
    return about(dataplane, "outbound-without-mtls", "has an outbound that cannot work", warning)


@analyzer(
    "service-tag-taken",
    inputs=["MeshExternalService"],
    needs=Needs.RELATED,
    category=Category.ADVICE,
    wording=verbatim,
)
def check_service_tag(service: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report an external service that receives the calls for a service inside the mesh."""
    tag = service.labels.get(STANDS_FOR)
    if tag and context.view.lookup("dataplane_by_service", service.mesh, tag):
        warning = (
            f'labels["{STANDS_FOR}"]: Dataplanes have the service tag {tag!r}, too; their callers now reach this '
            "external service instead, outside the mesh; remove the label if that is not intended"
        )
        yield about(service, "service-tag-taken", "replaces a service of the mesh", warning)


def _egress_warning(service: Resource, problem: Diagnostic) -> str:
    return f"no proxy can reach it; {problem.remedy}"


@analyzer("no-egress", inputs=["MeshExternalService"], needs=Needs.VIEW, wording=_egress_warning)
def check_egress(service: Resource, context: AnalysisContext) -> Iterator[Diagnostic]:
    """Report an external service that has no egress, and allows no direct connections."""
    if is_unreachable(context.view, service):
        yield about(service, "no-egress", "is unreachable: it has no egress")
