"""The fallback policies: the default outlier detection and load balancer, which yield to any other (ADR 152)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from mesh.policy.metadata import Meta
from mesh.policy.values import Entry, Item, TargetRef, elements


class Fallback(NamedTuple):
    """The fallback policy of one kind.

    Attributes:
        prefix: Its name without the mesh. It sorts last, so that other policies also take precedence in Kuma zones.
        section: The config field that it sets.
    """

    prefix: str
    section: str


CIRCUIT_BREAKER = "MeshCircuitBreaker"
LOAD_BALANCING = "MeshLoadBalancingStrategy"
FALLBACKS = {
    CIRCUIT_BREAKER: Fallback("zz-outlier-detection", "outlierDetection"),
    LOAD_BALANCING: Fallback("zz-least-request", "loadBalancer"),
}
INACTIVE = "fallback"
"""The config field that holds a fallback's section until xds/model/fallbacks.py activates it for a destination."""


def is_fallback_policy(kind: str, mesh: str, name: str) -> bool:
    """Return whether a policy has the name of its kind's fallback policy."""
    return kind in FALLBACKS and name == f"{FALLBACKS[kind].prefix}-{mesh}"


def _is_fallback(meta: Meta, target: TargetRef) -> bool:
    # An element that a user adds for one service is an ordinary one.
    return is_fallback_policy(meta.kind, meta.mesh, meta.display_name) and target.get("kind") == "Mesh"


def without_replaced(kind: str, entries: Sequence[Entry]) -> Sequence[Entry]:
    """Return the elements to merge: without the fallback's section, if another element has that section.

    Merged by field, a user's outlier detection would inherit the permission to eject all endpoints.
    """
    if kind not in FALLBACKS:
        return entries
    section = FALLBACKS[kind].section
    if all(_is_fallback(entry.source.meta, entry.target) for entry in entries if section in entry.config):
        return entries
    kept = []
    for entry in entries:
        if not _is_fallback(entry.source.meta, entry.target):
            kept.append(entry)
        elif rest := {name: value for name, value in entry.config.items() if name not in (section, INACTIVE)}:
            kept.append(replace(entry, config=rest))
    return kept


def deactivate_fallback(policy: Item) -> Item:
    """Return a fallback policy with its section moved to INACTIVE, and any other policy unchanged."""
    meta = policy.meta
    if not is_fallback_policy(meta.kind, meta.mesh, meta.display_name):
        return policy
    section = FALLBACKS[meta.kind].section
    to = []
    for element in elements(policy, "to"):
        config = dict(element.get("default") or {})
        if section in config and _is_fallback(meta, element["targetRef"]):
            config[INACTIVE] = config.pop(section)
        to.append({**element, "default": config})
    return replace(policy, spec={**policy.spec, "to": to})
