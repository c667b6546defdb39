"""Apply inbound policy `rules` only to the clients that their `matches` select, by SPIFFE ID and SNI.

The rules of a kind are tried in order; the first one that matches a client applies. Three things in Envoy can depend
on it:

* whether an HTTP filter runs: a matcher skips it for other clients;
* the route of a request: a script writes the rule that applies, for each kind, to the request's metadata, and
  selects the route again;
* whether a log is written: by the same metadata, or, for connections, by an expression.

The script sees all names in a certificate, whereas an expression sees only the first. But a TCP connection has no
request that could carry the metadata. If no rule distinguishes clients, there is no script.
"""

import json
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import batched
from typing import Any, NamedTuple

import msgspec

from mesh.formats import regexes
from mesh.kinds.policy_structs import HeaderMatch, Match, SpiffeIDMatch
from mesh.kinds.traffic.meshfaultinjection import RequestMatch
from mesh.registry import PolicyKind
from mesh.work import spend
from xds.envoy.draft import Draft, named_extension
from xds.envoy.limits import CONDITIONS_PER_EXPRESSION
from xds.envoy.messages import hcm
from xds.envoy.policies.permission import predicate
from xds.model.identity.permissions import ANY_ID, matches_id
from xds.model.inputs.policy_config import KindConfigs

WITH_MATCHER = "envoy.extensions.common.matching.v3.ExtensionWithMatcher"
SKIP = "envoy.extensions.filters.common.matcher.action.v3.SkipFilter"
CEL = "envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter"
CEL_FILTER = "envoy.access_loggers.extension_filters.cel"
HEADER_INPUT = "envoy.type.matcher.v3.HttpRequestHeaderMatchInput"
NAMESPACE = "kuma.callers"
ANY_CLIENT = Match()


class Rule(NamedTuple):
    """An inbound policy rule, which applies to the matching clients that no earlier rule has matched.

    Attributes:
        key: The rule's index, as written to the request's dynamic metadata.
        kri: The policy's identifier.
        match: The selected clients; None for all.
        earlier: The overlapping matches of earlier rules.
        config: The policy config as decoded JSON.
    """

    key: str
    kri: str
    match: Match | None
    earlier: tuple[Match, ...]
    config: Mapping[str, Any]

    def typed[ConfigT](self, kind: PolicyKind[Any, ConfigT]) -> ConfigT:
        """Convert the rule's config to the policy kind's config class."""
        config: ConfigT = msgspec.convert(self.config, kind.config_type)
        return config


def rules_of(kind: str, texts: KindConfigs) -> list[Rule]:
    """Return a policy kind's client-specific inbound rules in match order; empty if all clients are treated alike."""
    text = dict(texts).get(kind, "")
    rules: list[Rule] = []
    # The earlier matches as sorted (SPIFFE ID, position), by their server name ("": any), and all of them under None.
    earlier: dict[str | None, list[tuple[str, int]]] = defaultdict(list)
    for position, rule in enumerate((msgspec.json.decode(text) if text else {}).get("rules") or ()):
        match = _match_in(rule)
        spiffe = (match or ANY_CLIENT).spiffe_id or ANY_ID
        sni = match.sni.value if match and match.sni else ""
        lists = (earlier[""], earlier[sni]) if sni else (earlier[None],)
        taken = sorted(at for matches in lists for at in _covered(spiffe, matches))
        spend(len(taken))
        before = tuple(rules[at].match or ANY_CLIENT for at in taken)
        rules.append(Rule(str(position), rule["kri"], match, before, rule["conf"]))
        for name in () if match is None else (None, sni):
            insort(earlier[name], (spiffe.value, position))
    return rules


def _match_in(rule: Mapping[str, Any]) -> Match | None:
    if (match := rule.get("match")) is None:
        return None
    return msgspec.convert(match, RequestMatch if match.get("headers") else Match)


def _covered(spiffe: SpiffeIDMatch, earlier: Sequence[tuple[str, int]]) -> Iterator[int]:
    """Yield the positions of the earlier rules whose SPIFFE IDs this match includes. None is wider (`match_rank`)."""
    at = bisect_left(earlier, (spiffe.value,))
    while at < len(earlier) and matches_id(spiffe, earlier[at][0]):
        yield earlier[at][1]
        at += 1


# --- filters -------------------------------------------------------------------------------------


def rules_by_manager(draft: Draft, rules: Sequence[Rule]) -> Iterator[tuple[Draft, Sequence[Rule]]]:
    """Yield each HTTP connection manager of a listener, with the rules that can match its clients.

    Without TLS, a condition on the identity is neither true nor false in Envoy, which then skips no filter.
    """
    for chain in draft["filter_chains"]:
        possible = rules if "transport_socket" in chain else _without_identities(rules)
        for manager in hcm.managers({"filter_chains": [chain]}):
            yield manager, possible


def _without_identities(rules: Iterable[Rule]) -> list[Rule]:
    return [
        rule._replace(earlier=tuple(match for match in rule.earlier if not match.spiffe_id))
        for rule in rules
        if not (rule.match and rule.match.spiffe_id)
    ]


def only_for(rule: Rule, name: str, type_name: str, fields: Draft, mesh: str) -> Draft:
    """Return an HTTP filter that runs only for the clients of one rule.

    Args:
        mesh: The mesh's name if its own CA issues the certificates, otherwise ""; see `permission.predicate`.
    """
    skipped = [] if rule.match is None else [{"not_matcher": _request_predicate(rule.match, mesh)}]
    skipped += [_request_predicate(match, mesh) for match in rule.earlier]
    if not skipped:
        return named_extension(rule.kri, type_name, fields)
    matchers = [{"predicate": who, "on_match": {"action": named_extension("skip", SKIP)}} for who in skipped]
    wrapped = {
        "extension_config": named_extension(name, type_name, fields),
        "xds_matcher": {"matcher_list": {"matchers": matchers}},
    }
    return named_extension(rule.kri, WITH_MATCHER, wrapped)


def _request_predicate(match: Match, mesh: str) -> Draft:
    """Return a condition on the client and, if the match has any, on the headers of its request."""
    conditions = [predicate(match, mesh)] if match.spiffe_id or match.sni else []
    if isinstance(match, RequestMatch):
        conditions += map(_header_predicate, match.headers or ())
    return conditions[0] if len(conditions) == 1 else {"and_matcher": {"predicate": conditions}}


def _header_predicate(header: HeaderMatch) -> Draft:
    value: Draft
    if header.type in ("Exact", "Prefix"):
        value = {header.type.lower(): header.value}
    else:
        # No pattern matches a missing header.
        pattern = regexes.for_envoy(header.value or "") if header.type == "RegularExpression" else ".*"
        value = {"safe_regex": {"google_re2": {}, "regex": pattern}}
    source = named_extension(
        "envoy.matching.inputs.request_headers", HEADER_INPUT, {"header_name": header.name}
    )
    condition = {"single_predicate": {"input": source, "value_match": value}}
    return {"not_matcher": condition} if header.type == "Absent" else condition


# --- metadata ------------------------------------------------------------------------------------

_SCRIPT = """\
local rules = {RULES}
local function is(id, match)
  if match.prefix then return id:sub(1, #match.id) == match.id end
  return id == match.id
end
local function fits(match, ids, sni)
  if match.sni and match.sni ~= sni then return false end
  if not match.id then return true end
  for _, id in ipairs(ids) do
    if is(id, match) then return true end
  end
  return false
end
function envoy_on_request(handle)
  local info = handle:streamInfo()
  local tls = info:downstreamSslConnection()
  local ids, sni = tls and tls:uriSanPeerCertificate() or {}, info:requestedServerName()
  local found = false
  for kind, matches in pairs(rules) do
    for _, match in ipairs(matches) do
      if fits(match, ids, sni) then
        info:dynamicMetadata():set("NAMESPACE", kind, match.key)
        found = true
        break
      end
    end
  end
  if found then handle:clearRouteCache() end
end
"""


_noted: list[PolicyKind] = []


def note(kind: PolicyKind) -> None:
    """Register a policy kind whose matching rule must be recorded in each request's metadata, for `rule_matcher`."""
    insort(_noted, kind, key=lambda registered: registered.order)


def note_callers(managers: Iterable[Draft], texts: KindConfigs) -> None:
    """Prepend a Lua filter that records in a request's metadata which rule of each policy kind matches the client."""
    kinds = (kind.name for kind in _noted)
    rules = {kind: [rule for rule in rules_of(kind, texts) if rule.match is not None] for kind in kinds}
    table = ", ".join(f"{kind} = {{{_matches(found)}}}" for kind, found in rules.items() if found)
    if not table:
        return
    code = _SCRIPT.replace("{RULES}", f"{{{table}}}").replace("NAMESPACE", NAMESPACE)
    for manager in managers:
        hcm.prepend_http_filter(manager, hcm.lua_filter(code))


def _matches(rules: Iterable[Rule]) -> str:
    return ", ".join(f"{{{', '.join(_lua(rule))}}}" for rule in rules)


def _lua(rule: Rule) -> Iterator[str]:
    """Yield a rule's key and match as Lua table fields. Strings are quoted as in JSON."""
    yield f"key = {json.dumps(rule.key)}"
    match = rule.match or ANY_CLIENT
    if spiffe := match.spiffe_id:
        yield f"id = {json.dumps(spiffe.value)}"
        yield f"prefix = {json.dumps(spiffe.type == 'Prefix')}"
    if sni := match.sni:
        yield f"sni = {json.dumps(sni.value)}"


def rule_matcher(kind: str, rule: Rule) -> Draft:
    """Return a MetadataMatcher for the requests to which a rule of a kind applies."""
    return {"filter": NAMESPACE, "path": [{"key": kind}], "value": {"string_match": {"exact": rule.key}}}


# --- logs ----------------------------------------------------------------------------------------


def requests_of(kind: str, rule: Rule) -> Draft | None:
    """Return the filter of an access log for the requests of a rule; None if it applies to all."""
    if rule.match is not None:
        return {
            "metadata_filter": {
                "matcher": rule_matcher(kind, rule),
                "match_if_key_not_found": {"value": False},
            }
        }
    if not rule.earlier:
        return None
    matcher = {"filter": NAMESPACE, "path": [{"key": kind}], "value": {"null_match": {}}}
    return {"metadata_filter": {"matcher": matcher, "match_if_key_not_found": {"value": True}}}


def connections_of(rule: Rule) -> Draft | None:
    """Return an access log filter for the mTLS connections that match a rule; None if it applies to all."""
    parts = [] if rule.match is None else [_expression(rule.match)]
    parts += [f"!({_expression(match)})" for match in rule.earlier]
    size = CONDITIONS_PER_EXPRESSION
    filters = [
        {"extension_filter": named_extension(CEL_FILTER, CEL, {"expression": " && ".join(batch)})}
        for batch in batched(parts, size, strict=False)
    ]
    return {"and_filter": {"filters": filters}} if len(filters) > 1 else next(iter(filters), None)


def _expression(match: Match) -> str:
    parts = []
    if spiffe := match.spiffe_id:
        value = json.dumps(spiffe.value)
        san = "connection.uri_san_peer_certificate"
        parts.append(f"{san}.startsWith({value})" if spiffe.type == "Prefix" else f"{san} == {value}")
    if sni := match.sni:
        parts.append(f"connection.requested_server_name == {json.dumps(sni.value)}")
    return " && ".join(parts)
