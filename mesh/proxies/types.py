"""The types of proxies: their names in requests, node metadata and tokens, and their kinds.

Imports no kind, because the data-plane runner needs only the names.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

SIDECAR = "dataplane"  # also gateways

KIND_OF_TYPE: Mapping[str, str] = MappingProxyType(
    {SIDECAR: "Dataplane", "ingress": "ZoneIngress", "egress": "ZoneEgress"}
)
TYPE_OF_KIND: Mapping[str, str] = MappingProxyType({kind: name for name, kind in KIND_OF_TYPE.items()})
ZONE_PROXY_TYPES = tuple(name for name in KIND_OF_TYPE if name != SIDECAR)
INSIGHT_OF_KIND: Mapping[str, str] = MappingProxyType({kind: f"{kind}Insight" for kind in TYPE_OF_KIND})


def type_in(metadata: Mapping[str, Any]) -> str:
    """Return the proxy type in a node's metadata, which may be unknown; a sidecar if there is none."""
    return str(metadata.get("dataplane.proxyType") or SIDECAR)


# In the metadata of a node whose runner has a cached configuration: the restore epochs of that, separated by spaces.
CACHED_EPOCHS = "cachedEpochs"

# Announced by a runner without an Envoy, and repeated in the response of a control plane that serves such runners.
PROXYLESS_FEATURE = "feature-proxyless"
# Ends the name under which such a runner asks for routes on behalf of gRPC's C core (xds/grpc/client.py).
FOR_CORE = "#c-core"
# In the bootstrap of gRPC: the certificate provider, and the name of the listener of a server at an address.
CERTIFICATE_PROVIDER = "mesh"
SERVER_LISTENER = "grpc/server?xds.resource.listening_address=%s"
# The restore epoch travels in the version of a cluster. Such a runner always asks for this one, also if nobody dials.
EPOCH_CLUSTER = "raftmesh:epoch"
