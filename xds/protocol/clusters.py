"""Read the properties that affect the order of responses from an encoded cluster."""

from functools import lru_cache
from typing import Any

from xds.demand_requests import LISTENERS_METADATA
from xds.proto import msg
from xds.types import Encoded


# Not by the body, which each stream would have to copy and hash.
@lru_cache(maxsize=4096)
def _facts(cluster: Encoded) -> tuple[str | None, bool]:
    message: Any = msg("envoy.config.cluster.v3.Cluster").FromString(cluster.body)
    if not message.HasField("eds_cluster_config"):
        return None, False
    return str(message.eds_cluster_config.service_name or message.name), not message.health_checks


def endpoints_of(cluster: Encoded) -> str | None:
    """Return the name under which a cluster subscribes to endpoints; None if it does not use EDS."""
    return _facts(cluster)[0]


def is_warm_with_endpoints(cluster: Encoded) -> bool:
    """Whether a cluster can be used as soon as it has endpoints. With active health checks, it waits for the first."""
    return _facts(cluster)[1]


@lru_cache(maxsize=1024)
def listeners_needed_by(answer: bytes) -> tuple[str, ...]:
    """Return the listeners to which the cluster that answers an on-demand request hands its connections."""
    message: Any = msg("envoy.config.cluster.v3.Cluster").FromString(answer)
    return tuple(message.metadata.filter_metadata[LISTENERS_METADATA].fields)
