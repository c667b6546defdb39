"""Refuses the fields and values that need a newer cluster version, because an older replica would ignore them."""

from collections.abc import Iterator

from mesh.errors import FieldError
from mesh.features import Feature
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.dataplane_networking import reachable_refs
from mesh.kinds.traffic.meshhttproute import MeshHTTPRoute, backend_filter_paths
from mesh.reader import Reader
from mesh.resource import Resource


def feature_errors(resource: Resource, reader: Reader) -> Iterator[FieldError]:
    """Yield an error for each part of a resource whose feature is not enabled in this cluster."""
    for path, feature in gated_fields(resource.spec):
        if refusal := feature.refusal(reader):
            yield FieldError(path, refusal)


def gated_fields(spec: object) -> Iterator[tuple[str, Feature]]:
    """Yield the path of each field of a spec that needs a feature, and that feature."""
    if isinstance(spec, MeshHTTPRoute):
        yield from ((path, Feature.BACKEND_FILTERS) for path in backend_filter_paths(spec))
    elif isinstance(spec, Dataplane) and spec.networking is not None:
        for path, ref in reachable_refs(spec.networking):
            if ref.selects_all:
                yield path, Feature.REACHABLE_KINDS
        if spec.networking.checks:
            yield "networking.checks", Feature.CHECKS
