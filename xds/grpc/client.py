"""The listener that a gRPC client asks for by the name that it dials, and its routes."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from mesh.formats import regexes
from mesh.formats.durations import parse_ns
from mesh.kinds.traffic import meshtimeout
from mesh.proxies.types import FOR_CORE
from mesh.work import spend
from xds.encode import encode
from xds.engine import Context, derivation
from xds.envoy.draft import (
    ADS,
    Draft,
    Typed,
    duration_ns,
    encode_draft,
    fraction,
    named_extension,
    serialized,
    wrap_value,
)
from xds.envoy.messages import hcm
from xds.envoy.messages.routes import header_matcher
from xds.envoy.policies import loadbalancing, retry
from xds.model.inputs.policy_config import config_of
from xds.model.outbound import Outbound
from xds.model.routes import CATCH_ALL, PERCENTAGE, Route, Split
from xds.types import LISTENER, ROUTE, Encoded

MANAGER = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager"
ROUTER = named_extension("envoy.filters.http.router", "envoy.extensions.filters.http.router.v3.Router")
NOWHERE = "system_nowhere"
"""A cluster without endpoints, for the calls that have to fail. Not every implementation accepts a direct response."""
CORE_EARLY_NS = 2_000_000_000
"""gRPC's C core ends a call up to this much before `max_stream_duration`, so that 1 s would fail every call."""
_RETRIABLE = ("cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable")


@derivation
def api_listener(ctx: Context, outbound: Outbound) -> Encoded:
    """Return the API listener for one of the names under which a destination can be dialed."""
    manager = {
        "rds": {"config_source": ADS, "route_config_name": outbound.route_config},
        "http_filters": [ROUTER],
    }
    draft = {"name": outbound.name, "api_listener": {"api_listener": Typed(MANAGER, manager)}}
    return encode_draft(LISTENER, draft)


@derivation
def client_routes(ctx: Context, outbound: Outbound, for_core: bool) -> Encoded:
    """Return a destination's route configuration.

    Args:
        for_core: Return the variant for gRPC's C core, which has its own resource name but the same `name` field.
    """
    drafts = []
    for route in outbound.routes:
        action = _target(route, outbound) | _policies(route, outbound, CORE_EARLY_NS if for_core else 0)
        drafts += [{"match": match, "route": action} for match in _matches(msgspec.json.decode(route.match))]
    if not drafts or drafts[-1]["match"] != {"prefix": CATCH_ALL[0]["path"]["value"]}:
        drafts.append({"match": {"prefix": "/"}, "route": {"cluster": NOWHERE}})
    host = {"name": outbound.virtual_host, "domains": ["*"], "routes": drafts}
    body = serialized(hcm.ROUTES, {"name": outbound.route_config, "virtual_hosts": [host]})
    return encode(ROUTE, outbound.route_config + (FOR_CORE if for_core else ""), body)


def _matches(match: Mapping[str, Any]) -> Iterator[Draft]:
    """Yield the RouteMatch for a route's match, unless no gRPC call (a POST without a query) can satisfy it."""
    spend(30)
    if match.get("queryParams") or match.get("method") not in (None, "POST"):
        return
    draft: Draft = {}
    if headers := match.get("headers"):
        draft["headers"] = [_header(header) for header in headers]
    if percentage := match.get(PERCENTAGE):
        draft["runtime_fraction"] = {"default_value": fraction(percentage)}
    if (path := _path(match.get("path") or CATCH_ALL[0]["path"])) is not None:
        yield path | draft


def _path(path: Mapping[str, str]) -> Draft | None:
    """Return the path specifier of a RouteMatch; None if it cannot match a gRPC call.

    The path of a call is /SERVICE/METHOD, and a prefix matches whole elements.
    """
    value = path["value"]
    if path["type"] == "RegularExpression":
        return {"safe_regex": {"regex": regexes.for_envoy(value)}}
    if path["type"] != "Exact":
        value = value.rstrip("/")
        if value.count("/") < 2:
            return {"prefix": value + "/"}
    return {"path": value} if value.count("/") == 2 and all(value.split("/")[1:]) else None


def _header(header: Mapping[str, str]) -> Draft:
    draft = header_matcher({**header, "name": header["name"].lower()})
    if draft.get("present_match") is False:  # the implementations disagree about this form
        draft |= {"present_match": True, "invert_match": True}
    return draft


def _target(route: Route, outbound: Outbound) -> Draft:
    """Return the clusters of a route action.

    A call that a sidecar would redirect, or send out of the mesh, fails.
    """
    splits: Sequence[Split] = route.splits if outbound.splits is None else outbound.splits
    if not splits or any(
        route_filter["type"] == "RequestRedirect" for route_filter in msgspec.json.decode(route.filters)
    ):
        return {"cluster": NOWHERE}
    clusters = [
        {"name": NOWHERE if split.external else split.cluster, "weight": wrap_value(split.weight)}
        for split in splits
    ]
    return (
        {"cluster": clusters[0]["name"]}
        if len(clusters) == 1
        else {"weighted_clusters": {"clusters": clusters}}
    )


def _policies(route: Route, outbound: Outbound, early_ns: int) -> Draft:
    """Return the timeout, retry and hash policies of a route action.

    Args:
        early_ns: How much too early the client times out. It is added to the timeout.
    """
    of_sidecar: Draft = {}
    for edit in (retry.edit_route, loadbalancing.edit_route):
        edit({"route": of_sidecar}, route, outbound)
    action: Draft = {}
    if limit_ns := _limit_ns(route, outbound):
        action["max_stream_duration"] = {"max_stream_duration": duration_ns(limit_ns + early_ns)}
    retries = of_sidecar.get("retry_policy", {})
    if conditions := [
        condition for condition in retries.get("retry_on", "").split(",") if condition in _RETRIABLE
    ]:
        kept = {name: retries[name] for name in ("num_retries", "retry_back_off") if name in retries}
        action["retry_policy"] = kept | {"retry_on": ",".join(conditions)}
    if hashed := [policy for policy in of_sidecar.get("hash_policy", ()) if "header" in policy]:
        action["hash_policy"] = hashed
    return action


def _limit_ns(route: Route, outbound: Outbound) -> int:
    """Return the smaller of the request timeout and the maximum stream duration, as gRPC has one limit; 0 for none."""
    config = config_of(meshtimeout.KIND, route.configs) or config_of(meshtimeout.KIND, outbound.configs)
    if config is None or config.http is None:
        return 0
    limits = (
        parse_ns(text) for text in (config.http.request_timeout, config.http.max_stream_duration) if text
    )
    return min(filter(None, limits), default=0)
