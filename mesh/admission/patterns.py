"""Warnings about regular expressions and substitutions that Envoy cannot use (ADR 78).

Kuma accepts these resources, so they are stored here as well, also as copies from other clusters. The derivation of
configuration replaces such a pattern by one that matches nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from mesh.formats import regexes
from mesh.kinds.observability import meshmetric
from mesh.resource import Resource

_NO_MATCH = "so this condition never matches"
# The names of Envoy's fields of the type RegexMatcher that patches commonly set, in both spellings.
_MATCHERS = frozenset({"safeRegex", "safe_regex", "safeRegexMatch", "safe_regex_match", "pattern"})


def warnings(resource: Resource) -> Iterable[str]:
    """Return one sentence for each pattern or substitution of a resource that cannot be used."""
    check = KINDS.get(resource.kind)
    return check(resource.spec) if check else ()


def _invalid(path: str, pattern: str, consequence: str) -> Iterator[str]:
    if fault := regexes.matcher_fault(pattern):
        yield f"{path}: invalid regular expression ({fault}), {consequence}; {regexes.REMEDY}"


def _conditions(conditions: Iterable[Any] | None, path: str) -> Iterator[str]:
    for index, condition in enumerate(conditions or ()):
        if condition.type == "RegularExpression":
            yield from _invalid(f"{path}[{index}].value", condition.value or "", _NO_MATCH)


def _route(spec: Any) -> Iterator[str]:
    for index, outlet in enumerate(spec.to):
        for number, rule in enumerate(outlet.rules):
            path = f"spec.to[{index}].rules[{number}]"
            for at, match in enumerate(rule.matches):
                if match.path is not None and match.path.type == "RegularExpression":
                    yield from _invalid(f"{path}.matches[{at}].path.value", match.path.value, _NO_MATCH)
                yield from _conditions(match.headers, f"{path}.matches[{at}].headers")
                yield from _conditions(match.query_params, f"{path}.matches[{at}].queryParams")
            for at, change in enumerate(rule.default.filters or ()):
                yield from _rewrite(change.url_rewrite, f"{path}.default.filters[{at}].urlRewrite")
                yield from _rewrite(change.request_redirect, f"{path}.default.filters[{at}].requestRedirect")


def _rewrite(change: Any, path: str) -> Iterator[str]:
    if change is None or change.path is None:
        return
    texts = {
        "replaceFullPath": change.path.replace_full_path,
        "replacePrefixMatch": change.path.replace_prefix_match,
    }
    for field, text in texts.items():
        if text and not regexes.is_substitution(text):
            yield f"{path}.path.{field}: cannot refer to groups, so backslashes are sent literally; remove them"


def _retry(spec: Any) -> Iterator[str]:
    for index, outlet in enumerate(spec.to):
        if (http := outlet.default.http) is not None:
            path = f"spec.to[{index}].default.http"
            yield from _conditions(http.retriable_response_headers, f"{path}.retriableResponseHeaders")
            yield from _conditions(http.retriable_request_headers, f"{path}.retriableRequestHeaders")


def _metric(spec: Any) -> Iterator[str]:
    """Validation refuses these, but an earlier release may have stored them."""
    for path, pattern in meshmetric.patterns(spec):
        if pattern:
            yield from _invalid(path, pattern, "so it selects no metric")


def _patch(spec: Any) -> Iterator[str]:
    """The types in a JSON patch are only known when it is applied, so patterns are recognized by their field names."""
    for index, change in enumerate(spec.default.append_modifications or ()):
        for attribute, name in zip(change.__struct_fields__, change.__struct_encode_fields__, strict=True):
            mod = getattr(change, attribute)
            for at, patch in enumerate(mod.json_patches or () if mod is not None else ()):
                path = f"spec.default.appendModifications[{index}].{name}.jsonPatches[{at}].value"
                parent, field = ["", "", *patch.path.split("/")][-2:]
                for pattern in _patterns_in(parent, field, patch.value):
                    yield from _invalid(path, pattern, "so the resources that it changes are not updated")


def _patterns_in(parent: str, field: str, value: Any) -> Iterator[str]:
    if isinstance(value, str) and field == "regex" and parent in _MATCHERS:
        yield value
    elif isinstance(value, Mapping):
        for key, inner in value.items():
            yield from _patterns_in(field, key, inner)
    elif isinstance(value, list | tuple):
        for inner in value:
            yield from _patterns_in(parent, field, inner)


KINDS: Mapping[str, Callable[[Any], Iterator[str]]] = {
    "MeshHTTPRoute": _route,
    "MeshRetry": _retry,
    "MeshMetric": _metric,
    "MeshProxyPatch": _patch,
}
"""The kinds that may be stored with such a pattern."""
