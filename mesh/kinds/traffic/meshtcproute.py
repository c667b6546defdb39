"""MeshTCPRoute: routes TCP connections to destinations."""

from typing import Annotated

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Model, PolicyKind
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import BYTES, REQUESTS, BackendRef, TargetRef
from mesh.kinds.traffic.meshhttproute import backend_refs
from mesh.reader import Reader
from mesh.resource import Resource


class RouteConfig(Model):
    """The destinations of the connections.

    Attributes:
        backend_refs: The destinations among which new connections are split by weight. At least one is required.
    """

    backend_refs: tuple[BackendRef, ...] | None = None


class Rule(Model):
    """A routing rule, which applies to all connections to the destination."""

    default: RouteConfig


PolicyConfig = Rule


class To(Model):
    """The route for the connections to a destination.

    Attributes:
        target_ref: The service whose connections are routed. For routes of a MeshGateway, it must be `kind: Mesh`.
    """

    target_ref: TargetRef
    rules: Annotated[tuple[Rule, ...], Meta(max_length=1)]


class MeshTCPRoute(Model):
    """The routes for the TCP connections that the selected proxies open.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: Annotated[tuple[To, ...], Meta(min_length=1)] | None = msgspec.field(default=None)


def validate(resource: Resource[MeshTCPRoute], reader: Reader) -> Errors:
    spec = resource.spec
    gateway = policy_checks.top_kind(spec.target_ref) == "MeshGateway"
    yield from policy_checks.top_ref(spec, policy_checks.top_kinds(resource))
    for index, outlet in enumerate(spec.to or ()):
        path = f"spec.to[{index}]"
        kinds = ("Mesh",) if gateway else policy_checks.DESTINATIONS[1:]
        yield from policy_checks.target_ref(outlet.target_ref, f"{path}.targetRef", kinds)
        for number, rule in enumerate(outlet.rules):
            at = f"{path}.rules[{number}].default.backendRefs"
            if not rule.default.backend_refs:
                yield FieldError(at, policy_checks.DEFINED)
            yield from backend_refs(rule.default.backend_refs, at)


KIND = PolicyKind(
    name="MeshTCPRoute",
    path="meshtcproutes",
    spec_type=MeshTCPRoute,
    config_type=PolicyConfig,
    short="mtcpr",
    in_kumactl=True,
    order=200,
    is_route=True,
    protocols={"rules": REQUESTS | BYTES},
    validate=validate,
    warn=policy_checks.warnings,
    description="Routes TCP connections to destinations.",
    grpc_settings=(
        "to.rules.default.backendRefs.kind=MeshService",
        "to.rules.default.backendRefs.kind=MeshServiceSubset",
        "to.rules.default.backendRefs.kind=MeshMultiZoneService",
        "to.rules.default.backendRefs.name",
        "to.rules.default.backendRefs.namespace",
        "to.rules.default.backendRefs.labels",
        "to.rules.default.backendRefs.tags",
        "to.rules.default.backendRefs.port",
        "to.rules.default.backendRefs.sectionName",
        "to.rules.default.backendRefs.weight",
    ),
    protects=False,
    example="""
        # Send new connections for redis to redis-v2.
        name: redis-v2
        spec:
          targetRef: {kind: Mesh}
          to:
          - targetRef: {kind: MeshService, name: redis}
            rules:
            - default:
                backendRefs:
                - {kind: MeshService, name: redis-v2, port: 6379}
    """,
)
