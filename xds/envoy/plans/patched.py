"""Applies MeshProxyPatch to the resources of a proxy.

A patched resource is a derivation of the unpatched one, so proxies with equal patches still share it,
and proxies without a patch do not depend on this module.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Any, cast

import msgspec

from mesh.kinds.proxies import meshproxypatch
from mesh.work import spend
from xds import proto
from xds.constraints import regex_matchers, violations
from xds.ecds.split import as_listener_variant, encode_listener
from xds.encode import encode
from xds.engine import Context, Derivation, Query, derivation
from xds.envoy.messages import outside, request_ids
from xds.envoy.messages.cluster import with_checks
from xds.envoy.observability import admin, metrics
from xds.envoy.policies import proxypatch
from xds.envoy.resources import (
    counters,
    external_service,
    gates,
    inbound,
    on_demand,
    outbound,
)
from xds.envoy.resources.backends import Item
from xds.envoy.resources.gateway import encoding as gateway
from xds.envoy.resources.gateway.destinations import ORIGIN
from xds.envoy.resources.redirection import container_networks, direct_access, dns, transparent_proxy
from xds.model.inputs.policy_config import KindConfigs, raw_config, text_of
from xds.types import CLUSTER, LISTENER, ROUTE, Encoded

PATCHED = frozenset({CLUSTER, LISTENER, ROUTE})
# The `origin` by which a patch selects a resource, for each derivation of resources.
ORIGINS: Mapping[Derivation[Any, Any], str] = {
    inbound.inbound_cluster: "inbound",
    gates.gate_cluster: "inbound",
    inbound.inbound_listener: "inbound",
    outbound.backend_cluster: "outbound",
    outbound.outbound_listener: "outbound",
    outbound.outbound_routes: "outbound",
    container_networks.network_listener: "outbound",
    external_service.external_cluster: "outbound",
    transparent_proxy.passthrough_listener: "transparent",
    transparent_proxy.passthrough_cluster: "transparent",
    transparent_proxy.no_destination_cluster: "transparent",
    transparent_proxy.matched_cluster: "meshpassthrough",
    dns.dns_listener: "dns",
    direct_access.direct_listener: "direct-access",
    direct_access.direct_cluster: "direct-access",
    metrics.metric_listener: "prometheus",
    metrics.metric_cluster: "prometheus",
    admin.admin_listener: "admin",
    admin.admin_cluster: "admin",
    gateway.gateway_listener: ORIGIN,
    gateway.gateway_routes: ORIGIN,
}
# A first on-demand call passes through these too, so a patch for all clusters or listeners would apply to it twice.
# A counter that is patched may let all requests pass.
_UNPATCHED = (
    on_demand.answer,
    on_demand.way_back,
    on_demand.marker,
    counters.counter_listener,
    counters.counter_cluster,
)
ADDED = "mesh-proxy-patch"
_RELEVANT_MAX = 1_000
_REGEX_FIELD = re.compile(rb'"regex":("(?:[^"\\]|\\.)*+")')


def patch_of(proxy: KindConfigs) -> str:
    """Return the MeshProxyPatch of a proxy as JSON; "" if there is none."""
    config = raw_config(meshproxypatch.KIND.name, proxy)
    return text_of(config) if config else ""


def patched_items(items: Iterable[Item], patch: str) -> Iterator[Item]:
    """Yield plan items with a MeshProxyPatch applied. A resource that it adds replaces one with the same name."""
    added = {(item.type_url, item.name): item for item in _added(patch)}
    for item in items:
        if (item.type_url, item.name) not in added:
            yield patched_item(item, patch)
    yield from added.values()


def _added(patch: str) -> Iterator[Item]:
    """The resources that a patch adds; its later modifications also apply to them."""
    config = msgspec.json.decode(patch, type=meshproxypatch.PolicyConfig)
    changes = msgspec.json.decode(patch).get("appendModifications") or ()
    for at, type_url, name, resource in proxypatch.additions(config):
        rest = text_of({"appendModifications": changes[at + 1 :]})
        spend(len(rest) // 32)
        yield Item(type_url, name, added_resource.query(type_url, name, text_of(resource), rest))


def patched_item(item: Item, patch: str) -> Item:
    """Return the item with its resource patched."""
    if item.type_url not in PATCHED or item.query.derivation in _UNPATCHED:
        return item
    # "" for resources that patches cannot select by origin.
    origin = item.origin or ORIGINS.get(item.query.derivation, "")
    relevant = _relevant(patch, item.type_url, origin)
    if not relevant:
        return item
    return item._replace(query=patched_resource.query(item.query, item.type_url, origin, relevant))


@lru_cache(maxsize=_RELEVANT_MAX)
def _relevant(patch: str, type_url: str, origin: str) -> str:
    """Return the modifications that can affect resources of this type and origin, as JSON; "" if there are none.

    A resource then need not be derived again when other modifications change.
    """
    config = msgspec.json.decode(patch, type=meshproxypatch.PolicyConfig)
    texts = msgspec.json.decode(patch).get("appendModifications") or ()
    changes = zip(config.append_modifications or (), texts, strict=True)
    relevant = [text for change, text in changes if proxypatch.concerns(change, type_url, origin)]
    return text_of({"appendModifications": relevant}) if relevant else ""


@derivation
def patched_group(ctx: Context, group: Query, patch: str) -> tuple[Item, ...]:
    """Return the items of a group with their resources patched."""
    return tuple(patched_item(item, patch) for item in ctx.derive(group))


def unpatched(group: Query) -> Query:
    """Return the group to which a `patched_group` applies its patch; any other group as it is."""
    return cast("Query", group.args[0]) if group.derivation is patched_group else group


@derivation
def patched_resource(ctx: Context, query: Query, type_url: str, origin: str, patch: str) -> Encoded | None:
    """Return a resource after the patch; None if the patch removes it.

    Health checks for unreachable endpoints are added afterwards, because a patch is written for the plain cluster.
    """
    value: Any = query.args[0] if query.derivation is outbound.backend_cluster else None
    is_checked = value is not None and value.checked
    if is_checked:
        query = outbound.backend_cluster.query(msgspec.structs.replace(value, checked=False))
    plain: Encoded | None = ctx.derive(query)
    if plain is None:
        return None
    patched = _patched_encoding(plain, type_url, origin, patch)
    return with_checks(patched, value.fallbacks) if patched is not None and is_checked else patched


def _patched_encoding(plain: Encoded, type_url: str, origin: str, patch: str) -> Encoded | None:
    # Charge the work budget for the conversion to JSON and back, and for one pass per modification.
    spend(len(plain.body) // 2 + len(plain.body) * patch.count('"operation"') // 16 + len(patch) // 4)
    message = proto.parse(proto.msg_of_url(type_url), plain.body)
    resource = proto.to_json(message)
    if type_url == LISTENER:
        request_ids.restore_for_patch(resource, patch)
    elif type_url == CLUSTER:
        outside.restore_for_patch(resource)
    patched = _patched(type_url, plain.name, origin, resource, patch)
    if patched is None or plain.split is None:
        return patched
    listener = encode_listener(patched.name, patched.body, plain.split.options)
    # If the listener is a variant of a base listener, patch the base too, so that they stay related.
    base = _patched_encoding(plain.split.plain, type_url, origin, patch) if plain.split.plain else None
    return listener if base is None else as_listener_variant(listener, base)


@derivation
def added_resource(ctx: Context, type_url: str, name: str, text: str, patch: str) -> Encoded | None:
    """Return a cluster or listener that a MeshProxyPatch adds; None if a later modification removes it.

    Args:
        text: The resource as JSON.
        patch: The later modifications as JSON.
    """
    spend(len(text) + len(patch) // 4)
    return _patched(type_url, name, ADDED, msgspec.json.decode(text), patch)


def _patched(type_url: str, name: str, origin: str, resource: dict[str, Any], patch: str) -> Encoded | None:
    config = msgspec.json.decode(patch, type=meshproxypatch.PolicyConfig)
    before = _regexes_in(resource)
    result = proxypatch.patch_resource(type_url, origin, resource, config)
    if result is None:
        return None
    full_name = type_url.rpartition("/")[2]
    message = proto.from_json(full_name, result)
    if added := _regexes_in(result) - before:
        _check_regexes(name, message, added)
    return encode(type_url, name, message)


def _regexes_in(resource: dict[str, Any]) -> set[str]:
    """The values of all fields that are named `regex`; much faster than walking the message."""
    return {msgspec.json.decode(text) for text in _REGEX_FIELD.findall(msgspec.json.encode(resource))}


def _check_regexes(name: str, message: Any, added: set[str]) -> None:
    """Raise ValueError if Envoy would reject a patch's regex. It may deny access, so no substitute is safe."""
    for matcher in regex_matchers(message):
        for violation in violations(matcher, path="matcher") if matcher.regex in added else ():
            raise ValueError(f"MeshProxyPatch of {name}: {violation}")
