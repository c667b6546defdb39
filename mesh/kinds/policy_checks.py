"""Validation checks that policies share, with the same messages as Kuma.

Each check yields a FieldError, with the field's full path, for every fault that it finds. An optional value that is
absent passes.
"""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Any
from urllib.parse import urlsplit

from mesh.errors import FieldError
from mesh.formats import regexes
from mesh.formats.dns_names import NOT_A_SUBDOMAIN, is_1123_subdomain
from mesh.formats.durations import parse_ns
from mesh.kinds import checks
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import BackendRef, Match, OpenTelemetry, SNIMatch, SpiffeIDMatch, TargetRef
from mesh.limits import HOSTNAME_CHARS_MAX
from mesh.resource import POLICY_ROLE, SERVICE_TAG, Resource

MUST_BE_SET = "must be set"
DEFINED = "must be defined"
NOT_DEFINED = "must not be defined"
TO_NEEDS_GATEWAY = (
    f"{NOT_DEFINED} unless spec.targetRef selects gateways; for a sidecar's inbounds, use spec.rules"
)
FROM_AT_GATEWAY = (
    f"{NOT_DEFINED} when the scope includes a Gateway, select only proxyType Sidecar or select only "
    "gateways and use spec.to"
)
NOT_EMPTY = "must not be empty"
INBOUND_ONLY = "can only be used with inbound policies"

ROUTE_TOP = ("Mesh", "Dataplane", "MeshSubset", "MeshService", "MeshServiceSubset")
SYSTEM_TOP = (*ROUTE_TOP, "MeshGateway")
DESTINATIONS = ("Mesh", "MeshService", "MeshExternalService", "MeshMultiZoneService")

_NAME = re.compile(r"[a-z0-9.\-_]*")


def is_system(resource: Resource) -> bool:
    """Return whether the policy has the role `system`: a mesh operator wrote it. Outside Kubernetes, all do."""
    return resource.labels.get(POLICY_ROLE, "system") == "system"


def top_kinds(resource: Resource, *extra: str) -> tuple[str, ...]:
    """Return the kinds that the policy's top-level targetRef may have.

    Args:
        extra: Further kinds that, like MeshGateway, only system policies may select.
    """
    return (*SYSTEM_TOP, *extra) if is_system(resource) else ROUTE_TOP


def top_kind(ref: TargetRef | None) -> str:
    """Return the kind of a top-level targetRef; "Mesh" if it is absent."""
    return ref.kind if ref is not None else "Mesh"


def call_targets(top: str) -> tuple[str, ...]:
    """Return the kinds that the `to` of a timeout or retry may target, given the kind of the top-level targetRef."""
    if top in ("MeshGateway", "MeshHTTPRoute"):
        return ("Mesh", "MeshExternalService")
    return (*DESTINATIONS, "MeshHTTPRoute")


def includes_gateways(ref: TargetRef | None) -> bool:
    """Return whether a top-level targetRef can select builtin gateways."""
    if ref is None:
        return True
    if ref.kind in ("Mesh", "MeshSubset"):
        return not ref.proxy_types or "Gateway" in ref.proxy_types
    return ref.kind in ("MeshGateway", "MeshHTTPRoute")


def top_ref(spec: Any, supported: Collection[str], *, gateway_tags: bool = True) -> Errors:
    """Check a policy's top-level targetRef.

    Only a policy with `from` or `rules` may select a Dataplane's inbound by `sectionName`. The arguments are those of
    `target_ref`.
    """
    inbound = bool(getattr(spec, "from_", ()) or getattr(spec, "rules", ()))
    yield from target_ref(
        spec.target_ref, "spec.targetRef", supported, inbound=inbound, gateway_tags=gateway_tags
    )


def target_ref(
    ref: TargetRef | BackendRef | None,
    path: str,
    supported: Collection[str],
    *,
    inbound: bool = False,
    gateway_tags: bool = True,
) -> Errors:
    """Check that a targetRef or backendRef has a supported kind, and only the fields that this kind allows.

    Args:
        supported: The kinds that are allowed at this path.
        inbound: Whether the `sectionName` of a Dataplane may select an inbound.
        gateway_tags: Whether the `tags` of a MeshGateway may select listeners.
    """
    if ref is None:
        return
    for index, proxies in enumerate(ref.proxy_types or ()):
        if proxies not in PROXY_TYPES:
            yield FieldError(
                f"{path}.proxyTypes[{index}]", f"in body should be one of [{' '.join(PROXY_TYPES)}]"
            )
    if ref.kind not in supported:
        yield FieldError(f"{path}.kind", f"value '{ref.kind}' is not supported")
        return
    forbidden = _FORBIDDEN[ref.kind]
    if ref.kind == "MeshGateway" and not gateway_tags:
        forbidden = ("tags", *forbidden)
    given = checks.set_fields(ref)
    for name in forbidden:
        if given.get(name):
            yield FieldError(f"{path}.{name}", f"must not be set with kind {ref.kind}")
    if ref.proxy_types == () and "proxyTypes" not in forbidden:
        yield FieldError(f"{path}.proxyTypes", "must be undefined or have at least one element")
    if ref.kind == "Dataplane" and ref.section_name and not inbound:
        yield FieldError(f"{path}.sectionName", INBOUND_ONLY)
    yield from _names(ref, path)
    if ref.tags and "tags" not in forbidden:
        # MeshSubset needs exact tag values; MeshServiceSubset and MeshGateway also allow "*".
        check = checks.tag_set if ref.kind == "MeshSubset" else checks.tag_rule
        yield from check(f"{path}.tags", ref.tags)


PROXY_TYPES = ("Sidecar", "Gateway")
_NAMED_OR_LABELLED = ("MeshService", "MeshExternalService", "MeshMultiZoneService", "MeshHTTPRoute")

_FORBIDDEN: dict[str, tuple[str, ...]] = {
    "Mesh": ("tags", "mesh", "labels", "namespace", "sectionName"),
    "MeshSubset": ("name", "mesh", "labels", "namespace", "sectionName"),
    "MeshService": ("tags", "mesh", "proxyTypes"),
    "MeshExternalService": ("tags", "mesh", "proxyTypes", "sectionName"),
    "MeshMultiZoneService": ("tags", "mesh", "proxyTypes"),
    "MeshHTTPRoute": ("tags", "mesh", "proxyTypes", "sectionName"),
    "MeshServiceSubset": ("mesh", "labels", "namespace", "sectionName", "proxyTypes"),
    "MeshGateway": ("mesh", "labels", "namespace", "sectionName", "proxyTypes"),
    "Dataplane": ("tags", "mesh", "proxyTypes"),
}
UNRESOLVED_BACKEND = "kuma.io/unresolved-backend"
"""The placeholder name of a missing backend in the routes that Kuma translates from the Gateway API."""
FAILING_BACKEND: dict[str, Any] = {"kind": "MeshService", "name": UNRESOLVED_BACKEND, "port": 1}
"""raftmesh's placeholder for a missing backend, recognized by its port. Its share of the requests gets status 500."""


def _names(ref: TargetRef | BackendRef, path: str) -> Errors:
    """Check that a targetRef has the name or the labels that its kind requires, and not both."""
    if ref.kind == "Mesh":
        if ref.name:
            yield FieldError(f"{path}.name", "using name with kind Mesh is not yet supported")
        return
    if ref.kind in ("MeshServiceSubset", "MeshGateway") and not ref.name:
        yield FieldError(f"{path}.name", f"must be set when kind is {ref.kind}")
    if ref.kind in _NAMED_OR_LABELLED and not ref.name and not ref.labels:
        yield FieldError(path, f"name or labels must be set when kind is {ref.kind}")
    if ref.labels and ref.kind in (*_NAMED_OR_LABELLED, "Dataplane") and (ref.name or ref.namespace):
        both = "name and namespace" if ref.namespace or ref.kind == "Dataplane" else "name"
        yield FieldError(f"{path}.labels", f"either labels or {both} must be specified")
    is_unresolved = isinstance(ref, BackendRef) and ref.name == UNRESOLVED_BACKEND
    if ref.name and ref.kind != "Dataplane" and not is_unresolved and not _NAME.fullmatch(ref.name):
        text = "invalid characters: must consist of lower case alphanumeric characters, '-', '.' and '_'."
        yield FieldError(f"{path}.name", text)


def lists(spec: Any, *, required: bool = True, replaced: tuple[str, ...] = ("to", "from")) -> Errors:
    """Check the combination of a policy's `to`, `from` and `rules` lists.

    Args:
        required: Whether at least one list must have entries.
        replaced: The lists that must be empty if there are `rules`. `from` must be, even if it is not named.
    """
    to, from_, rules = getattr(spec, "to", None), spec.from_, spec.rules
    if required and not to and not from_ and not rules:
        names = "'from' or 'rules'" if to is None else "'from', 'to' or 'rules'"
        yield FieldError("spec", f"at least one of {names} has to be defined")
    if rules and to is not None and "to" in replaced and (to or from_):
        yield FieldError("spec", "fields 'to' and 'from' must be empty when 'rules' is defined")
    elif rules and from_:
        yield FieldError("spec", "field 'from' must be empty when 'rules' is defined")


def targeted[Config](
    entries: Sequence[Any], name: str, supported: Collection[str], check: Callable[[Config, str], Errors]
) -> Errors:
    """Check the targetRef and the `default` of each entry in a policy's list `name`, which is "to" or "from".

    Args:
        supported: The kinds that the entries may target.
        check: Yields the errors of a `default`, given its path.
    """
    for index, entry in enumerate(entries):
        yield from target_ref(entry.target_ref, f"spec.{name}[{index}].targetRef", supported)
        yield from check(entry.default, f"spec.{name}[{index}].default")


def sides(ref: TargetRef | None, **entries: Sequence[Any]) -> Errors:
    """Check a policy whose `to` applies to builtin gateways, and whose other lists apply to inbounds.

    The top-level targetRef must select proxies that use each list, and the entries may only target the whole mesh.

    Args:
        ref: The top-level targetRef.
        entries: The policy's lists, by their attribute names: `to`, `from_` and `rules`.
    """
    for field, elements in entries.items():
        path = f"spec.{field.rstrip('_')}"
        if elements and field == "to" and not includes_gateways(ref):
            yield FieldError(path, "only applies to builtin gateways; use 'rules' for inbounds")
        elif elements and field != "to" and not _includes_sidecars(ref):
            yield FieldError(path, "has no effect on a gateway, which has no inbounds; use 'to' instead")
        for index, element in enumerate(() if field == "rules" else elements):
            yield from target_ref(element.target_ref, f"{path}[{index}].targetRef", ("Mesh",))


def _includes_sidecars(ref: TargetRef | None) -> bool:
    return ref is None or (ref.kind != "MeshGateway" and "Sidecar" in (ref.proxy_types or ("Sidecar",)))


def matches(given: Sequence[Match] | None, path: str) -> Errors:
    """Check the matches of an inbound rule."""
    for index, match in enumerate(given or ()):
        at = f"{path}.matches[{index}]"
        if match.spiffe_id is None and match.sni is None:
            yield FieldError(at, "must specify at least one of 'spiffeID' or 'sni'")
        yield from identity(match.spiffe_id, match.sni, at)


def identity(spiffe: SpiffeIDMatch | None, sni: SNIMatch | None, path: str) -> Errors:
    """Check the syntax of the SPIFFE ID and the server name in a client match."""
    if spiffe is not None and (error := _spiffe_error(spiffe.value, spiffe.type)):
        yield FieldError(f"{path}.spiffeID", f"must be a valid Spiffe ID: {error}")
    if sni is not None and not sni.value:
        yield FieldError(f"{path}.sni.value", MUST_BE_SET)
    elif sni is not None and not is_1123_subdomain(sni.value):
        yield FieldError(f"{path}.sni.value", NOT_A_SUBDOMAIN)


_TRUST_DOMAIN = re.compile(r"[a-z0-9._-]+")
_SPIFFE_SEGMENT = re.compile(r"[a-zA-Z0-9._-]+")


def _spiffe_error(value: str, kind: str) -> str:
    """Return the syntax error in a SPIFFE ID, or "". A match of the kind "Prefix" may end with a slash."""
    if not value:
        return "cannot be empty"
    if not value.startswith("spiffe://"):
        return "scheme is missing or invalid"
    domain, slash, rest = value[len("spiffe://") :].partition("/")
    if not domain:
        return "trust domain is missing"
    if not _TRUST_DOMAIN.fullmatch(domain):
        return (
            "trust domain characters are limited to lowercase letters, numbers, dots, dashes, and underscores"
        )
    segments = rest.split("/") if slash else []
    if segments and not segments[-1]:
        segments = segments[:-1] if kind == "Prefix" else segments
    if any(not segment for segment in segments):
        return "path cannot contain empty segments" if segments[-1] else "path cannot have a trailing slash"
    if any(segment in (".", "..") for segment in segments):
        return "path cannot contain dot segments"
    if not all(_SPIFFE_SEGMENT.fullmatch(segment) for segment in segments):
        return "path segment characters are limited to letters, numbers, dots, dashes, and underscores"
    return ""


def by_identity(given: Sequence[Match] | None) -> bool:
    """Return whether any of the matches has a condition on the client's SPIFFE ID."""
    return any(match.spiffe_id is not None for match in given or ())


NOT_BY_IDENTITY = (
    "can't be specified when matches contain spiffeID "
    "because this field cannot be conditioned on source identity"
)


def duration_ns(value: str | None) -> int | None:
    """Return a duration field in nanoseconds; None if it is absent."""
    return None if value is None else parse_ns(value)


def positive_duration(value: str | None, path: str) -> Errors:
    ns = duration_ns(value)
    if ns is not None and ns <= 0:
        yield FieldError(path, "must be greater than zero when defined")


def non_negative_duration(value: str | None, path: str) -> Errors:
    ns = duration_ns(value)
    if ns is not None and ns < 0:
        yield FieldError(path, "must not be negative when defined")


def header_text(text: str | None, path: str) -> Errors:
    """Check that text for an HTTP header has no line break or NUL, for which Envoy rejects the route or cluster."""
    if text and any(character in text for character in "\0\r\n"):
        yield FieldError(path, "must not contain a line break or a null character")


def greater_than_zero(value: int | None, path: str) -> Errors:
    if value is not None and value <= 0:
        yield FieldError(path, "must be greater than 0")


def in_range(value: int | None, path: str, low: int, high: int) -> Errors:
    """Check that a number is between `low` and `high`, inclusive."""
    if value is not None and not low <= value <= high:
        yield FieldError(path, f"must be in inclusive range [{low}, {high}]")


_NUMBER = re.compile(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]{1,3})?")


def number_of(value: int | str) -> float | None:
    """Return the value of an integer or a decimal string as a float; None if the string is not a number."""
    if isinstance(value, str) and not _NUMBER.fullmatch(value):
        return None
    return float(value)


def percentage(value: int | str | None, path: str) -> Errors:
    """Check that a percentage is between 0 and 100. It may be a string, which allows decimals."""
    if value is None:
        return
    number = number_of(value)
    if number is None:
        yield FieldError(path, "string must be a valid number")
    elif not 0 <= number <= 100:
        yield FieldError(path, "must be in inclusive range [0.0, 100.0]")


def otel(backend: OpenTelemetry, path: str, *, port_required: bool = False) -> Errors:
    """Check that an OpenTelemetry backend has either a valid `endpoint` or a `backendRef` with labels."""
    if not backend.endpoint and backend.backend_ref is None:
        yield FieldError(path, "openTelemetry must have exactly one defined: endpoint, backendRef")
    if backend.endpoint and backend.backend_ref is not None:
        yield FieldError(path, "openTelemetry must have only one type defined: endpoint, backendRef")
    if backend.backend_ref is not None and not backend.backend_ref.labels:
        yield FieldError(f"{path}.backendRef", "backendRef must have exactly one defined: labels")
    if "/" in backend.endpoint:
        yield FieldError(f"{path}.endpoint", "must be in host:port format, not a URL")
        return
    has_port = ":" in backend.endpoint
    if backend.endpoint and (has_port or port_required) and not is_host_port(backend.endpoint):
        yield FieldError(f"{path}.endpoint", "must be in host:port format")


def is_host_port(address: str) -> bool:
    """Return whether an address has the form `host:port`. An IPv6 host must be in brackets."""
    host, _, port = address.rpartition(":")
    if ":" in host:
        host = host[1:-1] if host.startswith("[") and host.endswith("]") else ""
    known = checks.is_ip(host) or checks.is_dns_name(host)
    return known and port.isascii() and port.isdigit() and checks.is_port(int(port[:6]))


def hostname(value: str | None, path: str) -> Errors:
    """Check that the hostname in a redirect or rewrite is a DNS name, and not an IP address."""
    if value is None:
        return
    if len(value) > HOSTNAME_CHARS_MAX:
        yield FieldError(path, f"must be no more than {HOSTNAME_CHARS_MAX} characters")
    if checks.is_ip(value):
        yield FieldError(path, "cannot be an IP address")
    elif len(value) <= HOSTNAME_CHARS_MAX and not is_1123_subdomain(value):
        yield FieldError(path, NOT_A_SUBDOMAIN)


def is_url(value: str) -> bool:
    """Return whether a value is an absolute URL with a valid host."""
    try:
        parts = urlsplit(value)
        host, _ = parts.hostname or "", parts.port  # reading the port checks it
    except ValueError:
        return False
    is_name = checks.is_dns_name(host) and not host.rpartition(".")[2].isdigit()
    return bool(parts.scheme) and (is_name or checks.is_ip(host)) and not re.search(r"\s", value)


def one_of(owner: str, path: str, present: Iterable[str], allowed: Sequence[str]) -> Errors:
    """Check that exactly one of several alternative fields is set.

    Args:
        owner: The name of the enclosing object, for the message.
        present: The names of the alternatives that are set.
        allowed: The names of all alternatives.
    """
    given, names = list(present), ", ".join(allowed)
    if not given:
        yield FieldError(path, f"{owner} must have exactly one defined: {names}")
    elif len(given) > 1:
        yield FieldError(path, f"{owner} must have only one type defined: {names}")


# Regular expressions that Envoy cannot use only cause warnings: Kuma accepts them, and they may arrive as
# copies from other clusters. In Envoy's configuration, such a pattern is replaced by one that matches nothing.


def unusable_pattern(
    path: str, pattern: str, consequence: str = "so this condition never matches"
) -> Iterator[str]:
    """Yield a warning if Envoy cannot use a regular expression.

    Args:
        consequence: The clause of the warning that describes the effect on traffic.
    """
    if error := regexes.matcher_error(pattern):
        yield f"{path}: invalid regular expression ({error}), {consequence}; {regexes.REMEDY}"


def unusable_conditions(conditions: Iterable[Any] | None, path: str) -> Iterator[str]:
    """Yield a warning for each condition on a header or query parameter whose pattern Envoy cannot use."""
    for index, condition in enumerate(conditions or ()):
        if condition.type == "RegularExpression":
            yield from unusable_pattern(f"{path}[{index}].value", condition.value or "")


# Deprecation warnings, which the API returns in the response to a write.

_BY_LABELS = "{} value for 'targetRef.kind' is deprecated, use Dataplane with labels instead"
_OLD_KINDS = {
    "MeshSubset": _BY_LABELS,
    "MeshService": _BY_LABELS,
    "MeshServiceSubset": _BY_LABELS,
    "MeshHTTPRoute": "{0} value for 'targetRef.kind' is deprecated, use {0} in spec.to[].targetRef",
}
_OLD_FROM = "'from' field is deprecated, use 'rules' instead"


def warnings(
    resource: Resource, *, old_from: str = _OLD_FROM, old_targets: bool = True, to_of_gateways: bool = False
) -> Iterator[str]:
    """Yield a policy's deprecation warnings: for legacy targetRef kinds, `from`, and `openTelemetry.endpoint`.

    Args:
        old_from: The text of the warning about `from`.
        old_targets: Whether the legacy targetRef kinds are deprecated for this policy.
        to_of_gateways: Whether `to` is only for gateways, so that it takes neither a Dataplane nor a route.
    """
    spec = resource.spec
    ref: TargetRef | None = spec.target_ref
    # Nothing else selects the inbounds of one service, because a Dataplane need not have its services as labels.
    is_service = ref is not None and ref.kind == "MeshSubset" and set(ref.tags or ()) == {SERVICE_TAG}
    has_to = bool(getattr(spec, "to", ()))
    has_new_form = not to_of_gateways if has_to else top_kind(ref) != "MeshHTTPRoute"
    if ref is not None and ref.kind in _OLD_KINDS and old_targets and has_new_form and not is_service:
        yield _OLD_KINDS[ref.kind].format(ref.kind)
    if getattr(spec, "from_", ()):
        yield f"{old_from}, in another policy than 'to'" if has_to else old_from
    if any(_names_collector(config) for config in defaults_of(spec)):
        yield (
            "openTelemetry.endpoint is deprecated, use openTelemetry.backendRef with a "
            "MeshOpenTelemetryBackend resource instead"
        )


def ineffective_lists(spec: Any) -> Iterator[str]:
    """Yield a warning if a policy has no entries, or has inbound entries for a gateway."""
    lists = {
        name: getattr(spec, f"{name}_" if name == "from" else name, None) for name in ("to", "from", "rules")
    }
    declared = [name for name, entries in lists.items() if entries is not None]
    if declared and not any(lists.values()):
        yield f"the policy has no effect: set {' or '.join(repr(name) for name in declared if name != 'from')}"
    for name in ("from", "rules"):
        if lists[name] and top_kind(spec.target_ref) == "MeshGateway":
            yield f"'{name}' has no effect on a MeshGateway, which has no inbounds: use 'to' instead"


def defaults_of(spec: Any) -> list[Any]:
    """Return every `default` in the spec of a policy."""
    entries = (entry for name in ("to", "from_", "rules") for entry in getattr(spec, name, None) or ())
    return [
        config for section in (spec, *entries) if (config := getattr(section, "default", None)) is not None
    ]


def _names_collector(config: Any) -> bool:
    """Return whether a config has a backend with the deprecated `openTelemetry.endpoint`, instead of a `backendRef`."""
    for backend in getattr(config, "backends", None) or ():
        otel = getattr(backend, "open_telemetry", None)
        if otel is not None and otel.endpoint and otel.backend_ref is None:
            return True
    return False
