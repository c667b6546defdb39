"""MeshTrafficPermission: controls which clients may connect to which proxies."""

from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Model, PolicyKind
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import Match, TargetRef
from mesh.reader import Reader
from mesh.resource import Resource

Action = Literal["Allow", "Deny", "AllowWithShadowDeny"]


class PolicyConfig(Model):
    """The decision about the selected clients' traffic.

    Attributes:
        action: Whether to allow or deny the traffic. `AllowWithShadowDeny` allows it, but counts it in the statistics
            as traffic that `Deny` would reject.
    """

    action: Action | None = None


class From(Model):
    """A permission for clients that are selected by tags, in the deprecated form that `rules` replaces.

    Attributes:
        target_ref: The clients that the entry applies to, selected by service or tags; `kind: Mesh` for all clients.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class RuleConfig(Model):
    """The clients to deny and to allow, by identity. A client that no policy lists is denied.

    Attributes:
        deny: The clients to deny, even if this or another policy allows them.
        allow_with_shadow_deny: The clients to allow, but to count in the statistics as if they were denied. Use it to
            try out a denial.
        allow: The clients to allow, unless a `deny` list matches them.
    """

    deny: tuple[Match, ...] | None = None
    allow_with_shadow_deny: tuple[Match, ...] | None = None
    allow: tuple[Match, ...] | None = None


class Rule(Model):
    """A permission for clients that are selected by identity. The rules of all policies add up."""

    default: RuleConfig


class MeshTrafficPermission(Model):
    """The clients that may connect to the selected proxies. It requires mTLS.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    from_: tuple[From, ...] = msgspec.field(default=(), name="from")
    rules: tuple[Rule, ...] = ()


_FROM = ("Mesh", "MeshSubset", "MeshService", "MeshServiceSubset")


def validate(resource: Resource[MeshTrafficPermission], reader: Reader) -> Errors:
    spec = resource.spec
    yield from policy_checks.top_ref(spec, policy_checks.ROUTE_TOP)
    yield from policy_checks.lists(spec)
    for index, inlet in enumerate(spec.from_):
        yield from policy_checks.target_ref(inlet.target_ref, f"spec.from[{index}].targetRef", _FROM)
        if inlet.default.action is None:
            yield FieldError(f"spec.from[{index}].default.action", policy_checks.DEFINED)
    for index, rule in enumerate(spec.rules):
        yield from _rule(rule.default, f"spec.rules[{index}]")


def _rule(config: RuleConfig, path: str) -> Errors:
    if not config.allow and not config.allow_with_shadow_deny and not config.deny:
        text = "at least one of 'allow', 'allowWithShadowDeny', 'deny' has to be defined"
        yield FieldError(path, text)
    yield from _clients(config.deny or (), f"{path}.deny")
    yield from _clients(config.allow_with_shadow_deny or (), f"{path}.allowWithShadowDeny")
    yield from _clients(config.allow or (), f"{path}.allow")


def _clients(clients: Sequence[Match], path: str) -> Errors:
    for index, client in enumerate(clients):
        yield from policy_checks.identity(client.spiffe_id, client.sni, f"{path}[{index}]")


_OLD_FROM = (
    "'from' field is deprecated and will be removed in 3.0, use 'rules' with MeshIdentity (spiffeId) instead"
)


def _warn(resource: Resource[MeshTrafficPermission]) -> Iterator[str]:
    yield from policy_checks.warnings(
        resource,
        old_from=_OLD_FROM,
    )
    if any(client.target_ref.kind == "MeshService" for client in resource.spec.from_):
        yield (
            "MeshService value for 'from[].targetRef.kind' is deprecated, use MeshSubset with 'kuma.io/service' instead"
        )


KIND = PolicyKind(
    name="MeshTrafficPermission",
    path="meshtrafficpermissions",
    spec_type=MeshTrafficPermission,
    selectors=("allow", "allowWithShadowDeny", "deny"),
    config_type=PolicyConfig,
    short="mtp",
    in_kumactl=True,
    decides_paths=True,
    order=1100,
    validate=validate,
    warn=_warn,
    description="Which clients may send traffic to which proxies.",
    grpc_settings=("from", "rules"),
    example="""
        # Allow web to call backend. The mesh needs mTLS.
        name: web-to-backend
        spec:
          targetRef: {kind: Dataplane, labels: {app: backend}}
          rules:
          - default:
              allow:
              - spiffeID: {type: Exact, value: "spiffe://default.east.mesh.local/service/web"}
    """,
)
