"""The cluster of a destination for gRPC, and its endpoints."""

from collections.abc import Iterator
from typing import Any

from mesh.work import spend
from xds import proto
from xds.encode import (
    LocalityEndpoints,
    empty_assignment,
    encode_assignment,
    routing_of,
    socket_endpoint_frame,
)
from xds.engine import Context, Query, derivation
from xds.envoy.draft import ADS, Draft, encode_draft, named_extension, wrap_value
from xds.envoy.messages import cluster
from xds.envoy.policies import circuitbreaker, loadbalancing
from xds.grpc import tls
from xds.model.outbound import Backend
from xds.types import CHECKED, CLUSTER, ENDPOINT, Encoded

_POLICIES = "envoy.extensions.load_balancing_policies."
# The defaults of Envoy, with both detectors off. Node has no defaults, and ignores an update that adds a setting.
_DETECTORS = {
    "enforcing_success_rate": 0,
    "success_rate_minimum_hosts": 5,
    "success_rate_request_volume": 100,
    "success_rate_stdev_factor": 1900,
    "enforcing_failure_percentage": 0,
    "failure_percentage_minimum_hosts": 5,
    "failure_percentage_request_volume": 50,
    "failure_percentage_threshold": 85,
}
_WEIGHTS_TOTAL = 1_000_000
_OF_OUTLIERS = ("interval", "base_ejection_time", "max_ejection_percent", *_DETECTORS)


@derivation
def client_cluster(ctx: Context, backend: Backend) -> Encoded:
    """Return a destination's cluster, with load reporting (LRS) so that the calls appear on the service map."""
    of_sidecar = cluster.base(backend.name, "EDS")
    for edit in (circuitbreaker.edit_backend, loadbalancing.edit_backend):
        edit(of_sidecar, backend)
    draft: Draft = {
        "name": backend.name,
        "type": "EDS",
        "eds_cluster_config": {"eds_config": ADS},
        "lrs_server": {"self": {}},
        **_algorithm(of_sidecar),
    }
    if backend.tls is not None:
        draft["transport_socket"] = tls.client_socket(backend.tls)
    if limit := cluster.thresholds(of_sidecar).get("max_requests"):
        draft["circuit_breakers"] = {"thresholds": [{"max_requests": limit}]}
    defaults = {name: wrap_value(value) for name, value in _DETECTORS.items()}
    outliers = defaults | of_sidecar.get("outlier_detection", {})
    draft["outlier_detection"] = {name: outliers[name] for name in _OF_OUTLIERS if name in outliers}
    return encode_draft(CLUSTER, draft)


def _algorithm(of_sidecar: Draft) -> Draft:
    """The load-balancing algorithm; round robin in place of one that gRPC lacks."""
    if of_sidecar.get("lb_policy") == "RING_HASH":
        sizes = {
            key: value for key, value in of_sidecar.get("ring_hash_lb_config", {}).items() if "size" in key
        }
        return {"lb_policy": "RING_HASH", "ring_hash_lb_config": sizes}
    if of_sidecar.get("lb_policy") != "LEAST_REQUEST":
        return {}
    count = {
        key: value for key, value in of_sidecar.get("least_request_lb_config", {}).items() if "count" in key
    }
    choices = _policy_list(("least_request.v3.LeastRequest", count), ("round_robin.v3.RoundRobin", {}))
    by_locality = ("wrr_locality.v3.WrrLocality", {"endpoint_picking_policy": choices})
    return {"load_balancing_policy": _policy_list(by_locality)}


def _policy_list(*policies: tuple[str, Draft]) -> Draft:
    """Return a LoadBalancingPolicy with several algorithms. A client uses the first that it supports."""
    extensions = (named_extension(name, _POLICIES + name, fields) for name, fields in policies)
    return {"policies": [{"typed_extension_config": extension} for extension in extensions]}


@derivation
def empty_cluster(ctx: Context, name: str) -> Encoded:
    """Return a cluster that has only a name. It is for the runner, and no route leads to it."""
    return encode_draft(CLUSTER, {"name": name})


@derivation
def no_endpoints(ctx: Context, name: str) -> Encoded:
    """Return an assignment with which all calls fail at once."""
    return empty_assignment(name)


@derivation
def client_assignment(ctx: Context, of_sidecar: Query) -> Encoded:
    """Convert a sidecar's assignment for gRPC: every locality gets a weight, and priorities have no gaps.

    Unreachable endpoints need no health check as in a sidecar, because gRPC only uses endpoints that it is connected
    to.
    """
    encoded: Encoded = ctx.derive(of_sidecar)
    spend(len(encoded.body) // 64)
    localities = list(filter(_serving, proto.parse(proto.msg_of_url(ENDPOINT), encoded.body).endpoints))
    # Weights that a policy gives to localities are small numbers, and may have to be divided among versions.
    scale = max(1, _WEIGHTS_TOTAL // max(1, sum(group.load_balancing_weight.value for group in localities)))
    if all(
        len({endpoint.load_balancing_weight.value for endpoint in _serving(one)}) == 1 for one in localities
    ):
        scale = 1
    ranks = {priority: rank for rank, priority in enumerate(sorted({group.priority for group in localities}))}
    parts = [part for locality in localities for part in _weighted(locality, ranks[locality.priority], scale)]
    return encode_assignment(encoded.name.removesuffix(CHECKED), parts, routing=routing_of(encoded.version))


def _serving(locality: Any) -> list[Any]:
    """The endpoints of a locality without those on standby, which alone have a health status."""
    return [endpoint for endpoint in locality.lb_endpoints if not endpoint.health_status]


def _weighted(locality: Any, priority: int, scale: int) -> Iterator[LocalityEndpoints]:
    """Split a locality into one per endpoint weight, each weighted by the total of its endpoints.

    gRPC's round robin ignores endpoint weights.
    """
    own = locality.load_balancing_weight.value * scale
    by_weight: dict[int, list[bytes]] = {}
    for endpoint in _serving(locality):
        address, weight = endpoint.endpoint.address.socket_address, endpoint.load_balancing_weight.value or 1
        frame = socket_endpoint_frame(address.address, address.port_value)
        by_weight.setdefault(weight, []).append(frame)
    total = sum(weight * len(frames) for weight, frames in by_weight.items())
    for weight, frames in sorted(by_weight.items()):
        sub_zone = f"{locality.locality.sub_zone}/{weight}"
        share = max(1, (own or total) * weight * len(frames) // total)
        yield LocalityEndpoints(tuple(frames), locality.locality.zone, priority, share, sub_zone)
