"""The counters of a proxy's request limits: one for each MeshRateLimit, whichever ports and routes it selects.

    listener --[rate limit filter]--> cluster --> Unix socket --> counter listener, with the token bucket

Envoy shares no HTTP token bucket between routes, filter chains or listeners, and refills one whenever its resource
changes. So each bucket has a listener of its own, which only changes with its rate. It answers as a rate limit service.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

import msgspec

from mesh.kinds.traffic.meshratelimit import KIND, Rate
from mesh.policy.merging.outbound import Rule
from mesh.policy.values import PolicyConfig
from xds.encode import field, version_of
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft, named_extension, wrap_value
from xds.envoy.messages import cluster, hcm, transparency
from xds.envoy.messages.routes import header_option
from xds.envoy.policies import ratelimit
from xds.envoy.resources.backends import Item
from xds.model.inputs import policy_config
from xds.model.inputs.client import Client
from xds.model.inputs.policy_config import KindConfigs, Names
from xds.types import CLUSTER, LISTENER, Encoded

REQUEST_RATE = ("local", "http", "requestRate")
CONNECTION_RATE = ("local", "tcp", "connectionRate")
_MUTATION = "envoy.extensions.filters.http.header_mutation.v3.HeaderMutation"
_BRIDGE = "envoy.extensions.filters.http.grpc_http1_reverse_bridge.v3.FilterConfig"
# RateLimitResponse{overall_code = 1, raw_body = 5}, with the body of a sidecar's refusal.
_OK = b"\x08\x01"
_OVER_LIMIT = b"\x08\x02" + field(5, b"local_rate_limited")


class Counter(NamedTuple):
    """The token bucket of a request limit."""

    name: str
    rate: Rate


def with_counter(configs: KindConfigs, policy: str) -> KindConfigs:
    """Return a gateway's configs with the name of their request limit's counter, if they have such a limit.

    Args:
        policy: The name of the MeshRateLimit that sets the rate.
    """
    config = policy_config.raw_config(KIND.name, configs)
    return configs if config is None else _replaced(configs, _counted(config, policy))


def with_inbound_counters(
    ctx: Context, mesh: str, names: Names, configs: KindConfigs, rules: KindConfigs
) -> tuple[KindConfigs, KindConfigs]:
    """Return an inbound's configs and client-specific rules with the names of their limits' counters.

    Args:
        names: The MeshRateLimits that select the inbound.
    """
    merged = policy_config.from_rules(ctx, KIND.name, mesh, names)
    ordered = [_counted_rule(rule, match) for match, rule in merged.matched]
    if (catch_all := merged.catch_all()) is not None:
        ordered.append(_counted_rule(catch_all, None))
        configs = _replaced(configs, ordered[-1])
    if listed := policy_config.raw_config(KIND.name, rules):
        pairs = zip(listed["rules"], ordered, strict=True)
        rules = _replaced(rules, {"rules": [rule | {"conf": config} for rule, config in pairs]})
    return configs, rules


def _counted_rule(rule: Rule, match: Any) -> PolicyConfig:
    """Return a rule's config with its counters. The clients of each match have a request limit of their own."""
    policy = policy_config.last_to_set(rule.entries, REQUEST_RATE)
    connections = {ratelimit.CONNECTION_COUNTER: policy_config.last_to_set(rule.entries, CONNECTION_RATE)}
    return _counted({**rule.config, **connections}, f"{policy} {policy_config.text_of(match)}")


def _counted(config: PolicyConfig, owner: str) -> PolicyConfig:
    http = ratelimit.request_limit(((KIND.name, policy_config.text_of(config)),))
    if http is None:
        return config
    return {**config, ratelimit.COUNTER: f"rl-{version_of(f'{owner} {http.request_rate}'.encode())[:8]}"}


def _replaced(configs: KindConfigs, config: PolicyConfig) -> KindConfigs:
    return tuple((dict(configs) | {KIND.name: policy_config.text_of(config)}).items())


def counters_in(configs: Iterable[Mapping[str, Any]]) -> tuple[Counter, ...]:
    """Return the distinct counters that some MeshRateLimit configs name."""
    counters = (
        Counter(config[ratelimit.COUNTER], msgspec.convert(config["local"]["http"]["requestRate"], Rate))
        for config in configs
        if ratelimit.COUNTER in config
    )
    return tuple(dict.fromkeys(counters))


def counter_items(counters: Iterable[Counter], proxy: str, client: Client) -> Iterator[Item]:
    """Yield the listener and the cluster of each counter.

    Args:
        proxy: The mesh and name of the proxy, because several proxies may have one directory for sockets.
    """
    for counter in counters:
        name = ratelimit.counter_name(counter.name)
        path = client.socket(f"rl-{version_of(f'{proxy} {counter.name}'.encode())[:8]}")
        yield Item(LISTENER, name, counter_listener.query(name, path, counter.rate))
        yield Item(CLUSTER, name, counter_cluster.query(name, path))


@derivation
def counter_listener(ctx: Context, name: str, path: str, rate: Rate) -> Encoded:
    """Return the listener that takes a token for each call, and says whether there was one."""
    route = {"match": {"prefix": "/"}, "direct_response": {"status": 200, "body": {"inline_bytes": _OK}}}
    manager = hcm.http_manager(name, hcm.route_config(name, name, [route]))
    config = manager["typed_config"]
    # The calls arrive as plain ones, whose responses keep their bodies. The bridge turns those into gRPC's.
    bridge = {"content_type": "text/plain", "withhold_grpc_frames": True}
    as_grpc = {
        "request_mutations": [{"append": header_option("content-type", "application/grpc", append=False)}]
    }
    hcm.insert_http_filter(config, named_extension("as_grpc", _MUTATION, {"mutations": as_grpc}))
    hcm.insert_http_filter(config, named_extension("grpc_bridge", _BRIDGE, bridge))
    hcm.insert_http_filter(config, ratelimit.bucket_filter(rate))
    over_limit: Draft = {"status_code": wrap_value(200), "body": {"inline_bytes": _OVER_LIMIT}}
    is_limited = {"status_code_filter": {"comparison": {"op": "EQ", "value": {"default_value": 429}}}}
    config["local_reply_config"] = {"mappers": [over_limit | {"filter": is_limited}]}
    config["generate_request_id"] = wrap_value(False)
    draft = {"name": name, "address": {"pipe": {"path": path}}, "filter_chains": [{"filters": [manager]}]}
    return encode_draft(LISTENER, draft)


@derivation
def counter_cluster(ctx: Context, name: str, path: str) -> Encoded:
    """Return the cluster that leads to a counter's listener."""
    draft = cluster.static(name, path, 0)
    cluster.set_http_version(draft, http2=True)
    # With Envoy's limits, the requests of a flood would pass uncounted.
    transparency.complete_cluster(draft)
    return encode_draft(CLUSTER, draft)
