"""From a rule of the Gateway API to a rule of MeshHTTPRoute. Pure."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain

import msgspec

from kube.gateway_api.objects import BackendRef, Rule
from mesh.confinement.command_operators import restricted_in_text
from mesh.formats.durations import parse_ns
from mesh.kinds.policy_checks import FAILING_BACKEND
from raftmesh_base.json_types import Json

type Resolve = Callable[[BackendRef], Json | None]
"""Returns the backendRef of a MeshHTTPRoute for a reference; None if that is invalid."""

_EVERYTHING = {"type": "PathPrefix", "value": "/"}
_ANY_SEGMENT = "[^/]+"
_ANCHORS = re.compile(r"^\^|(?<!\\)\$$")
_PORTS = {"http": 80, "https": 443}


class Unsupported(Exception):
    """A route asks for something that the mesh cannot do. The message begins with a field of its rule."""


def matches_of(rule: Rule, kind: str) -> list[Json]:
    """Convert the matches of an HTTPRoute or GRPCRoute rule to MeshHTTPRoute matches. Without any, match everything."""
    return [_match(match, is_grpc=kind == "GRPCRoute") for match in rule.matches or ({},)]


def config_of(rule: Rule, resolve: Resolve, listener_port: int = 0) -> Json:
    """Convert a Gateway API rule's filters and backends to the `default` section of a MeshHTTPRoute rule.

    Both fields are always set, so that neither is inherited from another route with equal matches.
    Requests for an invalid backend, or without any, get the status 500. Raises Unsupported.

    Args:
        listener_port: The port of the Gateway's listener. A redirect keeps it unless it names a scheme or a port.
    """
    for field, value in (("retry", rule.retry), ("sessionPersistence", rule.session_persistence)):
        if value is not None:
            raise Unsupported(f"{field}: is not supported; use a MeshRetry or a MeshLoadBalancingStrategy")
    used = [ref for ref in rule.backend_refs if ref.weight]
    # Filters that all backends have become the rule's, which supports more types than a backend does.
    are_shared = all(ref.filters == used[0].filters for ref in used)
    shared = used[0].filters if used and are_shared else ()
    filters = [_filter(spec, resolve, listener_port) for spec in chain(rule.filters, shared)]
    backends = []
    for ref in rule.backend_refs:
        backend = (resolve(ref) or FAILING_BACKEND) | {"weight": ref.weight}
        if ref.weight and ref.filters and not are_shared:
            backend["filters"] = _backend_filters(ref, resolve)
        backends.append(backend)
    redirects = any(spec["type"] == "RequestRedirect" for spec in rule.filters)
    return {
        "filters": list(filter(None, filters)),
        "backendRefs": backends if used or redirects else [FAILING_BACKEND],
    }


def _backend_filters(ref: BackendRef, resolve: Resolve) -> list[Json]:
    """Convert the filters that a backend does not share with the others of its rule. Raises Unsupported."""
    if any(spec["type"] != "RequestHeaderModifier" for spec in ref.filters):
        raise Unsupported(
            "backendRefs: different filters for the backends of one rule must be RequestHeaderModifiers"
        )
    return list(filter(None, (_filter(spec, resolve, 0) for spec in ref.filters)))


def connection_backends(rules: Sequence[Rule], resolve: Resolve) -> list[Json]:
    """Return the `backendRefs` for a TLSRoute or TCPRoute. Connections for an invalid backend are closed."""
    used = [ref for rule in rules for ref in rule.backend_refs if ref.weight]
    return [(resolve(ref) or FAILING_BACKEND) | {"weight": ref.weight} for ref in used] or [FAILING_BACKEND]


def timeout_of(rule: Rule) -> str:
    """Return the shorter of a rule's `request` and `backendRequest` timeouts; "0s" for no limit, "" if unset.

    `backendRequest` limits the whole request, because a timeout for each try would replace the mesh's retries.
    """
    given = [timeout for timeout in (rule.timeouts.request, rule.timeouts.backend_request) if timeout]
    return min(given, key=lambda timeout: parse_ns(timeout) or float("inf"), default="")


def _match(match: Json, *, is_grpc: bool) -> Json:
    result: Json = {
        "path": _method_path(match.get("method") or {}) if is_grpc else _path(match.get("path") or {})
    }
    if not is_grpc and match.get("method"):
        result["method"] = match["method"]
    for field, fold in (("headers", str.lower), ("queryParams", str)):
        if conditions := list(_unique_by_name(match.get(field) or (), fold)):
            result[field] = [{"type": "Exact"} | condition for condition in conditions]
    return result


def _unique_by_name(items: Iterable[Json], fold: Callable[[str], str]) -> Iterator[Json]:
    """Yield headers or query parameters with normalized names, keeping only the first with each name."""
    seen = set()
    for item in items:
        if (name := fold(item["name"])) not in seen:
            seen.add(name)
            yield item | {"name": name}


def _path(path: Json) -> Json:
    path = _EVERYTHING | path
    return path | {"value": path["value"].rstrip("/") or "/"} if path["type"] == "PathPrefix" else path


def _method_path(match: Json) -> Json:
    """Convert a gRPC method match to a match on the path /SERVICE/METHOD."""
    service, method = match.get("service") or "", match.get("method") or ""
    if match.get("type") == "RegularExpression":
        parts = [
            f"(?:{_ANCHORS.sub('', pattern)})" if pattern else _ANY_SEGMENT for pattern in (service, method)
        ]
        return {"type": "RegularExpression", "value": "/" + "/".join(parts)}
    service = service.removeprefix(".")
    if method and not service:
        return {"type": "RegularExpression", "value": f"/{_ANY_SEGMENT}/{method}"}
    return (
        {"type": "Exact", "value": f"/{service}/{method}"}
        if method
        else _EVERYTHING | {"value": f"/{service}"}
    )


def _filter(given: Json, resolve: Resolve, listener_port: int) -> Json | None:
    """Convert a Gateway API filter to a MeshHTTPRoute filter; None if it has no effect. Raises Unsupported."""
    kind = given["type"]
    field = "urlRewrite" if kind == "URLRewrite" else kind[0].lower() + kind[1:]
    config = given.get(field) or {}
    if kind in ("RequestHeaderModifier", "ResponseHeaderModifier"):
        config = _header_modifier(config)
    elif kind == "RequestMirror":
        config = _mirror(config, resolve)
    elif kind == "RequestRedirect":
        config = {"statusCode": 302} | _implied_port(config, listener_port) | config
    elif kind != "URLRewrite":
        raise Unsupported(f"filters: the type {kind} is not supported")
    return {"type": kind, field: config} if config else None


def _implied_port(redirect: Json, listener_port: int) -> Json:
    """Return the default `port` field that the Gateway API implies for a redirect; {} if Envoy needs none to comply."""
    if "scheme" in redirect:
        return {}
    # With a new host name, Envoy would drop the port.
    return {"port": listener_port} if listener_port not in (0, *_PORTS.values()) else {}


def _header_modifier(config: Json) -> Json:
    """Convert a header modifier. Its literal values are escaped, as `%` starts an Envoy variable in MeshHTTPRoute."""
    modifier: Json = {
        field: [
            header | {"value": _literal(header["value"])}
            for header in _unique_by_name(config.get(field) or (), str.lower)
        ]
        for field in ("set", "add")
    }
    modifier["remove"] = list(dict.fromkeys(name.lower() for name in config.get("remove") or ()))
    return {field: items for field, items in modifier.items() if items}


def _literal(value: str) -> str:
    """Double each `%` in a header value, so that Envoy takes it literally.

    Raises Unsupported if the value resembles a restricted Envoy command operator.
    """
    # The value reaches the proxies of other namespaces, so escaping must not be the only barrier.
    for operator in restricted_in_text(value):
        raise Unsupported(
            f"filters: a header value resembles Envoy's command operator {operator:.80}; change it"
        )
    return value.replace("%", "%%")


def _mirror(config: Json, resolve: Resolve) -> Json:
    backend = resolve(msgspec.convert(config.get("backendRef"), BackendRef))
    if backend is None:
        return {}
    if fraction := config.get("fraction"):
        percent = 100 * fraction["numerator"] / fraction.get("denominator", 100)
        return {"backendRef": backend, "percentage": f"{percent:.4f}"}
    return {"backendRef": backend} | ({"percentage": config["percent"]} if "percent" in config else {})
