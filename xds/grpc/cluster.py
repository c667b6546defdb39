"""The cluster of a destination for gRPC, and its endpoints."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from mesh.work import spend
from xds import proto
from xds.encode import LocalityEndpoints, empty_assignment, encode, encode_assignment, socket_endpoint_frame
from xds.engine import Context, Query, derivation
from xds.envoy.draft import ADS, Draft, named_extension, serialized, wrap_value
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
    """Return the cluster of a destination. The client reports its calls, which puts them on the map."""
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
    return encode(CLUSTER, backend.name, serialized(cluster.CLUSTER, draft))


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
    choices = _first_known(("least_request.v3.LeastRequest", count), ("round_robin.v3.RoundRobin", {}))
    by_locality = ("wrr_locality.v3.WrrLocality", {"endpoint_picking_policy": choices})
    return {"load_balancing_policy": _first_known(by_locality)}


def _first_known(*policies: tuple[str, Draft]) -> Draft:
    """A list of algorithms, of which a client uses the first that it has."""
    extensions = (named_extension(name, _POLICIES + name, fields) for name, fields in policies)
    return {"policies": [{"typed_extension_config": each} for each in extensions]}


@derivation
def empty_cluster(ctx: Context, name: str) -> Encoded:
    """Return a cluster that has only a name. It is for the runner, and no route leads to it."""
    return encode(CLUSTER, name, proto.serialize(proto.msg("envoy.config.cluster.v3.Cluster")(name=name)))


@derivation
def no_endpoints(ctx: Context, name: str) -> Encoded:
    """Return an assignment with which all calls fail at once."""
    return empty_assignment(name)


@derivation
def client_assignment(ctx: Context, of_sidecar: Query) -> Encoded:
    """Return the endpoints of a sidecar's assignment, in localities that all have a weight, at priorities without gaps.

    gRPC only uses endpoints to which it is connected, which is what a sidecar checks unreachable endpoints for.
    """
    encoded: Encoded = ctx.derive(of_sidecar)
    spend(len(encoded.body) // 64)
    localities = list(filter(_serving, proto.parse(proto.msg_of_url(ENDPOINT), encoded.body).endpoints))
    # Weights that a policy gives to localities are small numbers, and may have to be divided among versions.
    scale = max(1, _WEIGHTS_TOTAL // max(1, sum(each.load_balancing_weight.value for each in localities)))
    if all(len({each.load_balancing_weight.value for each in _serving(one)}) == 1 for one in localities):
        scale = 1
    ranks = {priority: rank for rank, priority in enumerate(sorted({each.priority for each in localities}))}
    parts = [part for locality in localities for part in _weighted(locality, ranks[locality.priority], scale)]
    return encode_assignment(encoded.name.removesuffix(CHECKED), parts)


def _serving(locality: Any) -> list[Any]:
    """The endpoints of a locality without those on standby, which alone have a health status."""
    return [endpoint for endpoint in locality.lb_endpoints if not endpoint.health_status]


def _weighted(locality: Any, priority: int, scale: int) -> Iterator[LocalityEndpoints]:
    """Round robin ignores the weights of endpoints, so those of each weight are a locality with the sum of them."""
    own = locality.load_balancing_weight.value * scale
    by_weight: dict[int, list[bytes]] = {}
    for each in _serving(locality):
        address, weight = each.endpoint.address.socket_address, each.load_balancing_weight.value or 1
        frame = socket_endpoint_frame(address.address, address.port_value)
        by_weight.setdefault(weight, []).append(frame)
    total = sum(weight * len(frames) for weight, frames in by_weight.items())
    for weight, frames in sorted(by_weight.items()):
        sub_zone = f"{locality.locality.sub_zone}/{weight}"
        share = max(1, (own or total) * weight * len(frames) // total)
        yield LocalityEndpoints(tuple(frames), locality.locality.zone, priority, share, sub_zone)
