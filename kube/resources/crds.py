"""The custom kinds of `kuma.io/v1alpha1`. scripts/reference/crds.py generates their CRDs for the chart."""

from collections.abc import Mapping

from kube.api.objects import ApiKind
from mesh.admission.custom_resources import GROUP, VERSION, is_custom
from mesh.documents.kubernetes import CLUSTER_SCOPED
from mesh.registry import KINDS

CUSTOM_KINDS: Mapping[str, ApiKind] = {
    name: ApiKind(GROUP, VERSION, name, kind.path.replace("-", ""), name not in CLUSTER_SCOPED)
    for name, kind in KINDS.items()
    if is_custom(kind)
}
"""The kinds whose objects are copied into the log, by name."""
CONTAINER_PATCH = ApiKind(GROUP, VERSION, "ContainerPatch", "containerpatches")
