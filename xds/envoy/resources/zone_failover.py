"""Moves the requests for a MeshMultiZoneService to other zones while those serve them better.

Outlier detection notices neither a slow response nor a request that its client cancels, and it fails over even to a
zone that denies the caller. So a filter, zone_failover.lua, compares the local endpoints with the remote ones, and
selects one of these two subsets when Envoy's priorities would choose badly.

A default `perTryTimeout` or hedging would cancel or repeat the requests of a healthy, slow service. Longer ejections
would delay the return, and health checks would be sent by every caller at all times. The threads cannot share their
best latency in a gauge, because lean statistics exclude it. A zone that has lost its link to Global is not avoided,
because it usually still serves.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from importlib import resources

import msgspec

from mesh.naming import FAILING_HEADER
from mesh.work import spend
from xds.encode import LB_METADATA, tagged_frame
from xds.envoy.draft import Draft, Fields, Typed, named_extension
from xds.envoy.messages.hcm import LUA
from xds.model.inputs.endpoints import Endpoint
from xds.model.inputs.facts import is_http
from xds.model.inputs.localities import ClientLocality, spreads_over_zones
from xds.model.outbound import Backend, FailoverClusters

FILTER = "raftmesh.zone_failover"
SUBSET_TAG = "raftmesh.io/locality"
OUTCOME_HEADER = "x-raftmesh-outcome"
"""Passes a response's subset, latency and failure mark from the router to the filter, which removes it."""

_WORK_PER_ENDPOINT = 10
_SCRIPT_NAME = "breaker"
_OUTCOME = f"%UPSTREAM_METADATA({LB_METADATA}:{SUBSET_TAG})%,%RESPONSE_DURATION%,%RESP({FAILING_HEADER})%"
SCRIPT = f"""\
local LB_METADATA = "{LB_METADATA}"
local SUBSET_TAG = "{SUBSET_TAG}"
local OUTCOME_HEADER = "{OUTCOME_HEADER}"
{resources.files(__package__).joinpath("zone_failover.lua").read_text()}"""


def with_failover(
    backend: Backend, place: ClientLocality, *, may_leave: bool
) -> tuple[Backend, ClientLocality]:
    """Enable the default failover of a MeshMultiZoneService, unless a policy has replaced it.

    Args:
        may_leave: Whether the client may have to choose between local and remote endpoints.
    """
    if not place.ejects_by_default or spreads_over_zones(place):
        return backend, place
    if not is_http(backend.protocol):
        # A TCP proxy cannot tell a denial from a served connection, so it would never leave a zone that denies it.
        return backend, replace(place, exhausts_own_zone=True)
    # An open connection gets new routes, but no new filter. So the filter is there before a second zone needs it.
    backend = msgspec.structs.replace(backend, needs_failover_filter=True, has_zone_subsets=may_leave)
    return backend, replace(place, has_zone_subsets=may_leave)


def with_subset_tags(endpoints: Sequence[Endpoint], zone: str) -> Iterator[Endpoint]:
    """Yield the endpoints, tagged as local or remote for clients in a zone."""
    spend(_WORK_PER_ENDPOINT * len(endpoints))
    for endpoint in endpoints:
        # A subset would use these as soon as it had no others.
        if endpoint.unreachable or endpoint.is_last_resort:
            yield endpoint
        else:
            subset = "local" if endpoint.zone in ("", zone) else "remote"
            yield endpoint._replace(frame=tagged_frame(endpoint.frame, SUBSET_TAG, subset))


def http_filter() -> Draft:
    """Return the filter that selects a subset. It runs no script for a route that does not enable it."""
    return named_extension(FILTER, LUA, {"source_codes": {_SCRIPT_NAME: {"inline_string": SCRIPT}}})


def enable_filter(route: Draft, clusters: FailoverClusters) -> None:
    """Enable the filter for those requests of an Envoy route that go to a cluster with subsets."""
    enabled = {name for name, has_subsets in clusters if has_subsets}
    action = route.get("route", {})
    if action.get("cluster") in enabled:
        _enable(route, action["cluster"])
    for share in action.get("weighted_clusters", {}).get("clusters", ()):
        if share["name"] in enabled:
            _enable(share, share["name"])


def _enable(target: Draft, cluster: str) -> None:
    """Edit a route or one of its weighted clusters."""
    config = {"name": _SCRIPT_NAME, "filter_context": Fields({"cluster": cluster})}
    target.setdefault("typed_per_filter_config", {})[FILTER] = Typed(f"{LUA}PerRoute", config)
    outcome = {
        "header": {"key": OUTCOME_HEADER, "value": _OUTCOME},
        "append_action": "OVERWRITE_IF_EXISTS_OR_ADD",
    }
    # Envoy adds this header before the route configuration removes the failure mark.
    target.setdefault("response_headers_to_add", []).append(outcome)
