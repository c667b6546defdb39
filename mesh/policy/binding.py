"""Binding policies: security policies that no policy of a lower authority can weaken (ADR 159).

Functions take the policies that select one listener, or one proxy, least important first. A policy that would weaken
the binding ones is left out there, and the others are merged as usual. MeshTrafficPermissions are never left out,
because they may also deny: the binding ones must admit a client on their own (xds/model/identity/permissions.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from mesh.policy.matching.proxy import item_of
from mesh.policy.merging.merge import merge_patch
from mesh.policy.metadata import Authority, Meta
from mesh.policy.precedence import sort_policies
from mesh.policy.values import Item, PolicyConfig, elements
from mesh.reader import Reader
from mesh.work import spend

PERMISSION = "MeshTrafficPermission"
TLS = "MeshTLS"
JWT = "MeshJWT"
OPA = "MeshOPA"
PASSTHROUGH = "MeshPassthrough"
PATCH = "MeshProxyPatch"
BINDABLE_KINDS = (PERMISSION, TLS, JWT, OPA, PASSTHROUGH, PATCH)

CLOSES_TCP = "closesTcp"
"""The field that `flag_binding_opa` adds to a config."""


class Conflict(NamedTuple):
    """A setting that would weaken a binding policy.

    Attributes:
        field: The path of the setting.
        binding: The binding policy.
    """

    field: str
    binding: Meta


def describe(binding: Meta) -> str:
    """Return the name of a binding policy for messages."""
    origin = " of Global" if binding.authority is Authority.GLOBAL else ""
    return f'the binding {binding.kind} "{binding.display_name}"{origin}'


def binding_policies(reader: Reader, mesh: str) -> list[Item]:
    """Return the binding policies of a mesh, least important first."""
    keys = sorted(key for key in reader.lookup("binding_policy", mesh) if key.kind in BINDABLE_KINDS)
    stored = (reader.get(*key) for key in keys)
    return sort_policies(item_of(policy) for policy in stored if policy is not None)


def in_force(policies: Sequence[Item], *, at_gateway: bool = False) -> list[Item]:
    """Return the policies without those that would weaken a binding one among them."""
    binding = [policy for policy in policies if policy.meta.authority]
    return [policy for policy in policies if find_conflict(policy, binding, at_gateway=at_gateway) is None]


def find_conflict(policy: Item, binding: Sequence[Item], *, at_gateway: bool = False) -> Conflict | None:
    """Return the first setting for which a policy is left out beside some binding policies.

    Args:
        at_gateway: Whether the listener is that of a builtin gateway, which `to` configures instead of `rules`.
    """
    kind = policy.meta.kind
    higher = [other for other in binding if other.meta.authority > policy.meta.authority]
    if not higher or not (kind == PATCH or kind in _WEAKENED_FIELD):
        return None
    spend(len(higher))
    if kind == PATCH:
        # A patch can remove any filter, or add a listener without one.
        return Conflict("spec.default.appendModifications", higher[-1].meta)
    required, sources = _required(kind, in_force(higher, at_gateway=at_gateway), at_gateway)
    if not sources:
        return None
    for path, config in _configs(policy, at_gateway):
        if field := _WEAKENED_FIELD[kind](config, required):
            return Conflict(f"{path}.{field}", sources.get(field, sources[""]))
    return None


def requiring_mtls(policies: Sequence[Item]) -> Meta | None:
    """Return the binding policy that forbids plain text at an inbound, if there is one."""
    binding = in_force([policy for policy in policies if policy.meta.authority])
    required, sources = _required(TLS, binding, at_gateway=False)
    return sources["mode"] if required.get("mode") == "Strict" else None


def flag_binding_opa(policy: Item) -> Item:
    """Return a binding MeshOPA with CLOSES_TCP, since a port's owner chooses its protocol; others unchanged."""
    if policy.meta.kind != OPA or not policy.meta.authority:
        return policy
    config = {**(policy.spec.get("default") or {}), CLOSES_TCP: True}
    return replace(policy, spec={**policy.spec, "default": config})


def _required(kind: str, binding: Sequence[Item], at_gateway: bool) -> tuple[PolicyConfig, dict[str, Meta]]:
    """Return the merged config of a kind, and the policy that sets each field; under "" the most important one."""
    configs = [
        (policy.meta, config)
        for policy in binding
        if policy.meta.kind == kind
        for _, config in _configs(policy, at_gateway)
    ]
    if kind == TLS:
        # Permissions do not apply to plain text, so they imply strict mode unless a binding MeshTLS sets the mode.
        configs[:0] = [
            (policy.meta, {"mode": "Strict"}) for policy in binding if policy.meta.kind == PERMISSION
        ]
    merged: PolicyConfig = {}
    sources: dict[str, Meta] = {}
    for meta, config in configs:
        merged = merge_patch(merged, config)
        sources |= dict.fromkeys(("", *config), meta)
    return merged, sources


def _configs(policy: Item, at_gateway: bool) -> Iterator[tuple[str, PolicyConfig]]:
    """Yield the path and the value of each `default` that applies."""
    if policy.meta.kind in (OPA, PASSTHROUGH):
        yield "spec.default", policy.spec.get("default") or {}
    for name in ("to",) if at_gateway else ("from", "rules"):
        for index, element in enumerate(elements(policy, name)):
            yield f"spec.{name}[{index}].default", element.get("default") or {}


# --- comparing the configs of each kind ------------------------------------------------------------
# Each function returns the first field of `config` that may allow more than `required`, or "".


def _weakened_tls(config: PolicyConfig, required: PolicyConfig) -> str:
    if config.get("mode") == "Permissive" and required.get("mode") == "Strict":
        return "mode"
    if "tlsVersion" in config and "tlsVersion" in required:
        oldest = min(_version(config, "min", "TLS12"), _version(config, "max", "TLS13"))
        if oldest < _version(required, "min", "TLS12"):
            return "tlsVersion"
    if "tlsCiphers" in config and not _is_narrower(config["tlsCiphers"], required.get("tlsCiphers")):
        return "tlsCiphers"
    return ""


def _version(config: PolicyConfig, end: str, automatic: str) -> str:
    """Return one end of the range of TLS versions. Their names sort by age."""
    version: str = config["tlsVersion"].get(end, "TLSAuto")
    return automatic if version == "TLSAuto" else version


def _is_narrower(values: Sequence[Any] | None, allowed: Sequence[Any] | None) -> bool:
    """Return whether a list of alternatives is within another. An absent or empty list stands for any value."""
    if not allowed or not values:
        return not allowed
    return all(value in allowed for value in values)


def _weakened_jwt(config: PolicyConfig, required: PolicyConfig) -> str:
    if required.get("disabled"):
        return ""
    if config.get("disabled"):
        return "disabled"
    # Even fewer providers can allow more: without any, nothing removes the claim headers that a client has sent.
    if "providers" in config and config["providers"] != required.get("providers"):
        return "providers"
    allowed = required.get("allow", [{}])  # without the list, each valid token is allowed
    for entry in config.get("allow") or ():
        spend(len(allowed))
        if not any(_allows_no_more(entry, other) for other in allowed):
            return "allow"
    return ""


def _allows_no_more(entry: Mapping[str, Any], other: Mapping[str, Any]) -> bool:
    """Return whether an entry of a MeshJWT's `allow` has all conditions of another."""
    if entry.get("anonymous") and not other.get("anonymous"):
        return False
    has_claims = all(claim in (entry.get("claims") or ()) for claim in other.get("claims") or ())
    return has_claims and all(_is_narrower(entry.get(name), other.get(name)) for name in ("methods", "paths"))


def _weakened_opa(config: PolicyConfig, required: PolicyConfig) -> str:
    # The modules of a proxy share one OPA, where any of them can define the rules and data that the others read.
    return next(iter(config), "")


def _weakened_passthrough(config: PolicyConfig, required: PolicyConfig) -> str:
    modes = ("None", "Matched", "All")
    limit = required.get("passthroughMode", "Matched")
    if limit == "All":
        return ""
    if modes.index(config.get("passthroughMode", limit)) > modes.index(limit):
        return "passthroughMode"
    matches = config.get("appendMatch") or ()
    allowed = required.get("appendMatch") or ()
    spend(len(matches) * len(allowed) // 16)
    return "" if all(match in allowed for match in matches) else "appendMatch"


_WEAKENED_FIELD: Mapping[str, Callable[[PolicyConfig, PolicyConfig], str]] = {
    TLS: _weakened_tls,
    JWT: _weakened_jwt,
    OPA: _weakened_opa,
    PASSTHROUGH: _weakened_passthrough,
}
