"""Which settings of a policy a proxyless gRPC workload cannot follow (ADR 133).

`PolicyKind.grpc_settings` is an allow-list of paths in the spec, without positions in lists. A path stands for
everything below it, and `path=value` for one value. A kind without the list is not followed at all.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mesh.policy.values import Item, elements
from mesh.registry import POLICY_KINDS
from mesh.resource import PROXYLESS, Resource, is_proxyless
from mesh.work import spend


def unfollowed(policy: Item) -> tuple[str, ...]:
    """Return the sorted paths of the settings of a policy that gRPC does not follow; ("spec",) if it follows none."""
    kind = POLICY_KINDS[policy.meta.kind]
    if kind.to_of_gateways and not (elements(policy, "from") or elements(policy, "rules")):
        return ()  # a sidecar would not apply it either
    if not (allowed := kind.grpc_settings):
        return ("spec",)
    return tuple(
        sorted({path for name, value in policy.spec.items() for path in _outside(name, value, allowed)})
    )


def _outside(path: str, value: Any, allowed: tuple[str, ...]) -> Iterator[str]:
    spend(1)
    if value is None or path in allowed or path.endswith("targetRef"):
        return
    if isinstance(value, Mapping):
        for name, inner in value.items():
            yield from _outside(f"{path}.{name}", inner, allowed)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from _outside(path, inner, allowed)
    elif f"{path}={value}" not in allowed:
        yield path


def mesh_refusal(mesh: Resource | None) -> str:
    """Return why a Mesh admits no proxyless workload, with the remedy; "" if it does, or does not exist."""
    if mesh is None or is_proxyless(mesh.labels):
        return ""
    return f'mesh {mesh.name} admits no proxyless workloads; give the Mesh the label {PROXYLESS}: "true"'
