"""What the plan of a sidecar depends on of its policies, derived once for all proxies with equal policy sets.

Most changes of policies leave it equal, and then no plan is made again.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from mesh.kinds.observability import meshaccesslog
from mesh.kinds.security import meshjwt, meshopa
from mesh.kinds.security.meshtls import KIND as MESH_TLS
from mesh.kinds.traffic import (
    meshhealthcheck,
    meshloadbalancingstrategy,
)
from mesh.policy.values import PolicyConfig, elements, target_of
from xds.engine import Context, derivation
from xds.envoy.observability import telemetry
from xds.envoy.policies import accesslog, hooks, jwt
from xds.model.inputs import policy_config
from xds.model.inputs.facts import Pairs
from xds.model.inputs.policy_config import KindConfigs, only
from xds.model.inputs.policy_sets import (
    PolicySet,
    ProxySets,
    members,
    members_of_kind,
    requires_mtls,
    selector_of,
)


class OfOutbounds(NamedTuple):
    """What outbounds contain of their client. The less it is, the more clients share them.

    tags: for load balancing or health checks. logs: its service. log_address, log_socket: values of a single proxy.
    """

    tags: bool
    logs: bool
    log_address: bool
    log_socket: bool


class ProxyPolicies(NamedTuple):
    """proxy: configs for the proxy as a whole. passthrough: for traffic that leaves the mesh. tls: MeshTLS of each
    endpoint. proxy_tls: of the policies that are not for certain ports. log_clusters: (endpoint of a collector of log
    records, name of its cluster). opa: the names of its MeshOPAs. authenticates: whether each endpoint requires
    tokens, or certificates by a binding policy."""

    proxy: KindConfigs
    passthrough: KindConfigs
    tls: tuple[KindConfigs, ...]
    proxy_tls: KindConfigs
    log_clusters: Pairs
    outbounds: OfOutbounds
    opa: policy_config.Names
    authenticates: tuple[bool, ...]

    @property
    def of_inbound_listeners(self) -> KindConfigs:
        """The configs for the proxy as a whole that affect the listeners of its inbounds."""
        return only(self.proxy, hooks.INBOUND_LISTENER.single_kinds)

    @property
    def of_outbound_listeners(self) -> KindConfigs:
        """The configs for the proxy as a whole that affect the listeners of its destinations."""
        return only(self.proxy, hooks.OUTBOUND_LISTENER.single_kinds)


@derivation
def proxy_policies(ctx: Context, sets: ProxySets, unified: bool) -> ProxyPolicies:
    """unified: whether the proxy uses the unified naming scheme."""
    mesh = sets.proxy.mesh
    return ProxyPolicies(
        proxy=policy_config.single_configs(ctx, mesh, members(ctx, sets.proxy)),
        passthrough=policy_config.mesh_configs(
            ctx, mesh, _of(ctx, sets.outbound, *hooks.PASSTHROUGH.sidecar_kinds)
        ),
        tls=tuple(
            policy_config.inbound_configs(ctx, mesh, _of(ctx, each, MESH_TLS.name)) for each in sets.endpoints
        ),
        proxy_tls=_proxy_tls(ctx, sets),
        log_clusters=telemetry.log_clusters(_logging(ctx, sets), unified=unified),
        outbounds=_of_outbounds(ctx, sets.outbound),
        opa=members_of_kind(ctx, sets.proxy, meshopa.KIND.name),
        authenticates=tuple(
            _requires_tokens(ctx, policies) or requires_mtls(ctx, policies) for policies in sets.endpoints
        ),
    )


def _requires_tokens(ctx: Context, policies: PolicySet) -> bool:
    configs = policy_config.inbound_configs(ctx, policies.mesh, _of(ctx, policies, meshjwt.KIND.name))
    return jwt.enforced(configs) is not None


def _of(ctx: Context, policies: PolicySet, *kinds: str) -> list[tuple[str, policy_config.Names]]:
    return [(kind, names) for kind in sorted(kinds) if (names := members_of_kind(ctx, policies, kind))]


def _proxy_tls(ctx: Context, sets: ProxySets) -> KindConfigs:
    """The merged MeshTLS policies that select all endpoints of a proxy, and name no section."""
    mesh, kind = sets.proxy.mesh, MESH_TLS.name
    first, *others = [members_of_kind(ctx, each, kind) for each in sets.endpoints] or [()]
    names = tuple(
        name
        for name in first
        if all(name in each for each in others)
        if (policy := selector_of(ctx, kind, mesh, name)) and not target_of(policy).get("sectionName")
    )
    return policy_config.inbound_configs(ctx, mesh, [(kind, names)] if names else [])


def _logging(ctx: Context, sets: ProxySets) -> Iterator[KindConfigs]:
    """All configs that can contain collectors of log records."""
    mesh = sets.proxy.mesh
    for policies in sets.endpoints:
        for kind, names in _of(ctx, policies, meshaccesslog.KIND.name):
            yield policy_config.inbound_configs(ctx, mesh, [(kind, names)])
            yield policy_config.configs_by_caller(ctx, kind, mesh, names)
    yield policy_config.all_to_configs(
        ctx, mesh, _of(ctx, sets.outbound, meshaccesslog.KIND.name), meshaccesslog.KIND.name
    )


@derivation
def _of_outbounds(ctx: Context, policies: PolicySet) -> OfOutbounds:
    """Decided before merging, and for all destinations at once: merging adds nothing that no policy has."""

    def configs(kind: str) -> Iterator[PolicyConfig]:
        for name in members_of_kind(ctx, policies, kind):
            policy = policy_config.policy_of(ctx, kind, policies.mesh, name)
            for element in elements(policy, "to") if policy is not None else ():
                yield element.get("default") or {}

    backends = [each for config in configs(meshaccesslog.KIND.name) for each in config.get("backends") or ()]
    return OfOutbounds(
        tags=any("http" in config for config in configs(meshhealthcheck.KIND.name))
        or any("localityAwareness" in config for config in configs(meshloadbalancingstrategy.KIND.name)),
        logs=bool(backends),
        log_address=any(map(accesslog.has_source_address, backends)),
        log_socket=any(backend.get("type") == "Tcp" for backend in backends),
    )
