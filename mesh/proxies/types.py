"""The types of proxies: their names in requests, node metadata and tokens, and their kinds.

Imports no kind, because the data-plane runner needs only the names.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

SIDECAR = "dataplane"  # also gateways
EGRESS_SERVICE = "zone-egress"
"""The service name with which an egress identifies itself to the proxies of a mesh."""

KIND_OF_TYPE: Mapping[str, str] = MappingProxyType(
    {SIDECAR: "Dataplane", "ingress": "ZoneIngress", "egress": "ZoneEgress"}
)
TYPE_OF_KIND: Mapping[str, str] = MappingProxyType({kind: name for name, kind in KIND_OF_TYPE.items()})
ZONE_PROXY_TYPES = tuple(name for name in KIND_OF_TYPE if name != SIDECAR)
INSIGHT_OF_KIND: Mapping[str, str] = MappingProxyType({kind: f"{kind}Insight" for kind in TYPE_OF_KIND})


def type_in(metadata: Mapping[str, Any]) -> str:
    """Return the proxy type in a node's metadata, which may be unknown; a sidecar if there is none."""
    return str(metadata.get("dataplane.proxyType") or SIDECAR)


# The node metadata key for the restore epochs of a runner's cached configuration, separated by spaces.
CACHED_EPOCHS = "cachedEpochs"
# Likewise, the newest watermarks in that configuration.
CACHED_WATERMARKS = "cachedWatermarks"
# The version of an xDS resource has the form HASH[!WATERMARK][@EPOCH].
WATERMARK_SEPARATOR = "!"


def split_watermark(version: str) -> tuple[str, str]:
    """Return an xDS version without its watermark, and the watermark, which is "" if it has none."""
    before, _, rest = version.partition(WATERMARK_SEPARATOR)
    watermark, separator, epoch = rest.partition("@")
    return before + separator + epoch, watermark


# In the load report of a proxyless workload, the drop category "raftmesh.probe;REASON;ADDRESS;ZONE" is a failed probe.
PROBE_CATEGORY = "raftmesh.probe"
# The suffix of the name under which a proxyless runner requests routes for gRPC's C core (xds/grpc/client.py).
FOR_CORE = "#c-core"
# In the bootstrap of gRPC: the certificate provider, and the name of the listener of a server at an address.
CERTIFICATE_PROVIDER = "mesh"
SERVER_LISTENER = "grpc/server?xds.resource.listening_address=%s"
# The cluster whose version carries the restore epoch. A proxyless runner always subscribes to it, even if idle.
EPOCH_CLUSTER = "raftmesh:epoch"

# So many replaced Envoys of a proxy may still finish their connections. Each takes about 75 MB.
# A further upgrade fails, because stopping one of them would close allowed connections.
OLD_ENVOYS_MAX = 3

# By these values, a host's redirection rules recognize Envoy's connections to the application. The rules
# may be of another release than the control plane, so the values never change.

# The TTL, or IPv6 hop limit, of health probes. Unlike a firewall mark, it can be set without a capability.
PROBE_TTL = 77
# The firewall mark of connections from the client's address. It has none of the bits that kube-proxy uses.
ORIGINAL_SOURCE_MARK = 0x56
# The name of a filter chain that only the inbound listeners at floating addresses have.
OWN_CALLS_CHAIN = "own_calls"
