"""MeshHTTPRoute: routes HTTP requests to destinations, and modifies them."""

from collections.abc import Iterator, Sequence
from typing import Annotated, Literal

from msgspec import Meta

from mesh.errors import FieldError
from mesh.formats import regexes
from mesh.kinds import policy_checks
from mesh.kinds.base import Credential, Model, NonEmpty, PolicyKind, Port, Url, default
from mesh.kinds.checks import Errors
from mesh.kinds.policy_structs import (
    REQUESTS,
    BackendRef,
    HeaderMatch,
    HeaderModifier,
    TargetRef,
)
from mesh.reader import Reader
from mesh.resource import Resource

Hostname = Annotated[
    str,
    Meta(
        min_length=1,
        max_length=253,
        pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$",
    ),
]


class PathMatch(Model):
    """A condition on the request path.

    Attributes:
        value: The path or prefix, beginning with `/`, or the RE2 regular expression to match.
        type: How the path is matched. `PathPrefix` matches whole segments: `/v1` matches `/v1/users`, but not `/v10`.
    """

    value: NonEmpty
    type: Literal["Exact", "PathPrefix", "RegularExpression"]


class QueryParamsMatch(Model):
    """A condition on a query parameter.

    Attributes:
        type: How the parameter's value is matched.
        name: The parameter's name.
        value: The exact value or the RE2 regular expression to match.
    """

    type: Literal["Exact", "RegularExpression"]
    name: NonEmpty
    value: Credential


class HttpMatch(Model):
    """A set of conditions on a request, all of which must hold.

    Attributes:
        method: The HTTP method that the request must have.
    """

    path: PathMatch | None = None
    method: Literal["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"] | None = (
        None
    )
    query_params: tuple[QueryParamsMatch, ...] | None = None
    headers: tuple[HeaderMatch, ...] | None = None


class PathRewrite(Model):
    """A replacement for the request path.

    Attributes:
        type: Whether the whole path or only the matched prefix is replaced. The field of the same name holds the
            replacement.
        replace_full_path: The new path.
        replace_prefix_match: The replacement for the matched prefix. All matches of the rule must have a `PathPrefix`.
    """

    type: Literal["ReplaceFullPath", "ReplacePrefixMatch"]
    replace_full_path: Url | None = None
    replace_prefix_match: Url | None = None

    @property
    def replacement(self) -> str | None:
        """The value of the field that `type` selects; None if it is not set."""
        return self.replace_full_path if self.type == "ReplaceFullPath" else self.replace_prefix_match


class RequestRedirect(Model):
    """A filter that answers with a redirect, instead of forwarding the request.

    Attributes:
        scheme: The scheme of the new location. By default, that of the request.
        hostname: The hostname of the new location. By default, that of the request.
        path: The path of the new location. By default, that of the request.
        port: The port of the new location. By default, the usual one of its scheme if `scheme` or `hostname` is set,
            and otherwise that of the request.
        status_code: The HTTP status of the redirect.
    """

    scheme: Literal["http", "https"] | None = None
    hostname: Hostname | None = None
    path: PathRewrite | None = None
    port: Port | None = None
    status_code: Literal[301, 302, 303, 307, 308] = default(302)


class URLRewrite(Model):
    """A filter that rewrites the host and the path of a request before it is forwarded.

    Attributes:
        hostname: The new value of the `Host` header.
        host_to_backend_hostname: Whether to set the `Host` header to the hostname of the chosen endpoint, unless
            `hostname` is set. Only for routes of a MeshGateway.
    """

    hostname: Hostname | None = None
    path: PathRewrite | None = None
    host_to_backend_hostname: bool | None = None


class RequestMirror(Model, kw_only=True):
    """A filter that sends copies of requests to another destination, and ignores its responses.

    Attributes:
        percentage: The percentage of requests to copy, from 0 to 100, as an integer or a decimal string. By default,
            100.
        backend_ref: The destination that receives the copies.
    """

    percentage: int | str | None = None
    backend_ref: BackendRef


class Filter(Model):
    """A processing step for the matching requests or their responses.

    Attributes:
        type: The type of filter. The field of the same name holds its settings.
        request_header_modifier: A filter that changes the headers of requests.
        response_header_modifier: A filter that changes the headers of responses.
    """

    type: Literal[
        "RequestHeaderModifier", "ResponseHeaderModifier", "RequestRedirect", "URLRewrite", "RequestMirror"
    ]
    request_header_modifier: HeaderModifier | None = None
    response_header_modifier: HeaderModifier | None = None
    request_redirect: RequestRedirect | None = None
    url_rewrite: URLRewrite | None = None
    request_mirror: RequestMirror | None = None


class BackendFilter(Model):
    """A processing step for the requests that go to one destination of a rule.

    Attributes:
        type: The type of filter. A destination supports only this one.
        request_header_modifier: The changes to the headers of requests. The rule's own filters are applied after them.
    """

    type: Literal["RequestHeaderModifier"]
    request_header_modifier: HeaderModifier | None = None


class HttpBackendRef(BackendRef):
    """A destination to which a route sends requests.

    Attributes:
        filters: The filters for the requests that go to this destination only.
    """

    filters: tuple[BackendFilter, ...] | None = None


class RouteConfig(Model):
    """The filters and destinations for the matching requests.

    Attributes:
        backend_refs: The destinations among which the requests are split by weight.
    """

    filters: tuple[Filter, ...] | None = None
    backend_refs: tuple[HttpBackendRef, ...] | None = None


class Rule(Model):
    """A routing rule: conditions on requests, and the handling of those that match.

    Attributes:
        matches: The requests that the rule applies to. A request must match at least one entry.
    """

    matches: Annotated[tuple[HttpMatch, ...], Meta(min_length=1)]
    default: RouteConfig


class PolicyConfig(Model):
    """The merged routing rules of one destination.

    Attributes:
        hostnames: The gateway hostnames to which the rules are limited; None for all.
    """

    rules: tuple[Rule, ...] = ()
    hostnames: tuple[str, ...] | None = None


class To(Model, kw_only=True):
    """The routing rules for the requests to a destination.

    Attributes:
        hostnames: The hostnames to which the rules are limited; by default, all. Only for routes of a MeshGateway.
        target_ref: The service whose requests are routed. For routes of a MeshGateway, it must be `kind: Mesh`.
    """

    hostnames: tuple[str, ...] | None = None
    target_ref: TargetRef
    rules: tuple[Rule, ...]


class MeshHTTPRoute(Model):
    """The routes for the HTTP requests that the selected proxies send.

    Attributes:
        target_ref: The proxies that the policy configures. By default, all proxies of the mesh.
    """

    target_ref: TargetRef | None = None
    to: tuple[To, ...] = ()


def validate(resource: Resource[MeshHTTPRoute], reader: Reader) -> Errors:
    spec = resource.spec
    top = policy_checks.top_kind(spec.target_ref)
    gateway = top == "MeshGateway"
    yield from policy_checks.top_ref(spec, policy_checks.top_kinds(resource))
    for index, outlet in enumerate(spec.to):
        path = f"spec.to[{index}]"
        kinds = ("Mesh",) if gateway else policy_checks.DESTINATIONS[1:]
        yield from policy_checks.target_ref(outlet.target_ref, f"{path}.targetRef", kinds)
        if outlet.hostnames and not gateway:
            yield FieldError(f"{path}.hostnames", policy_checks.NOT_DEFINED)
        for number, rule in enumerate(outlet.rules):
            yield from _rule(rule, f"{path}.rules[{number}]", gateway)


def _rule(rule: Rule, path: str, gateway: bool) -> Errors:
    for index, match in enumerate(rule.matches):
        yield from _match(match, f"{path}.matches[{index}]")
    prefixed = all(match.path is not None and match.path.type == "PathPrefix" for match in rule.matches)
    for index, change in enumerate(rule.default.filters or ()):
        yield from _filter(change, f"{path}.default.filters[{index}]", prefixed, gateway)
    yield from backend_refs(rule.default.backend_refs, f"{path}.default.backendRefs")
    for index, ref in enumerate(rule.default.backend_refs or ()):
        for number, own in enumerate(ref.filters or ()):
            at = f"{path}.default.backendRefs[{index}].filters[{number}].requestHeaderModifier"
            yield from _header_modifier(own.request_header_modifier, at)
    redirects = any(change.request_redirect is not None for change in rule.default.filters or ())
    if gateway and not rule.default.backend_refs and not redirects:
        yield FieldError(f"{path}.default.backendRefs", policy_checks.NOT_EMPTY)


def _match(match: HttpMatch, path: str) -> Errors:
    if match.path is not None and match.path.type != "RegularExpression":
        yield from _path_match(match.path, f"{path}.path.value")
    for index, header in enumerate(match.headers or ()):
        if header.type in ("Present", "Absent") and header.value:
            yield FieldError(f"{path}.headers[{index}].value", policy_checks.NOT_DEFINED)
    seen: set[str] = set()
    for index, param in enumerate(match.query_params or ()):
        if param.name in seen:
            yield FieldError(f"{path}.queryParams[{index}].name", f"multiple entries for name {param.name}")
        seen.add(param.name)


def _path_match(match: PathMatch, path: str) -> Errors:
    if not match.value.startswith("/"):
        yield FieldError(path, "must be an absolute path")
    if match.type == "PathPrefix" and match.value != "/" and match.value.endswith("/"):
        text = (
            "does not need a trailing slash because only a `/`-separated prefix or an entire path is matched"
        )
        yield FieldError(path, text)


def _filter(change: Filter, path: str, prefixed: bool, gateway: bool) -> Errors:
    """Check that a filter has valid settings for its type.

    Args:
        prefixed: Whether all matches of the rule have a path prefix, which a prefix rewrite requires.
        gateway: Whether the route belongs to a MeshGateway.
    """
    field = change.type[0].lower() + change.type[1:] if change.type != "URLRewrite" else "urlRewrite"
    at = f"{path}.{field}"
    match change.type:
        case "RequestHeaderModifier":
            yield from _header_modifier(change.request_header_modifier, at)
        case "ResponseHeaderModifier":
            yield from _header_modifier(change.response_header_modifier, at)
        case "RequestRedirect":
            yield from _redirect(change.request_redirect, at, prefixed)
        case "URLRewrite":
            yield from _rewrite(change.url_rewrite, at, prefixed, gateway)
        case "RequestMirror":
            yield from _mirror(change.request_mirror, at)


def _header_modifier(modifier: HeaderModifier | None, path: str) -> Errors:
    if modifier is None:
        yield FieldError(path, policy_checks.DEFINED)
        return
    if not (modifier.set or modifier.add or modifier.remove):
        yield FieldError(path, "must have at least one defined: set, add, remove")
    for index, name in enumerate(modifier.remove or ()):
        yield from policy_checks.header_text(name, f"{path}.remove[{index}]")
        if not name:
            yield FieldError(f"{path}.remove[{index}]", policy_checks.NOT_EMPTY)
        if name.startswith(":"):
            yield FieldError(f"{path}.remove[{index}]", "a pseudo-header cannot be removed; omit it")
    # Envoy applies the three lists in an order of its own, so a header can be in one of them only.
    seen: set[str] = set()
    for field, names in (
        ("set", [header.name for header in modifier.set or ()]),
        ("add", [header.name for header in modifier.add or ()]),
        ("remove", modifier.remove or ()),
    ):
        for index, name in enumerate(names):
            if name.lower() in seen:
                yield FieldError(f"{path}.{field}[{index}].name", "duplicate header name")
            seen.add(name.lower())


def _redirect(redirect: RequestRedirect | None, path: str, prefixed: bool) -> Errors:
    if redirect is None:
        yield FieldError(path, policy_checks.DEFINED)
        return
    yield from _replace(redirect.path, path, prefixed)
    yield from policy_checks.hostname(redirect.hostname, f"{path}.hostname")


def _rewrite(rewrite: URLRewrite | None, path: str, prefixed: bool, gateway: bool) -> Errors:
    if rewrite is None:
        yield FieldError(path, policy_checks.DEFINED)
        return
    yield from _replace(rewrite.path, path, prefixed)
    yield from policy_checks.hostname(rewrite.hostname, f"{path}.hostname")
    if rewrite.host_to_backend_hostname and not gateway:
        yield FieldError(f"{path}.hostToBackendHostname", "can only be set with MeshGateway")


def _replace(rewrite: PathRewrite | None, path: str, prefixed: bool) -> Errors:
    if rewrite is not None and rewrite.type == "ReplacePrefixMatch" and not prefixed:
        at = f"{path}.path.replacePrefixMatch"
        yield FieldError(at, "can only appear if all matches match a path prefix")


def _mirror(mirror: RequestMirror | None, path: str) -> Errors:
    if mirror is None:
        yield FieldError(path, policy_checks.DEFINED)
        return
    yield from policy_checks.percentage(mirror.percentage, f"{path}.percentage")
    yield from _backend_ref(mirror.backend_ref, f"{path}.backendRef")


_BACKENDS = ("MeshService", "MeshServiceSubset", "MeshExternalService", "MeshMultiZoneService")


def backend_refs(refs: Sequence[BackendRef] | None, path: str) -> Errors:
    """Check the `backendRefs` of an HTTP or TCP route."""
    for index, ref in enumerate(refs or ()):
        yield from _backend_ref(ref, f"{path}[{index}]")


def _backend_ref(ref: BackendRef, path: str) -> Errors:
    yield from policy_checks.target_ref(ref, path, _BACKENDS)
    if ref.kind == "MeshMultiZoneService" and ref.port is None:
        yield FieldError(f"{path}.port", "must be defined with kind MeshMultiZoneService")


def backend_filter_paths(route: MeshHTTPRoute) -> Iterator[str]:
    """Yield the field path of each backendRef's own filters."""
    for index, outlet in enumerate(route.to):
        for number, rule in enumerate(outlet.rules):
            for position, ref in enumerate(rule.default.backend_refs or ()):
                if ref.filters:
                    yield f"spec.to[{index}].rules[{number}].default.backendRefs[{position}].filters"


def _pattern_warnings(resource: Resource[MeshHTTPRoute]) -> Iterator[str]:
    """Yield a warning for each regular expression or path replacement that Envoy cannot use as written."""
    for index, outlet in enumerate(resource.spec.to):
        for number, rule in enumerate(outlet.rules):
            path = f"spec.to[{index}].rules[{number}]"
            for at, match in enumerate(rule.matches):
                if match.path is not None and match.path.type == "RegularExpression":
                    yield from policy_checks.unusable_pattern(
                        f"{path}.matches[{at}].path.value", match.path.value
                    )
                yield from policy_checks.unusable_conditions(match.headers, f"{path}.matches[{at}].headers")
                yield from policy_checks.unusable_conditions(
                    match.query_params, f"{path}.matches[{at}].queryParams"
                )
            for at, change in enumerate(rule.default.filters or ()):
                yield from _substitutions(change.url_rewrite, f"{path}.default.filters[{at}].urlRewrite")
                yield from _substitutions(
                    change.request_redirect, f"{path}.default.filters[{at}].requestRedirect"
                )


def _substitutions(change: URLRewrite | RequestRedirect | None, path: str) -> Iterator[str]:
    """Yield a warning if the replacement for a path is missing, or tries to refer to capture groups."""
    if change is None or change.path is None:
        return
    field, text = f"{path}.path.r{change.path.type[1:]}", change.path.replacement
    if text is None:
        yield f"{field}: is not set, so the path stays as it is; set it, or remove `path`"
    elif not regexes.is_substitution(text):
        yield f"{field}: cannot refer to groups, so backslashes are sent literally; remove them"


KIND = PolicyKind(
    name="MeshHTTPRoute",
    path="meshhttproutes",
    spec_type=MeshHTTPRoute,
    selectors=("hostnames",),
    config_type=PolicyConfig,
    short="mhttpr",
    in_kumactl=True,
    order=100,
    is_route=True,
    protocols={"rules": REQUESTS},
    pattern_warnings=_pattern_warnings,
    validate=validate,
    warn=policy_checks.warnings,
    description="Routes HTTP requests to destinations, and modifies them.",
    grpc_settings=(
        "to.hostnames",
        "to.rules.matches",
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
        # Send a tenth of the requests for backend to backend-v2.
        name: backend-split
        spec:
          targetRef: {kind: Mesh}
          to:
          - targetRef: {kind: MeshService, name: backend}
            rules:
            - matches:
              - path: {type: PathPrefix, value: /}
              default:
                backendRefs:
                - {kind: MeshService, name: backend, port: 8080, weight: 90}
                - {kind: MeshService, name: backend-v2, port: 8080, weight: 10}
    """,
)
