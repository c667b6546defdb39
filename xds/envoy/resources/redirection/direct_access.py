"""Direct access: reaching single proxies of a service by their own addresses.

With transparent proxying, a client may connect to one instance by its IP address. The passthrough listener would
forward that without encryption; a listener on the address uses the mesh's mTLS instead. Each takes about 40 kB, so a
pod only gets those of its own namespace unasked (ADR 219).
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from typing import NamedTuple

from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.pods import EXCLUDED_PORT, RESERVED_PORT
from mesh.resource import K8S_NAMESPACE, is_proxyless
from xds.ecds.split import encode_listener
from xds.encode import encode
from xds.engine import Context, Query, derivation
from xds.envoy.draft import Draft, serialized, wrap_value
from xds.envoy.messages import cluster, hcm, traffic_stats, transparency
from xds.envoy.messages.sockets import member_socket
from xds.envoy.policies import accesslog
from xds.envoy.resources.backends import Item, Profile
from xds.model.identity.spiffe import spiffe_of
from xds.model.identity.tls import Security
from xds.model.inputs.addresses.kubernetes import Reach, headless_ports
from xds.model.inputs.client import Counting
from xds.model.inputs.dataplanes import DataplaneFacts, dataplane_facts
from xds.model.inputs.facts import mesh_facts
from xds.model.inputs.policy_config import KindConfigs
from xds.model.telemetry import TelemetrySource
from xds.types import CLUSTER, LISTENER, Encoded, SplitOptions

CLUSTER_NAME = "direct_access"
ANY_SERVICE = "*"


Address = tuple[str, int]

# A proxy has no listener on its own addresses, so it cannot share the group that contains them. A large service is
# split into shards, of which each of its instances shares all but one.
_SHARDS = 32
_UNSHARDED_ADDRESSES_MAX = 32


class Instances(NamedTuple):
    """The instances that a proxy calls by their addresses.

    Attributes:
        services: Those that its Dataplane names, or ANY_SERVICE.
        namespace: It also calls the pods of this namespace; "" for none.
        reach: Its destinations, among which headless Services have their own listeners at these addresses.
    """

    mesh: str
    services: tuple[str, ...]
    namespace: str
    reach: Reach


def direct_groups(
    ctx: Context, facts: DataplaneFacts, instances: Instances, profile: Profile, logged: KindConfigs
) -> Iterator[Query]:
    """Yield the groups of resources with which a proxy reaches instances by their addresses.

    Args:
        logged: The log settings of the proxy's policies.
    """
    source = profile.source if logged else None
    # Envoy refuses a second listener on an address.
    own = {
        (address, inbound.port)
        for inbound in facts.inbounds
        for address in (inbound.address, inbound.advertised)
    }
    cluster_query = direct_cluster.query(profile.security, profile.caps_rto)
    count = _shard_count(ctx, instances)
    for shard in range(count):
        excluded = tuple(sorted(address for address in own if _shard_of(address, count) == shard))
        addresses = _shard_addresses.query(instances, shard)
        yield direct_items.query(addresses, excluded, cluster_query, logged, source, profile.counting)


@derivation
def direct_items(
    ctx: Context,
    addresses: Query,
    excluded: tuple[Address, ...],
    cluster_query: Query,
    logged: KindConfigs,
    source: TelemetrySource | None,
    counting: Counting,
) -> tuple[Item, ...]:
    """Return the listeners on the addresses of one shard, and their cluster."""
    items = [
        Item(
            LISTENER,
            listener_name(address, port),
            direct_listener.query(address, port, logged, source, counting),
        )
        for address, port in ctx.derive(addresses)
        if (address, port) not in excluded
    ]
    if not items:
        return ()
    return (*items, Item(CLUSTER, CLUSTER_NAME, cluster_query))


def _shard_of(address: Address, count: int) -> int:
    return zlib.crc32(address[0].encode()) % count


@derivation
def _shard_count(ctx: Context, instances: Instances) -> int:
    return len(_shards(ctx, instances))


@derivation
def _shard_addresses(ctx: Context, instances: Instances, shard: int) -> tuple[Address, ...]:
    shards = _shards(ctx, instances)
    # When a service shrinks, this may run before the plans have dropped the shard.
    return shards[shard] if shard < len(shards) else ()


@derivation
def _shards(ctx: Context, instances: Instances) -> tuple[tuple[Address, ...], ...]:
    """Return the inbound addresses of the instances, by shard."""
    mesh, reach = instances.mesh, instances.reach
    addresses: set[Address] = set()
    if instances.namespace:
        for key in ctx.lookup("by_label", "Dataplane", mesh, K8S_NAMESPACE, instances.namespace):
            if _accepts_mtls(ctx, mesh, key.name):
                addresses.update(_instance_addresses(ctx, mesh, key.name, ANY_SERVICE, reach))
    for service in instances.services:
        if service == ANY_SERVICE:
            names = [resource.name for resource in DATAPLANE.list(ctx, mesh)]
        else:
            names = [key.name for key in ctx.lookup("dataplane_by_service", mesh, service)]
        for name in names:
            addresses.update(_instance_addresses(ctx, mesh, name, service, reach))

    count = 1 if len(addresses) <= _UNSHARDED_ADDRESSES_MAX else _SHARDS
    shards: list[list[Address]] = [[] for _ in range(count)]
    for address in sorted(addresses):
        shards[_shard_of(address, count)].append(address)
    return tuple(map(tuple, shards))


@derivation
def _instance_addresses(
    ctx: Context, mesh: str, name: str, service: str, reach: Reach
) -> tuple[Address, ...]:
    """Return the addresses of one instance, ready or not: a cluster member gets ready by talking to its peers."""
    facts = dataplane_facts(ctx, mesh, name)
    if facts is None:
        return ()
    ports = (
        (each.advertised, each.port) for each in facts.inbounds if service in (ANY_SERVICE, each.service)
    )
    if not facts.is_pod:
        return tuple(ports)
    # Envoy refuses a second listener on an address.
    taken = headless_ports(ctx, mesh, facts.address, reach)
    labels = dict(facts.labels)
    return tuple(
        (address, port)
        for address, port in ports
        if port != RESERVED_PORT and port not in taken and f"{EXCLUDED_PORT}{port}" not in labels
    )


@derivation
def _accepts_mtls(ctx: Context, mesh: str, name: str) -> bool:
    """Whether a Dataplane is that of a pod whose Envoy has a certificate. The passthrough reaches all other pods."""
    facts, settings = dataplane_facts(ctx, mesh, name), mesh_facts(ctx, mesh)
    if facts is None or settings is None or not facts.is_pod or is_proxyless(dict(facts.labels)):
        return False
    return bool(settings.ca) or spiffe_of(ctx, mesh, name, facts.zone) is not None


def listener_name(address: str, port: int) -> str:
    return f"{CLUSTER_NAME}_{address}:{port}"


@derivation
def direct_listener(
    ctx: Context,
    address: str,
    port: int,
    logged: KindConfigs,
    source: TelemetrySource | None,
    counting: Counting,
) -> Encoded:
    """Return the listener that forwards connections to one proxy."""
    name = listener_name(address, port)
    draft = hcm.listener(name, address, port, "OUTBOUND") | {"bind_to_port": wrap_value(False)}
    draft["filter_chains"] = [{"filters": [hcm.tcp_proxy(name, CLUSTER_NAME)]}]
    accesslog.edit_direct(draft, name, logged, source)
    transparency.complete_listener(draft, transparency.FROM_APPLICATION)
    traffic_stats.count_traffic(draft, counting, traffic_stats.PASSTHROUGH)
    return encode_listener(name, serialized(hcm.LISTENER, draft), SplitOptions())


@derivation
def direct_cluster(ctx: Context, security: Security | None, caps_rto: bool) -> Encoded:
    """Return the cluster that forwards connections to their original address, with mTLS."""
    draft: Draft = cluster.passthrough(CLUSTER_NAME)
    if security is not None:
        draft["transport_socket"] = member_socket(security)
    transparency.complete_cluster(draft, caps_rto=caps_rto)
    return encode(CLUSTER, CLUSTER_NAME, serialized(cluster.CLUSTER, draft))
