"""MeshLoadBalancingStrategy: configures the load-balancing algorithm, and the preferences among zones."""

from collections.abc import Iterator, Sequence
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from mesh.errors import FieldError
from mesh.kinds import policy_checks
from mesh.kinds.base import Count, Duration, IntOrString, Model, NonEmpty, PolicyKind
from mesh.kinds.checks import Errors, set_fields
from mesh.kinds.policy_structs import TargetRef
from mesh.reader import Reader
from mesh.resource import Resource


class Named(Model):
    """A request header or query parameter whose value is hashed.

    Attributes:
        name: The name of the header or query parameter.
    """

    name: NonEmpty


class Cookie(Model):
    """A cookie whose value is hashed.

    Attributes:
        name: The cookie's name.
        ttl: The lifetime of the cookie that the proxy creates if a request has none. Without it, no cookie is created.
        path: The `Path` attribute of a cookie that the proxy creates.
    """

    name: NonEmpty
    ttl: Duration | None = None
    path: str | None = None


class Connection(Model):
    """The properties of the client's connection that are hashed.

    Attributes:
        source_ip: Whether the source IP address is hashed. By default, true.
    """

    source_ip: bool | None = msgspec.field(default=None, name="sourceIP")


class FilterState(Model):
    """An object in Envoy's filter state whose value is hashed.

    Attributes:
        key: The key under which a filter has stored the object.
    """

    key: NonEmpty


class HashPolicy(Model):
    """An input to the hash by which `RingHash` and `Maglev` choose an endpoint.

    Attributes:
        type: The type of input. The field of the same name holds its settings. `SourceIP` is an older name for
            `Connection`.
        terminal: Whether to skip the remaining hash policies if this one produces a hash. By default, false.
        header: The request header whose value is hashed.
        query_parameter: The query parameter whose value is hashed.
    """

    type: Literal["Header", "Cookie", "Connection", "SourceIP", "QueryParameter", "FilterState"]
    terminal: bool | None = None
    header: Named | None = None
    cookie: Cookie | None = None
    connection: Connection | None = None
    query_parameter: Named | None = None
    filter_state: FilterState | None = None


class RoundRobin(Model):
    """The algorithm that chooses the endpoints in turn. It has no settings."""


class Random(Model):
    """The algorithm that chooses an endpoint at random. It has no settings."""


class LeastRequest(Model):
    """The algorithm that compares a few random endpoints, and chooses the one with the fewest active requests.

    Attributes:
        choice_count: The number of random endpoints to compare. By default, 2.
        active_request_bias: How strongly active requests lower an endpoint's weight, if the endpoints have different
            weights. It is an integer or a decimal string; 0 ignores active requests. By default, 1.
    """

    choice_count: Annotated[int, Meta(ge=2, le=2**31 - 1)] | None = None
    active_request_bias: IntOrString | None = None


class RingHash(Model):
    """The algorithm that maps requests to endpoints by consistent hashing on a ring.

    Attributes:
        hash_function: The hash function that places the endpoints on the ring. By default, `XXHash`.
        min_ring_size: The minimum number of entries in the ring. A larger ring spreads the load more evenly. By
            default, 1024.
        max_ring_size: The maximum number of entries in the ring. By default, about 8 million.
        hash_policies: The inputs to the hash. Deprecated: use `hashPolicies` next to `loadBalancer`.
    """

    hash_function: Literal["XXHash", "MurmurHash2"] | None = None
    min_ring_size: Annotated[int, Meta(ge=1, le=8_000_000)] | None = None
    max_ring_size: Annotated[int, Meta(ge=1, le=8_000_000)] | None = None
    hash_policies: tuple[HashPolicy, ...] | None = None


class Maglev(Model):
    """The algorithm that maps requests to endpoints by consistent hashing with a Maglev lookup table.

    Attributes:
        table_size: The number of entries in the table, which must be prime. By default, 65537.
        hash_policies: The inputs to the hash. Deprecated: use `hashPolicies` next to `loadBalancer`.
    """

    table_size: Annotated[int, Meta(ge=1, le=5_000_011)] | None = None
    hash_policies: tuple[HashPolicy, ...] | None = None


class LoadBalancer(Model):
    """The load-balancing algorithm.

    Attributes:
        type: The name of the algorithm. The field of the same name holds its optional settings.
    """

    type: Literal["RoundRobin", "LeastRequest", "RingHash", "Random", "Maglev"]
    round_robin: RoundRobin | None = None
    least_request: LeastRequest | None = None
    ring_hash: RingHash | None = None
    random: Random | None = None
    maglev: Maglev | None = None


class AffinityTag(Model):
    """A tag by which the client prefers the endpoints that have the same value as itself.

    Attributes:
        key: The tag's name.
        weight: The relative weight of these endpoints; those that match no tag have the weight 1 together. Set it for
            all tags or for none. By default, the first tag gets 90% of the traffic, the next one 90% of the rest, and
            so on.
    """

    key: str
    weight: Count | None = None


class LocalZone(Model):
    """The preferences among the endpoints in the client's own zone.

    Attributes:
        affinity_tags: The tags that define the preferred endpoints, most important first. An endpoint counts for the
            first tag that it shares with the client.
    """

    affinity_tags: tuple[AffinityTag, ...] | None = None


class FromZone(Model):
    """The client zones that the failover rule applies to. By default, all zones.

    Attributes:
        zones: The names of the zones.
    """

    zones: tuple[str, ...]


class ToZone(Model):
    """The zones to which traffic fails over.

    Attributes:
        type: Whether the rule selects no zone (`None`), the listed zones (`Only`), all zones (`Any`), or all but the
            listed ones (`AnyExcept`).
        zones: The names of the zones, for `Only` and `AnyExcept`.
    """

    type: Literal["None", "Only", "Any", "AnyExcept"]
    zones: tuple[str, ...] | None = None


class Failover(Model, kw_only=True):
    """A rule that names the zones to use if the client's own zone has too few healthy endpoints."""

    from_: FromZone | None = msgspec.field(default=None, name="from")
    to: ToZone


class FailoverThreshold(Model):
    """The level of health at which traffic starts to fail over.

    Attributes:
        percentage: The percentage of healthy endpoints below which traffic fails over, as an integer or a decimal
            string. It must be above 0 and at most 100. Without `failoverThreshold`, it is 50.
    """

    percentage: IntOrString


class CrossZone(Model):
    """The failover of traffic to other zones.

    Attributes:
        failover: The failover rules, in order of priority. If there are any, a zone that no rule selects gets no
            traffic.
    """

    failover: tuple[Failover, ...] | None = None
    failover_threshold: FailoverThreshold | None = None


class LocalityAwareness(Model):
    """The preference for endpoints that are close to the client.

    Attributes:
        disabled: Whether to turn the preference off, so that the endpoints of all zones are treated equally.
    """

    disabled: bool | None = None
    local_zone: LocalZone | None = None
    cross_zone: CrossZone | None = None


class PolicyConfig(Model):
    """The load-balancing algorithm, the inputs to its hash, and the locality preferences."""

    locality_awareness: LocalityAwareness | None = None
    load_balancer: LoadBalancer | None = None
    hash_policies: tuple[HashPolicy, ...] | None = None


class To(Model):
    """The load balancing among a destination's endpoints.

    Attributes:
        target_ref: The destination that the entry applies to, or `kind: Mesh` for all destinations.
    """

    target_ref: TargetRef
    default: PolicyConfig = msgspec.field(default_factory=PolicyConfig)


class MeshLoadBalancingStrategy(Model):
    """The load balancing of the traffic that the selected proxies send.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: tuple[To, ...] = ()


_ROUTE_REASON = "field is not allowed when targetRef.kind is MeshHTTPRoute, only hashPolicies is supported"


def validate(resource: Resource[MeshLoadBalancingStrategy], reader: Reader) -> Errors:
    spec = resource.spec
    top = policy_checks.top_kind(spec.target_ref)
    yield from policy_checks.top_ref(spec, policy_checks.SYSTEM_TOP)
    for index, outlet in enumerate(spec.to):
        path = f"spec.to[{index}]"
        yield from _to_ref(outlet, top, f"{path}.targetRef")
        yield from _config(outlet.default, outlet.target_ref, f"{path}.default")


def _to_ref(outlet: To, top: str, path: str) -> Errors:
    ref = outlet.target_ref
    if top == "MeshGateway" and outlet.default.load_balancer is not None and ref.kind != "Mesh":
        text = f"value '{top}' is not supported, only Mesh is allowed if loadBalancer is set"
        yield FieldError(f"{path}.kind", text)
        return
    kinds = ("Mesh", "MeshService", "MeshMultiZoneService")
    yield from policy_checks.target_ref(
        ref, path, kinds if top == "MeshGateway" else (*kinds, "MeshExternalService", "MeshHTTPRoute")
    )


def _config(config: PolicyConfig, ref: TargetRef, path: str) -> Errors:
    if ref.kind == "MeshHTTPRoute":
        if config.load_balancer is not None:
            yield FieldError(f"{path}.loadBalancer", _ROUTE_REASON)
        if config.locality_awareness is not None:
            yield FieldError(f"{path}.localityAwareness", _ROUTE_REASON)
    if config.locality_awareness is not None:
        yield from _locality(config.locality_awareness, ref, f"{path}.localityAwareness")
    if config.load_balancer is not None:
        yield from _balancer(config.load_balancer, f"{path}.loadBalancer", config.hash_policies is not None)
    yield from _hash_policies(config.hash_policies or (), f"{path}.hashPolicies")


def _locality(locality: LocalityAwareness, ref: TargetRef, path: str) -> Errors:
    if locality.local_zone is not None:
        affinity = locality.local_zone.affinity_tags or ()
        yield from _affinity(affinity, f"{path}.localZone.affinityTags")
    if (cross := locality.cross_zone) is None:
        return
    at = f"{path}.crossZone"
    if ref.kind == "MeshService" and (ref.section_name or ref.namespace or ref.labels):
        yield FieldError(at, "must not be set: MeshService traffic is local")
    for index, failover in enumerate(cross.failover or ()):
        yield from _failover(failover, f"{at}.failover[{index}]")
    if cross.failover_threshold is not None:
        yield from _threshold(cross.failover_threshold.percentage, f"{at}.failoverThreshold.percentage")


def _affinity(affinity: Sequence[AffinityTag], path: str) -> Errors:
    weighted = sum(tag.weight is not None for tag in affinity)
    for index, tag in enumerate(affinity):
        if not tag.key:
            yield FieldError(f"{path}[{index}].key", policy_checks.NOT_EMPTY)
        yield from policy_checks.greater_than_zero(tag.weight, f"{path}[{index}].weight")
    if 0 < weighted < len(affinity):
        yield FieldError(path, "all or none affinity tags should have weight")


def _failover(failover: Failover, path: str) -> Errors:
    if failover.from_ is not None:
        if not failover.from_.zones:
            yield FieldError(f"{path}.from.zones", policy_checks.NOT_EMPTY)
        for index, zone in enumerate(failover.from_.zones):
            if not zone:
                yield FieldError(f"{path}.from.zones[{index}]", policy_checks.NOT_EMPTY)
    kind, zones = failover.to.type, failover.to.zones
    if kind in ("None", "Any") and zones:
        yield FieldError(f"{path}.to.zones", f"must be empty when type is {kind}")
    if kind in ("Only", "AnyExcept") and not zones:
        yield FieldError(f"{path}.to.zones", f"must not be empty when type is {kind}")


def _threshold(value: int | str, path: str) -> Errors:
    number = policy_checks.number_of(value)
    if number is None:
        yield FieldError(path, "string must be a valid number")
    elif number <= 0:
        yield FieldError(path, "must be greater than 0")
    elif number > 100:
        yield FieldError(path, "must be in inclusive range [0.0, 100.0]")


def _balancer(balancer: LoadBalancer, path: str, has_root: bool) -> Errors:
    """Check the settings of the algorithms.

    Args:
        has_root: Whether the config has its own `hashPolicies`, which exclude those inside an algorithm.
    """
    if balancer.least_request is not None and balancer.least_request.active_request_bias is not None:
        number = policy_checks.number_of(balancer.least_request.active_request_bias)
        at = f"{path}.leastRequest.activeRequestBias"
        if number is None:
            yield FieldError(at, "string must be a valid number")
        elif number < 0:
            yield FieldError(at, "must be greater or equal then: 0")
    for config, name in ((balancer.ring_hash, "ringHash"), (balancer.maglev, "maglev")):
        if config is None or config.hash_policies is None:
            continue
        at = f"{path}.{name}.hashPolicies"
        if has_root:
            yield FieldError(at, "hashPolicies already specified in the root level")
        yield from _hash_policies(config.hash_policies, at)


def _hash_policies(policies: Sequence[HashPolicy], path: str) -> Errors:
    for index, policy in enumerate(policies):
        name = "connection" if policy.type == "SourceIP" else policy.type[0].lower() + policy.type[1:]
        at = f"{path}[{index}].{name}"
        if name not in set_fields(policy):
            yield FieldError(at, policy_checks.DEFINED)
        elif policy.cookie and policy.cookie.path is not None and not policy.cookie.path.startswith("/"):
            yield FieldError(f"{at}.path", "must be an absolute path")
        elif policy.type == "Header" and policy.header:
            yield from policy_checks.header_text(policy.header.name, f"{at}.name")


def _warn(resource: Resource[MeshLoadBalancingStrategy]) -> Iterator[str]:
    yield from policy_checks.warnings(resource)
    for index, outlet in enumerate(resource.spec.to):
        balancer, path = outlet.default.load_balancer, f"spec.to[{index}].default"
        if balancer is None:
            continue
        for config, name, kind in (
            (balancer.ring_hash, "ringHash", "RingHash"),
            (balancer.maglev, "maglev", "Maglev"),
        ):
            if config is None or config.hash_policies is None or balancer.type != kind:
                continue
            old = f"{path}.loadBalancer.{name}.hashPolicies"
            yield f"configuration '{old}' is deprecated, use '{path}.hashPolicies' instead"
            for number, policy in enumerate(config.hash_policies):
                if policy.type == "SourceIP":
                    yield f"SourceIP type for '{old}[{number}].type' is deprecated, use Connection instead"


KIND = PolicyKind(
    name="MeshLoadBalancingStrategy",
    path="meshloadbalancingstrategies",
    spec_type=MeshLoadBalancingStrategy,
    initial_names=("zz-least-request",),
    config_type=PolicyConfig,
    configures_clusters=True,
    short="mlbs",
    in_kumactl=True,
    decides_paths=True,
    order=400,
    validate=validate,
    warn=_warn,
    description="Selects the endpoint of a request, and its zone.",
    grpc_settings=(
        "to.default.localityAwareness.disabled",
        "to.default.localityAwareness.localZone",
        "to.default.localityAwareness.crossZone.failover",
        "to.default.loadBalancer.type=RoundRobin",
        "to.default.loadBalancer.type=LeastRequest",
        "to.default.loadBalancer.type=RingHash",
        "to.default.loadBalancer.leastRequest.choiceCount",
        "to.default.loadBalancer.ringHash.hashFunction=XXHash",
        "to.default.loadBalancer.ringHash.minRingSize",
        "to.default.loadBalancer.ringHash.maxRingSize",
        "to.default.loadBalancer.ringHash.hashPolicies.type=Header",
        "to.default.loadBalancer.ringHash.hashPolicies.header",
        "to.default.loadBalancer.ringHash.hashPolicies.terminal",
        "to.default.hashPolicies.type=Header",
        "to.default.hashPolicies.header",
        "to.default.hashPolicies.terminal",
    ),
    protects=False,
    example="""
        # Prefer the instances of backend with the fewest active requests.
        name: backend-least-request
        spec:
          targetRef: {kind: Mesh}
          to:
          - targetRef: {kind: MeshService, name: backend}
            default:
              loadBalancer: {type: LeastRequest}
    """,
)
