"""MeshProxyPatch: modifies the generated Envoy configuration, after all other policies have been applied."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Literal

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import FreeForm, FreeText, Model, PolicyKind, Tags
from mesh.kinds.checks import Errors, set_fields
from mesh.kinds.policy_structs import TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class JsonPatch(Model):
    """A JSON Patch operation (RFC 6902).

    Attributes:
        op: The operation to perform. `test` is not supported.
        path: A JSON Pointer to the field to change.
        value: The new value, for `add` and `replace`.
        from_: A JSON Pointer to the source field, for `move` and `copy`.
    """

    op: Literal["add", "remove", "replace", "move", "copy"]
    path: str
    value: FreeForm = None
    from_: str | None = msgspec.field(default=None, name="from")


class ClusterMatch(Model):
    """The clusters to modify. All given fields must match.

    Attributes:
        origin: The purpose for which the cluster was generated, such as `inbound` or `outbound`.
        name: The cluster's name in Envoy.
    """

    origin: str | None = None
    name: str | None = None


class ClusterMod(Model, kw_only=True):
    """A modification that adds, removes or patches Envoy clusters.

    Attributes:
        match: The clusters to remove or patch. By default, all. It must be absent for `Add`.
        operation: The change to make. `Patch` requires either `value` or `jsonPatches`.
        value: An Envoy Cluster in YAML, to add or to merge into the matching clusters.
        json_patches: JSON Patch operations to apply to each matching cluster.
    """

    match: ClusterMatch | None = None
    operation: Literal["Add", "Remove", "Patch"]
    value: FreeText | None = None
    json_patches: tuple[JsonPatch, ...] | None = None


class ListenerMatch(Model):
    """The listeners to modify. All given fields must match.

    Attributes:
        origin: The purpose for which the listener was generated, such as `inbound` or `outbound`.
        name: The listener's name in Envoy.
        tags: The tags that the listener must have in its `io.kuma.tags` metadata.
    """

    origin: str | None = None
    name: str | None = None
    tags: Tags | None = None


class ListenerMod(Model, kw_only=True):
    """A modification that adds, removes or patches Envoy listeners.

    Attributes:
        match: The listeners to remove or patch. By default, all. It must be absent for `Add`.
        operation: The change to make. `Patch` requires either `value` or `jsonPatches`.
        value: An Envoy Listener in YAML, to add or to merge into the matching listeners.
        json_patches: JSON Patch operations to apply to each matching listener.
    """

    match: ListenerMatch | None = None
    operation: Literal["Add", "Remove", "Patch"]
    value: FreeText | None = None
    json_patches: tuple[JsonPatch, ...] | None = None


class FilterMatch(Model):
    """The filters to modify, and the listeners that contain them. All given fields must match.

    Attributes:
        origin: The purpose for which the listener was generated, such as `inbound` or `outbound`.
        name: The filter's name in Envoy. `Patch`, `AddBefore` and `AddAfter` require it; without it, `Remove` removes
            all filters.
        listener_name: The listener's name in Envoy.
        listener_tags: The tags that the listener must have in its `io.kuma.tags` metadata.
    """

    origin: str | None = None
    name: str | None = None
    listener_name: str | None = None
    listener_tags: Tags | None = None


class FilterMod(Model, kw_only=True):
    """A modification that adds, removes or patches Envoy filters.

    Attributes:
        operation: The change to make. `AddBefore` and `AddAfter` insert next to the filter in `match.name`. `Patch`
            requires either `value` or `jsonPatches`.
        value: An Envoy filter in YAML, to add or to merge into the matching filters.
        json_patches: JSON Patch operations to apply to the `typedConfig` of each matching filter.
    """

    match: FilterMatch | None = None
    operation: Literal["Remove", "Patch", "AddFirst", "AddBefore", "AddAfter", "AddLast"]
    value: FreeText | None = None
    json_patches: tuple[JsonPatch, ...] | None = None


class VirtualHostMatch(Model):
    """The virtual hosts to modify. All given fields must match.

    Attributes:
        origin: The purpose for which the route configuration was generated, such as `inbound` or `outbound`.
        name: The virtual host's name in Envoy. It must be absent for `Add`.
        route_configuration_name: The name of the route configuration that contains the virtual host.
    """

    origin: str | None = None
    name: str | None = None
    route_configuration_name: str | None = None


class VirtualHostMod(Model):
    """A modification that adds, removes or patches Envoy virtual hosts.

    Attributes:
        operation: The change to make. `Patch` requires either `value` or `jsonPatches`.
        value: An Envoy VirtualHost in YAML, to add or to merge into the matching virtual hosts.
        json_patches: JSON Patch operations to apply to each matching virtual host.
    """

    match: VirtualHostMatch
    operation: Literal["Add", "Remove", "Patch"]
    value: FreeText | None = None
    json_patches: tuple[JsonPatch, ...] | None = None


class Modification(Model):
    """A change to one type of Envoy resource. Set exactly one of the fields.

    Attributes:
        network_filter: Adds, removes or patches the network filters in the filter chains of listeners.
        http_filter: Adds, removes or patches the HTTP filters of HTTP connection managers.
    """

    cluster: ClusterMod | None = None
    listener: ListenerMod | None = None
    network_filter: FilterMod | None = None
    http_filter: FilterMod | None = None
    virtual_host: VirtualHostMod | None = None


class PolicyConfig(Model):
    """The changes to a proxy's Envoy configuration.

    Attributes:
        append_modifications: The changes, in the order in which they are applied. The lists of all MeshProxyPatches
            that select a proxy are concatenated.
    """

    append_modifications: tuple[Modification, ...] | None = None


class MeshProxyPatch(Model, kw_only=True):
    """Direct changes to the Envoy configuration of the selected proxies.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    default: PolicyConfig


type AnyMod = ClusterMod | ListenerMod | FilterMod | VirtualHostMod


def validate(resource: Resource[MeshProxyPatch], reader: Reader) -> Errors:
    """Yield the errors in the targetRef and in the structure of the modifications.

    Their YAML values are checked by xds/envoy/policies/proxypatch_values.py, which knows Envoy's message types.
    """
    spec = resource.spec
    supported = policy_checks.top_kinds(resource)
    yield from policy_checks.top_ref(spec, supported, gateway_tags=False)
    if not spec.default.append_modifications:
        yield FieldError("spec.default.appendModifications", policy_checks.NOT_EMPTY)
    for index, change in enumerate(spec.default.append_modifications or ()):
        yield from _modification(change, f"spec.default.appendModifications[{index}]")


def _modification(change: Modification, path: str) -> Errors:
    present = set_fields(change)
    if len(present) != 1:
        text = "exactly one modification can be defined at a time. Currently, {} modifications are defined"
        yield FieldError(path, text.format(len(present)))
    for name, mod in present.items():
        yield from _mod(mod, name, f"{path}.{name}")


def _mod(mod: AnyMod, sort: str, path: str) -> Errors:
    if mod.operation.startswith("Add"):
        yield from _addition(mod, path)
    elif mod.operation == "Remove":
        if mod.value is not None:
            yield FieldError(f"{path}.value", policy_checks.NOT_DEFINED)
    else:
        yield from _patch(mod, sort, path)


def _addition(mod: AnyMod, path: str) -> Errors:
    if mod.value is None:
        yield FieldError(f"{path}.value", policy_checks.DEFINED)
    match = mod.match
    if isinstance(mod, ClusterMod | ListenerMod) and match is not None:
        yield FieldError(f"{path}.match", policy_checks.NOT_DEFINED)
    if isinstance(mod, VirtualHostMod) and mod.match.name is not None:
        yield FieldError(f"{path}.match.name", policy_checks.NOT_DEFINED)
    if mod.operation in ("AddBefore", "AddAfter") and (match is None or not match.name):
        where = "before" if mod.operation == "AddBefore" else "after"
        text = f"must be defined. You need to pick a filter {where} which this one will be added"
        yield FieldError(f"{path}.match.name", text)


def _patch(mod: AnyMod, sort: str, path: str) -> Errors:
    present = [name for name in ("value", "json_patches") if getattr(mod, name) not in (None, ())]
    yield from policy_checks.one_of(sort, path, present, ("value", "jsonPatches"))
    if isinstance(mod, FilterMod) and (mod.match is None or not mod.match.name):
        yield FieldError(f"{path}.match.name", policy_checks.DEFINED)
    if mod.json_patches:
        yield from _json_patches(mod.json_patches, f"{path}.jsonPatches")


def _json_patches(patches: Sequence[JsonPatch], path: str) -> Errors:
    for index, patch in enumerate(patches):
        at = f"{path}[{index}]"
        writes, moves = patch.op in ("add", "replace"), patch.op in ("move", "copy")
        if patch.value is not None and not writes:
            text = '"value" is allowed only when "op" is one of ["add", "replace"]'
            yield FieldError(f"{at}.value", text)
        if patch.value is None and writes:
            text = '"value" must not be empty when "op" is one of ["add", "replace"]'
            yield FieldError(f"{at}.value", text)
        if patch.from_ is not None and not moves:
            yield FieldError(f"{at}.from", '"from" is allowed only when "op" is one of ["move", "copy"]')
        if not patch.from_ and moves:
            text = '"from" must not be empty when "op" is one of ["move", "copy"]'
            yield FieldError(f"{at}.from", text)
        if patch.op == "remove" and patch.path in ("", "/"):
            yield FieldError(f"{at}.path", "root path cannot be removed")


# The names of Envoy's fields of the type RegexMatcher that patches commonly set, in both spellings.
_MATCHERS = frozenset({"safeRegex", "safe_regex", "safeRegexMatch", "safe_regex_match", "pattern"})


def _pattern_warnings(resource: Resource[MeshProxyPatch]) -> Iterator[str]:
    """Yield a warning for each regular expression in a JSON patch that Envoy cannot use.

    The types in a JSON patch are only known when it is applied, so patterns are recognized by their field names.
    """
    for index, change in enumerate(resource.spec.default.append_modifications or ()):
        for name, mod in set_fields(change).items():
            for at, patch in enumerate(mod.json_patches or ()):
                path = f"spec.default.appendModifications[{index}].{name}.jsonPatches[{at}].value"
                parent, field = ["", "", *patch.path.split("/")][-2:]
                for pattern in _patterns_in(parent, field, patch.value):
                    yield from policy_checks.unusable_pattern(
                        path, pattern, "so the resources that it changes are not updated"
                    )


def _patterns_in(parent: str, field: str, value: Any) -> Iterator[str]:
    """Yield the regular expressions anywhere in a JSON value, which is that of `field` in the object `parent`."""
    if isinstance(value, str) and field == "regex" and parent in _MATCHERS:
        yield value
    elif isinstance(value, Mapping):
        for key, inner in value.items():
            yield from _patterns_in(field, key, inner)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from _patterns_in(parent, field, inner)


KIND = PolicyKind(
    name="MeshProxyPatch",
    path="meshproxypatches",
    spec_type=MeshProxyPatch,
    selectors=("match",),
    config_type=PolicyConfig,
    short="mpp",
    in_kumactl=True,
    order=9999,
    pattern_warnings=_pattern_warnings,
    validate=validate,
    warn=policy_checks.warnings,
    description="Changes of the generated Envoy configuration, applied after all policies.",
    protects=False,
    example="""
        # Limit the connection buffers of all clusters of web to 32 KiB.
        name: small-buffers
        spec:
          targetRef: {kind: Dataplane, labels: {app: web}}
          default:
            appendModifications:
            - cluster:
                operation: Patch
                value: "perConnectionBufferLimitBytes: 32768"
    """,
)
