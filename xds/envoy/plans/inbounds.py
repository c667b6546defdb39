"""The inbounds of a sidecar's plan."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from mesh.kinds.observability import meshaccesslog
from xds.engine import Context, derivation
from xds.envoy.messages.collectors import Server
from xds.envoy.policies import hooks
from xds.envoy.resources.backends import Item
from xds.envoy.resources.inbound import inbound_cluster, inbound_listener
from xds.envoy.resources.servers import server_items, servers_of
from xds.model.identity import permissions
from xds.model.inbound import Inbound
from xds.model.inputs import policy_config
from xds.model.inputs.client import Client
from xds.model.inputs.policy_config import KindConfigs
from xds.model.inputs.policy_sets import PolicySet, members, requires_mtls
from xds.model.shares import inbound_share
from xds.types import CLUSTER, LISTENER


class _Configs(NamedTuple):
    """configs, rules: as those of Inbound. log_socket: whether a log goes through the proxy's runner."""

    configs: KindConfigs
    rules: KindConfigs
    of_cluster: KindConfigs
    logs: bool
    log_socket: bool
    servers: tuple[Server, ...]
    requires_mtls: bool


@derivation
def _configs(ctx: Context, policies: PolicySet, zone: str) -> _Configs:
    names = members(ctx, policies)
    configs = policy_config.inbound_configs(ctx, policies.mesh, names)
    rules = policy_config.inbound_rules_by_client(ctx, policies.mesh, names)
    if permitting := dict(names).get(permissions.KIND):
        rules += ((permissions.KIND, permissions.permission_rules(ctx, policies.mesh, permitting, zone)),)
    logs = [text for kind, text in (*configs, *rules) if kind == meshaccesslog.KIND.name]
    of_cluster = policy_config.only(configs, hooks.INBOUND_CLUSTER.kinds)
    log_socket = any('"type":"Tcp"' in text for text in logs)
    return _Configs(
        configs, rules, of_cluster, bool(logs), log_socket, servers_of(configs), requires_mtls(ctx, policies)
    )


def inbound_items(
    ctx: Context, plain: Inbound, policies: PolicySet, name: str, client: Client
) -> Iterator[Item]:
    """The listener and the clusters of an inbound, each with only what it depends on. plain: without policy configs.
    name: of the Dataplane."""
    configs = _configs(ctx, policies, client.zone)
    source = plain.source if configs.logs or plain.proxy else None
    if source is not None:
        source = dataclasses.replace(
            source, address="", log_socket=source.log_socket if configs.log_socket else ""
        )
    share = inbound_share(ctx, plain.mesh, name, plain.facts, configs.configs)
    listener = replace(
        plain,
        configs=configs.configs,
        rules=configs.rules,
        source=source,
        share=share,
        requires_mtls=configs.requires_mtls,
    )
    yield Item(LISTENER, plain.listener_name, inbound_listener.query(listener))
    cluster = replace(plain, configs=configs.of_cluster, security=None, proxy=(), source=None)
    yield Item(CLUSTER, plain.cluster_name, inbound_cluster.query(cluster))
    yield from server_items(configs.servers, client)
