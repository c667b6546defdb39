"""Identifies the initial policies of a mesh, over which all other policies take precedence.

They are known by their names, which are the same in Kuma and in the copies that other clusters hold. So one that a user
has edited is still initial: otherwise, changing one value would let all its other values override the user's policies.
"""

from dataclasses import replace

from mesh.features import Feature
from mesh.policy.fallbacks import FALLBACKS
from mesh.policy.matching.proxy import item_of
from mesh.policy.values import Item
from mesh.reader import Reader
from mesh.resource import Resource

PREFIXES: dict[str, tuple[str, ...]] = {
    "MeshTimeout": ("mesh-timeout-all", "mesh-timeout-to-all", "mesh-gateways-timeout-all"),
    "MeshRetry": ("mesh-retry-all",),
    "MeshCircuitBreaker": ("mesh-circuit-breaker-all", FALLBACKS["MeshCircuitBreaker"].prefix),
    "MeshLoadBalancingStrategy": (FALLBACKS["MeshLoadBalancingStrategy"].prefix,),
}
"""The names of the initial policies of each kind, without the suffix `-<mesh>`."""


def is_default_policy(kind: str, mesh: str, name: str) -> bool:
    """Return whether a policy has the name of one that a new mesh starts with."""
    return any(name == f"{prefix}-{mesh}" for prefix in PREFIXES.get(kind, ()))


def ranked_item(reader: Reader, policy: Resource) -> Item:
    """Return `item_of(policy)` for comparing its precedence: an initial policy is marked as yielding to all others."""
    item = item_of(policy)
    is_initial = is_default_policy(policy.kind, policy.mesh, item.meta.display_name)
    if is_initial and Feature.INITIAL_POLICIES_LAST.is_enabled(reader):
        return replace(item, meta=replace(item.meta, yields=True))
    return item
