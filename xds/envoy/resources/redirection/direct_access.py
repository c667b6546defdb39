"""Direct access: reaching single proxies of a service by their own addresses.

With transparent proxying, a client may connect to one instance by its IP address. The passthrough listener would
forward that without encryption; a listener on the address uses the mesh's mTLS instead. Each takes about 40 kB, so a
pod only gets those of its own namespace unasked.

All listeners share one cluster, so each of them names the identities that its server must have.
"""

import re
import zlib
from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from typing import NamedTuple

from mesh.kinds.base import required
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.pods import EXCLUDED_PORT, KUBERNETES, RESERVED_PORT
from mesh.proxies.capabilities import Counting
from mesh.proxies.installed_hosts import is_in_transition, learned_access, proven_address
from mesh.proxies.types import OWN_CALLS_CHAIN
from mesh.resource import ENV, K8S_NAMESPACE, SERVICE_TAG, is_proxyless
from xds.ecds.split import SERVER_IDS_FILTER, encode_listener
from xds.engine import Context, Query, derivation
from xds.envoy.draft import Draft, encode_draft, named_extension, serialized, wrap_value
from xds.envoy.messages import cluster, hcm, traffic_stats, transparency
from xds.envoy.messages.sockets import member_socket
from xds.envoy.policies import accesslog
from xds.envoy.resources.backends import Item, Profile
from xds.model.identity.server_identities import instance_identities, selected_proxies
from xds.model.identity.spiffe import spiffe_of
from xds.model.identity.tls import Security, server_ids
from xds.model.inbound import Inbound, OwnCalls
from xds.model.inputs.addresses.floating import floating_servers, floating_sockets, has_floating_addresses
from xds.model.inputs.addresses.kubernetes import Reach, headless_ports
from xds.model.inputs.dataplanes import DataplaneFacts, dataplane_facts
from xds.model.inputs.endpoints import Selector, candidates, service_selector
from xds.model.inputs.facts import mesh_facts
from xds.model.inputs.policy_config import KindConfigs
from xds.model.telemetry import TelemetrySource
from xds.types import CLUSTER, LISTENER, Encoded, SplitOptions

CLUSTER_NAME = "direct_access"
OWN_CALLS_CLUSTER = f"{CLUSTER_NAME}_floating"
ANY_SERVICE = "*"
_CLEAR_MARK = {"level": 1, "name": 36, "int_value": 0}  # SO_MARK
_SET_FILTER_STATE = "envoy.extensions.filters.network.set_filter_state.v3.Config"


type Address = tuple[str, int]
type Shard = tuple[tuple[Address, tuple[str, ...]], ...]
"""Inbound addresses with their Dataplanes' names. A reused address has several until the old Dataplane is deleted."""
type Learned = tuple[tuple[str, tuple[str, ...]], ...]
"""Services, each with the addresses that its instances have proven earlier."""

# A proxy has no listener on its own addresses, so it cannot share the group that contains them. A large service is
# split into shards, of which each of its instances shares all but one.
_SHARDS = 32
_UNSHARDED_ADDRESSES_MAX = 32


class Instances(NamedTuple):
    """The instances that a proxy calls by their addresses.

    Attributes:
        services: The direct-access services that its Dataplane lists, or ANY_SERVICE.
        namespace: A namespace whose pods it also calls; "" for none.
        reach: Its reachable destinations. Headless Services among them already have listeners on their pod IPs.
        calls_reached: Whether it also calls the pods of all its destinations, as an ingress controller does.
        learned: The services that its workload was seen to call by address.
    """

    mesh: str
    services: tuple[str, ...]
    namespace: str
    reach: Reach
    calls_reached: bool = False
    learned: Learned = ()


class Verifier(NamedTuple):
    """The settings of a client that decide which identities it accepts from a server."""

    mesh: str
    zone: str
    security: Security | None


def verifier_of(profile: Profile) -> Verifier | None:
    """Return a client's settings for verifying a server; None if its Envoy cannot do that for each listener."""
    return (
        Verifier(profile.mesh, profile.zone, profile.security)
        if profile.capabilities.discovers_filters
        else None
    )


@derivation
def learned_services(ctx: Context, mesh: str, name: str) -> Learned:
    """Return the direct access that a Dataplane's workload has learned."""
    dataplane = DATAPLANE.get(ctx, mesh, name)
    grants = {} if dataplane is None else learned_access(ctx, dataplane)
    return tuple((service, grants[service].addresses) for service in sorted(grants))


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
    if has_floating_addresses(ctx, facts.mesh):
        own.update(floating_sockets(ctx, facts.mesh, facts.name))
    verifier = verifier_of(profile)
    cluster_query = direct_cluster.query(
        profile.security,
        profile.capabilities.caps_rto,
        profile.capabilities.discovers_filters,
        CLUSTER_NAME,
        False,
    )
    count = _shard_count(ctx, instances)
    for shard in range(count):
        excluded = tuple(sorted(address for address in own if _shard_of(address, count) == shard))
        addresses = _shard_addresses.query(instances, shard)
        yield direct_items.query(
            addresses,
            excluded,
            cluster_query,
            logged,
            source,
            profile.capabilities.counting,
            verifier,
            profile.capabilities.expects_prompt_hello,
        )


@derivation
def direct_items(
    ctx: Context,
    addresses: Query,
    excluded: tuple[Address, ...],
    cluster_query: Query,
    logged: KindConfigs,
    source: TelemetrySource | None,
    counting: Counting,
    verifier: Verifier | None,
    retries: bool,
) -> tuple[Item, ...]:
    """Return the listeners on the addresses of one shard, and their cluster."""
    items = [
        Item(
            LISTENER,
            listener_name(address, port),
            direct_listener.query(
                address, port, logged, source, counting, expected_ids(ctx, verifier, names), retries
            ),
        )
        for (address, port), names in ctx.derive(addresses)
        if (address, port) not in excluded
    ]
    if not items:
        return ()
    return (*items, Item(CLUSTER, CLUSTER_NAME, cluster_query))


def expected_ids(ctx: Context, verifier: Verifier | None, names: tuple[str, ...]) -> tuple[str, ...] | None:
    """Return the SPIFFE IDs of the Dataplanes at an address; None for a client that cannot verify them."""
    if verifier is None:
        return None
    mesh, zone, security = verifier
    if security is None:
        return ()
    identities = {identity for name in names for identity in instance_identities(ctx, mesh, name, zone)}
    return server_ids(security, mesh, tuple(sorted(identities)))


def _shard_of(address: Address, count: int) -> int:
    return zlib.crc32(address[0].encode()) % count


@derivation
def _shard_count(ctx: Context, instances: Instances) -> int:
    return len(_shards(ctx, instances))


@derivation
def _shard_addresses(ctx: Context, instances: Instances, shard: int) -> Shard:
    shards = _shards(ctx, instances)
    # When a service shrinks, this may run before the plans have dropped the shard.
    return shards[shard] if shard < len(shards) else ()


@derivation
def _shards(ctx: Context, instances: Instances) -> tuple[Shard, ...]:
    """Return the inbound addresses of the instances, by shard."""
    mesh, reach = instances.mesh, instances.reach
    addresses: dict[Address, set[str]] = {}
    for name in _implied_pods(ctx, instances):
        if _accepts_mtls(ctx, mesh, name):
            for address in _instance_addresses(ctx, mesh, name, ANY_SERVICE, reach):
                addresses.setdefault(address, set()).add(name)
    for service in instances.services:
        if service == ANY_SERVICE:
            names = [resource.name for resource in DATAPLANE.list(ctx, mesh)]
        else:
            names = [key.name for key in ctx.lookup("dataplane_by_service", mesh, service)]
        for name in names:
            for address in _instance_addresses(ctx, mesh, name, service, reach):
                addresses.setdefault(address, set()).add(name)
    for service, proven in instances.learned:
        for _, _, name in ctx.lookup("dataplane_by_service", mesh, service):
            for address in _instance_addresses(ctx, mesh, name, service, reach):
                # No operator has chosen this service, so it must not capture the calls to another host.
                if address[0] in proven or address[0] == _proven_address(ctx, mesh, name):
                    addresses.setdefault(address, set()).add(name)
    _assign_floating(addresses, floating_servers(ctx, mesh))

    count = 1 if len(addresses) <= _UNSHARDED_ADDRESSES_MAX else _SHARDS
    shards: list[list[tuple[Address, tuple[str, ...]]]] = [[] for _ in range(count)]
    for address in sorted(addresses):
        shards[_shard_of(address, count)].append((address, tuple(sorted(addresses[address]))))
    return tuple(map(tuple, shards))


def _assign_floating(addresses: dict[Address, set[str]], floating: Mapping[Address, tuple[str, ...]]) -> None:
    """Add the floating addresses of the instances in `addresses`. No other proxy can claim one as its own."""
    if not floating:
        return
    called = {(name, port) for (_, port), names in addresses.items() for name in names}
    for (address, port), servers in floating.items():
        if any((name, port) in called for name in servers):
            addresses[address, port] = set(servers)
        else:
            addresses.pop((address, port), None)


@derivation
def _proven_address(ctx: Context, mesh: str, name: str) -> str:
    dataplane = DATAPLANE.get(ctx, mesh, name)
    return "" if dataplane is None else proven_address(ctx, dataplane)


def _implied_pods(ctx: Context, instances: Instances) -> Iterator[str]:
    """Yield the Dataplanes to which a pod has direct access by default, by name.

    These are the pods in its namespace and, for an ingress controller, those behind its destinations.
    """
    mesh, reach = instances.mesh, instances.reach
    if instances.namespace:
        yield from candidates(ctx, mesh, Selector(labels=((K8S_NAMESPACE, instances.namespace),)))
    if not instances.calls_reached:
        return
    if reach.resources is None:
        yield from candidates(ctx, mesh, Selector(labels=((ENV, KUBERNETES),)))
    for service in reach.services or ():
        yield from candidates(ctx, mesh, Selector(tags=((SERVICE_TAG, service),)))
    for kind, name, _ in reach.resources or ():
        if kind == "MeshService" and (selector := service_selector(ctx, mesh, name)) is not None:
            yield from selected_proxies(ctx, mesh, selector)


@derivation
def _instance_addresses(
    ctx: Context, mesh: str, name: str, service: str, reach: Reach
) -> tuple[Address, ...]:
    """Return an instance's inbound addresses even if it is unready, as it may need its peers to become ready."""
    facts = dataplane_facts(ctx, mesh, name)
    if facts is None:
        return ()
    ports = (
        (inbound.advertised, inbound.port)
        for inbound in facts.inbounds
        if service in (ANY_SERVICE, inbound.service)
    )
    if not facts.is_pod:
        dataplane = DATAPLANE.get(ctx, mesh, name)
        return () if dataplane is None or is_in_transition(ctx, dataplane) else tuple(ports)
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


def address_in(name: str) -> Address | None:
    """Return the address in the name of a direct-access listener; None for any other name."""
    match = re.fullmatch(rf"{CLUSTER_NAME}_(.+):([0-9]{{1,5}})", name)
    return (match[1], int(match[2])) if match else None


@derivation
def direct_listener(
    ctx: Context,
    address: str,
    port: int,
    logged: KindConfigs,
    source: TelemetrySource | None,
    counting: Counting,
    ids: tuple[str, ...] | None,
    retries: bool,
) -> Encoded:
    """Return the direct-access listener for one instance's address.

    Args:
        ids: The SPIFFE IDs of which the server must present one; empty or None to accept any proxy in the mesh.
        retries: Whether a connection that cannot be established gets a second attempt.
    """
    name = listener_name(address, port)
    draft = _listener_draft(address, port, ids, CLUSTER_NAME)
    if retries:
        for proxy in hcm.tcp_proxies(draft):
            # A permissive host takes a late handshake for plaintext, which fails it before any data is sent.
            proxy["max_connect_attempts"] = wrap_value(2)
    accesslog.edit_direct(draft, name, logged, source)
    transparency.complete_listener(draft, transparency.FROM_APPLICATION)
    traffic_stats.count_direct_access(draft, counting)
    return encode_listener(name, serialized(hcm.LISTENER, draft), SplitOptions())


def _listener_draft(address: str, port: int, ids: tuple[str, ...] | None, cluster_name: str) -> Draft:
    name = listener_name(address, port)
    draft = hcm.listener(name, address, port, "OUTBOUND") | {"bind_to_port": wrap_value(False)}
    filters = [] if ids is None else [_server_ids_filter(ids)]
    draft["filter_chains"] = [{"filters": [*filters, hcm.tcp_proxy(name, cluster_name)]}]
    return draft


def own_call_chains(inbound: Inbound, calls: OwnCalls) -> list[Draft]:
    """Return the filter chains with which an inbound at a floating address forwards the host's own calls.

    Envoy chooses a listener only by the destination, so a standby that calls the primary arrives at its own inbound.
    """
    draft = _listener_draft(inbound.facts.address, inbound.facts.port, calls.server_ids, OWN_CALLS_CLUSTER)
    transparency.complete_listener(draft, transparency.FROM_APPLICATION)
    traffic_stats.count_direct_access(draft, inbound.capabilities.counting)
    (chain,) = draft["filter_chains"]
    source = {
        "address_prefix": calls.source,
        "prefix_len": wrap_value(ip_address(calls.source).max_prefixlen),
    }
    # The mesh's own TLS has a more specific chain. So a call cannot loop if the address arrives here at that moment.
    plain = {"transport_protocol": "raw_buffer", "source_prefix_ranges": [source]}
    return [
        chain | {"name": OWN_CALLS_CHAIN, "filter_chain_match": plain},
        chain | {"filter_chain_match": plain | {"transport_protocol": "tls"}},
    ]


def own_call_cluster(inbound: Inbound) -> Item:
    """Return the plan item for the cluster of `own_call_chains`."""
    verifies_instances = required(inbound.own_calls).server_ids is not None
    query = direct_cluster.query(
        inbound.security,
        inbound.capabilities.caps_rto,
        verifies_instances,
        OWN_CALLS_CLUSTER,
        inbound.original_source,
    )
    return Item(CLUSTER, OWN_CALLS_CLUSTER, query)


def _server_ids_filter(ids: tuple[str, ...]) -> Draft:
    """Return the filter that overrides the SANs that the cluster accepts.

    It is present even without IDs, so that the filter chain need not be replaced when they appear.
    """
    state = {
        "object_key": "envoy.network.upstream_subject_alt_names",
        "format_string": {"text_format_source": {"inline_string": ",".join(ids).replace("%", "%%")}},
    }
    return named_extension(
        SERVER_IDS_FILTER, _SET_FILTER_STATE, {"on_new_connection": [state] if ids else []}
    )


@derivation
def direct_cluster(
    ctx: Context,
    security: Security | None,
    caps_rto: bool,
    verifies_instances: bool,
    name: str,
    clears_mark: bool,
) -> Encoded:
    """Return the cluster that forwards connections to their original address, with mTLS.

    Args:
        clears_mark: Whether its listener marks connections for the application, which keeps them on this host.
    """
    draft: Draft = cluster.passthrough(name)
    if security is not None:
        draft["transport_socket"] = member_socket(security)
        if verifies_instances:
            # The listeners expect different servers, so each connection has a full handshake of its own.
            draft["transport_socket"]["typed_config"]["max_session_keys"] = wrap_value(0)
    transparency.complete_cluster(draft, caps_rto=caps_rto)
    if security is not None and security.prompt_hello:
        transparency.connect_with_hello(draft)
    if clears_mark:
        binding = draft.setdefault("upstream_bind_config", {})
        binding["socket_options"] = [*binding.get("socket_options", ()), _CLEAR_MARK]
    return encode_draft(CLUSTER, draft)
