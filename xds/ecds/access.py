"""Determine which clients a set of filters admits, and whether a change revokes any client's access.

The conditions are read from Envoy's own configuration, so they cover every cause: a policy, a label that a policy
selects, or a MeshProxyPatch. Whatever is not understood is opaque, so a change of it counts as taking access away.
A stricter MeshJWT drains the whole port, because a proxy does not remember by which token a stream was admitted.

A counter of denials in the log cannot replace this comparison. Access also changes with labels, identities, patches and
copies from Global, and after a restore the log does not know what a proxy has.
"""

import base64
import re
import zlib
from collections.abc import Iterable
from functools import lru_cache
from itertools import groupby
from typing import Any

import msgspec

from mesh.kinds.security.revoked_instances import INSTANCE_ID
from mesh.work import spend
from xds.ecds.conditions import ALWAYS, NEVER, Condition, all_of, any_of, implies, negation
from xds.encode import version_of
from xds.limits import ACCESS_JSON_BYTES_MAX, ACCESS_TOKEN_CHARS_MAX
from xds.proto import TYPE_PREFIX, msg, serialize, unpack_any
from xds.types import Access

_FILTERS = TYPE_PREFIX + "envoy.extensions.filters."
NETWORK_RBAC = _FILTERS + "network.rbac.v3.RBAC"
HTTP_RBAC = _FILTERS + "http.rbac.v3.RBAC"
WITH_MATCHER = TYPE_PREFIX + "envoy.extensions.common.matching.v3.ExtensionWithMatcher"
_JWT = _FILTERS + "http.jwt_authn.v3.JwtAuthentication"
_EXT_AUTHZ = _FILTERS + "http.ext_authz.v3.ExtAuthz"
_RULES = "envoy.config.rbac.v3.RBAC"
_MATCHER = "xds.type.matcher.v3.Matcher"
_ACTION = TYPE_PREFIX + "envoy.config.rbac.v3.Action"
ALLOW = 0
DENY = 1
# How xds/envoy/policies/permission.py matches one of a certificate's URIs, or the prefix of one.
LIST_ELEMENT = re.compile(r"\(\.\*,\)\?((?:[\w:/]|\\\W)*+)(\.\*|\(,\.\*\)\?)")
_DIGEST_MARK = "#"
_MEANING = re.compile(rb',\["contains","[^"]*","[^"]*"\]')


# --- comparing -----------------------------------------------------------------------------------


def access_of(condition: Condition) -> Access:
    """Encode a condition on clients as an Access, with a token that fits into a resource version."""
    return _encoded(msgspec.json.encode(condition))


@lru_cache(maxsize=256)
def _encoded(text: bytes) -> Access:
    # Running proxies present tokens without the meanings of opaque conditions, and another form would drain them.
    comparable = _MEANING.sub(b"", text)
    if len(comparable) <= ACCESS_JSON_BYTES_MAX:
        token = base64.urlsafe_b64encode(zlib.compress(comparable)).decode()
        if len(token) <= ACCESS_TOKEN_CHARS_MAX:
            return Access(token, text)
    return Access(_DIGEST_MARK + version_of(comparable), text)


def from_token(token: str) -> Access:
    """Decode the access token from a proxy's resource version.

    The condition is empty if the token is only a digest, or is malformed.
    """
    token = token[:ACCESS_TOKEN_CHARS_MAX]
    try:
        compressed = base64.b64decode(token, altchars=b"-_", validate=True)
        return Access(token, zlib.decompressobj().decompress(compressed, ACCESS_JSON_BYTES_MAX))
    except ValueError, zlib.error:
        return Access(token, b"")


@lru_cache(maxsize=256)
def is_revoked(before: Access, after: Access) -> bool:
    """Return whether any client may lose access through a change; True if that cannot be decided."""
    if before.token == after.token:
        return False
    try:
        return not implies(msgspec.json.decode(before.condition), msgspec.json.decode(after.condition))
    except msgspec.DecodeError, ValueError, RecursionError:
        return True


# --- reading filters -----------------------------------------------------------------------------


def admitted_by_http_filters(filters: Iterable[Any]) -> Condition:
    """Return the condition under which a request passes some HttpFilters."""
    conditions = []
    for http_filter in filters:
        condition = admitted_by(http_filter.typed_config)
        if condition != ALWAYS:
            # Routes disable filters by name, for example those of a gateway's other host names.
            is_disabled = ["opaque", http_filter.name]
            conditions.append(any_of([is_disabled, condition]))
    return all_of(conditions)


def admitted_by(config: Any) -> Condition:
    """Return the condition under which a client passes the filter with this `typed_config`."""
    if config.type_url in (NETWORK_RBAC, HTTP_RBAC):
        rbac = unpack_any(config)
        if rbac.HasField("matcher"):
            return _by_matcher(serialize(rbac.matcher))
        return _by_rules(serialize(rbac.rules)) if rbac.HasField("rules") else ALWAYS
    if config.type_url == _JWT:
        return _by_jwt(unpack_any(config))
    if config.type_url == _EXT_AUTHZ:
        return ["opaque", "authorized"]
    if config.type_url == WITH_MATCHER:
        wrapper = unpack_any(config)
        by_filter = admitted_by(wrapper.extension_config.typed_config)
        # The rest of the wrapper says which requests skip the filter.
        wrapper.ClearField("extension_config")
        return any_of([_opaque(wrapper), by_filter])
    return ALWAYS


def _opaque(message: Any) -> Condition:
    """Return a condition that represents a message which is not interpreted.

    Only a digest is kept, because a token is visible in the proxy's versions, and the message may hold a secret.
    """
    return ["opaque", version_of(message.DESCRIPTOR.name.encode() + serialize(message))]


def _by_jwt(authentication: Any) -> Condition:
    """Return the condition of a JWT filter: the issuers and audiences that it accepts.

    Signing keys are ignored: like a token's expiry, their rotation does not abort a request in progress.
    """
    accepted: list[Condition] = []
    for _, provider in sorted(authentication.providers.items()):
        source = f"audience of {provider.issuer}"
        accepted += [["exact", source, audience] for audience in provider.audiences]
        if not provider.audiences:
            accepted.append(["prefix", source, ""])
    return any_of(accepted)


@lru_cache(maxsize=64)
def _by_rules(encoded: bytes) -> Condition:
    rules = msg(_RULES).FromString(encoded)
    matches = any_of(_policy(policy) for _, policy in sorted(rules.policies.items()))
    return {ALLOW: matches, DENY: negation(matches)}.get(rules.action, ALWAYS)


def _policy(policy: Any) -> Condition:
    if any(field.name not in ("permissions", "principals") for field, _ in policy.ListFields()):
        return _opaque(policy)
    permissions = any_of(
        ALWAYS if permission.any else _opaque(permission) for permission in policy.permissions
    )
    return all_of([permissions, any_of(map(_principal, policy.principals))])


def _principal(principal: Any) -> Condition:
    spend(1)
    match principal.WhichOneof("identifier"):
        case "any":
            return ALWAYS
        case "and_ids":
            return all_of(map(_principal, principal.and_ids.ids))
        case "or_ids":
            return any_of(map(_principal, principal.or_ids.ids))
        case "not_id":
            return negation(_principal(principal.not_id))
        case "authenticated":
            return _name("uri", principal.authenticated.principal_name, principal)
        case "custom" if (uri := uri_matcher(principal)) is not None:
            return _name("uri", uri, principal)
        case "url_path":
            return _string("path", principal.url_path.path) or _opaque(principal)
        case "sourced_metadata":
            return _claim_values(principal.sourced_metadata)
    return _opaque(principal)


def uri_matcher(principal: Any) -> Any:
    """Return the StringMatcher of a custom principal that matches a URI of the client's certificate, or None."""
    config = principal.custom.typed_config
    if not config.type_url.endswith(".mtls_authenticated.v3.Config"):
        return None
    san = unpack_any(config).san_matcher
    return san.matcher if san.san_type == san.URI else None


def _claim_values(sourced: Any) -> Condition:
    """Return a metadata matcher's values as alternatives, so that allowing another claim value revokes nothing."""
    matcher = sourced.metadata_matcher
    if matcher.invert or not matcher.value.HasField("or_match"):
        return _opaque(sourced)
    values = [_opaque(value)[1] for value in matcher.value.or_match.value_matchers]
    matcher.ClearField("value")
    source = _opaque(sourced)[1]
    return any_of(["exact", source, value] for value in values)


@lru_cache(maxsize=64)
def _by_matcher(encoded: bytes) -> Condition:
    """Return the condition under which a serialized RBAC matcher admits a client.

    The first entry that matches decides, so the condition is built from the last one backwards.
    """
    matcher = msg(_MATCHER).FromString(encoded)
    entries = [(action_of(entry.on_match), entry.predicate) for entry in matcher.matcher_list.matchers]
    runs = [
        (action, [predicate for _, predicate in run])
        for action, run in groupby(entries, lambda entry: entry[0])
    ]
    by_default = action_of(matcher.on_no_match)
    actions = {by_default, *(action for action, _ in runs)}
    # A MeshTrafficPermission has one run of denials, and one of permissions.
    if matcher.HasField("matcher_tree") or len(runs) > 2 or not actions <= {ALLOW, DENY}:
        return _opaque(matcher)
    condition = ALWAYS if by_default == ALLOW else NEVER
    for action, predicates in reversed(runs):
        matches = any_of(map(_predicate, predicates))
        condition = (
            any_of([matches, condition]) if action == ALLOW else all_of([negation(matches), condition])
        )
    return condition


def action_of(on_match: Any) -> int | None:
    """Return the RBAC action of a matcher's OnMatch; None if it has another action, or a nested matcher."""
    config = on_match.action.typed_config
    is_plain = config.type_url == _ACTION and len(on_match.ListFields()) == 1
    return int(unpack_any(config).action) if is_plain else None


def _predicate(predicate: Any) -> Condition:
    spend(1)
    match predicate.WhichOneof("match_type"):
        case "and_matcher":
            return all_of(map(_predicate, predicate.and_matcher.predicate))
        case "or_matcher":
            return any_of(map(_predicate, predicate.or_matcher.predicate))
        case "not_matcher":
            return negation(_predicate(predicate.not_matcher))
    single = predicate.single_predicate
    source = single.input.typed_config
    # An input with parameters, such as a header, may be compared with a secret.
    if source.value:
        return _opaque(predicate)
    return _name(source.type_url.rpartition(".")[2], single.value_match, predicate)


def _name(source: str, matcher: Any, rule: Any) -> Condition:
    """Return the condition of a principal or predicate that applies a StringMatcher to a name of the client."""
    if condition := _string(source, matcher):
        return condition
    if not matcher.ignore_case and INSTANCE_ID.fullmatch(matcher.contains):
        return [*_opaque(rule), ["contains", source, matcher.contains]]
    return _opaque(rule)


def _string(source: str, matcher: Any) -> Condition | None:
    """Return the condition of a StringMatcher; None if it matches neither one value nor a prefix."""
    if matcher.ignore_case:
        # An instance that was revoked with --keep-connections must not cause a drain, so it counts as nobody.
        return NEVER if INSTANCE_ID.fullmatch(matcher.contains) else None
    kind = matcher.WhichOneof("match_pattern")
    if kind in ("exact", "prefix"):
        return [kind, source, getattr(matcher, kind)]
    if element := LIST_ELEMENT.fullmatch(matcher.safe_regex.regex):
        # Escaping preserves prefixes, so the value can stay escaped.
        return ["prefix" if element[2] == ".*" else "exact", f"{source}[]", element[1]]
    return None
