"""MeshTrafficPermission: the clients that may access an inbound, as Envoy's RBAC.

Only filter chains that verify certificates can identify clients, so only those are restricted. Without any permission
all clients are refused. A policy has one of two forms: `from` selects clients by tags (contained in the certificates
of the mesh's own CA), `rules` by identity; there, denials take precedence over permissions.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from mesh.resource import SERVICE_TAG
from xds.envoy.draft import Draft, named, stat_name
from xds.envoy.identity.permissions import KIND, matches_id
from xds.envoy.identity.tls import Security
from xds.envoy.messages import hcm
from xds.envoy.model.inbound import Inbound
from xds.envoy.model.zone_proxy import Chain, ZoneListener

NETWORK_RBAC = "envoy.extensions.filters.network.rbac.v3.RBAC"
NETWORK_FILTER = "envoy.filters.network.rbac"
HTTP_RBAC = "envoy.extensions.filters.http.rbac.v3.RBAC"
HTTP_FILTER = "envoy.filters.http.rbac"
ACTION = "envoy.config.rbac.v3.Action"
URI_SAN = "envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput"
SERVER_NAME = "envoy.extensions.matching.common_inputs.network.v3.ServerNameInput"
TAG_SCHEME = "kuma://"

Json = Mapping[str, Any]


def edit_inbound_listener(draft: Draft, inbound: Inbound) -> None:
    """Restrict the access in all filter chains that verify clients."""
    if inbound.security is None:
        return
    filters = guards(dict(inbound.rules).get(KIND, ""), inbound.mesh, inbound.security)
    for chain in draft["filter_chains"]:
        if "transport_socket" in chain:
            _guard_chain(chain, filters, inbound.listener_name)


def _guard_chain(chain: Draft, filters: Sequence[Draft], listener: str) -> None:
    managers = [found for found in chain["filters"] if found["name"] == hcm.HCM_FILTER]
    for fields in filters:
        for manager in managers:
            hcm.prepend_http_filter(manager["typed_config"], named(HTTP_FILTER, HTTP_RBAC, fields))
        if not managers:
            prefix = {"stat_prefix": stat_name(listener) + "."}
            chain["filters"].insert(0, named(NETWORK_FILTER, NETWORK_RBAC, fields | prefix))


def edit_zone_chain(draft: Draft, chain: Chain, value: ZoneListener) -> None:
    """Restrict the access to an external service through an egress."""
    assert chain.security is not None, "only chains that terminate TLS are edited"
    _guard_chain(draft, guards(chain.permissions, value.mesh, chain.security), value.name)


def guards(text: str, mesh: str, security: Security) -> list[Draft]:
    """The fields of the RBAC filters, all of which must admit a client. text: see identity/permissions.py."""
    found: Json = msgspec.json.decode(text) if text else {}
    filters = []
    if "rules" in found or (not found and security.spiffe):
        filters.append(by_identity(found.get("rules") or (), mesh if security.has_mesh_ca else ""))
    if "from" in found or not filters:
        needs_tags = bool(found.get("deniesByTags")) and security.trusts_spiffe_ids
        filters.append(by_tags(found.get("from") or (), mesh, needs_tags=needs_tags))
    return filters


def allows(text: str, mesh: str, security: Security | None, uris: Sequence[str], sni: str) -> bool:
    """The decision of the filters of `guards` for a client with these URIs in its certificate, and this server name."""
    found: Json = msgspec.json.decode(text) if text else {}
    if "rules" in found:
        configs = [rule["conf"] for rule in found["rules"]]
        denied = any(_matches(match, uris, sni) for config in configs for match in config.get("deny") or ())
        if denied or not any(_matches(match, uris, sni) for config in configs for match in _allowed(config)):
            return False
        if "from" not in found:
            return True

    def has(tags: Sequence[Json]) -> bool:
        return all((_uri(tag, mesh) in uris) != bool(tag.get("not")) for tag in tags)

    needs_tags = found.get("deniesByTags") and security is not None and security.trusts_spiffe_ids
    is_unknown = needs_tags and not any(uri.startswith(TAG_SCHEME) for uri in uris)
    return any(
        has(rule["tags"])
        and not any(map(has, rule.get("unless", ())))
        and not (is_unknown and _excludes(rule))
        for rule in found.get("from") or ()
        if rule["conf"].get("action", "Deny") != "Deny"
    )


def _matches(match: Json, uris: Sequence[str], sni: str) -> bool:
    if (name := match.get("sni")) and name["value"] != sni:
        return False
    spiffe = match.get("spiffeID")
    return not spiffe or any(matches_id(spiffe, uri) for uri in uris)


# --- by tags -------------------------------------------------------------------------------------


def by_tags(rules: Iterable[Json], mesh: str, *, needs_tags: bool) -> Draft:
    """RBAC for `from`. needs_tags: a certificate without tags does not prove that its client lacks one."""
    allowed: list[Draft] = []
    shadow_denied: list[Draft] = []
    for rule in rules:
        action = rule["conf"].get("action", "Deny")
        principal = _principal(rule["tags"], mesh, _exclusions(rule, mesh, needs_tags=needs_tags))
        if action != "Deny":
            allowed.append(principal)
        if action == "AllowWithShadowDeny":
            shadow_denied.append(principal)
    fields: Draft = {"rules": _policies(allowed)}
    if shadow_denied:
        fields["shadow_rules"] = {"action": "DENY"} | _policies(shadow_denied)
    return fields


def _policies(principals: list[Draft]) -> Draft:
    if not principals:
        return {}
    return {"policies": {KIND: {"permissions": [{"any": True}], "principals": principals}}}


def _excludes(rule: Json) -> bool:
    """Whether a rule is only for clients that lack a tag."""
    return bool(rule.get("unless")) or any(tag.get("not") for tag in rule["tags"])


def _exclusions(rule: Json, mesh: str, *, needs_tags: bool) -> list[Draft]:
    found: list[Draft] = [{"not_id": _principal(tags, mesh)} for tags in rule.get("unless", ())]
    if needs_tags and _excludes(rule):
        found.append({"authenticated": {"principal_name": {"prefix": TAG_SCHEME}}})
    return found


def _principal(tags: Sequence[Json], mesh: str, more: Sequence[Draft] = ()) -> Draft:
    found = [*(_tag_principal(tag, mesh) for tag in tags), *more]
    if not found:
        return {"any": True}
    return found[0] if len(found) == 1 else {"and_ids": {"ids": found}}


def _uri(tag: Json, mesh: str) -> str:
    """The identity for a tag in certificates: spiffe://<mesh>/<service> for the service, kuma://<tag>/<value> for
    others."""
    key, value = tag["key"], tag["value"]
    return f"spiffe://{mesh}/{value}" if key == SERVICE_TAG else f"{TAG_SCHEME}{key}/{value}"


def _tag_principal(tag: Json, mesh: str) -> Draft:
    principal: Draft = {"authenticated": {"principal_name": {"exact": _uri(tag, mesh)}}}
    return {"not_id": principal} if tag.get("not") else principal


# --- by identity ---------------------------------------------------------------------------------


def by_identity(rules: Sequence[Json], mesh: str = "") -> Draft:
    """RBAC for `rules`: first all denials, then all permissions; everything else is denied. mesh: see `predicate`."""
    denied = [
        _matcher(rule["kri"], matches, "DENY", mesh)
        for rule in rules
        if (matches := rule["conf"].get("deny"))
    ]
    allowed = [
        _matcher(rule["kri"], matches, "ALLOW", mesh) for rule in rules if (matches := _allowed(rule["conf"]))
    ]
    shadow = [
        _matcher(rule["kri"], matches, "DENY", mesh)
        for rule in rules
        if (matches := rule["conf"].get("allowWithShadowDeny"))
    ]
    fields: Draft = {"matcher": _tree([*denied, *allowed])}
    if shadow:
        fields["shadow_matcher"] = _tree(shadow)
    return fields


def _allowed(config: Json) -> list[Json]:
    return [*(config.get("allow") or ()), *(config.get("allowWithShadowDeny") or ())]


def _tree(matchers: list[Draft]) -> Draft:
    tree: Draft = {"on_no_match": {"action": _action("default", "DENY")}}
    return tree | {"matcher_list": {"matchers": matchers}} if matchers else tree


def _action(name: str, action: str) -> Draft:
    return named("envoy.filters.rbac.action", ACTION, {"name": name, "action": action})


def _matcher(kri: str, matches: Sequence[Json], action: str, mesh: str) -> Draft:
    predicates = [predicate(match, mesh) for match in matches]
    combined = predicates[0] if len(predicates) == 1 else {"or_matcher": {"predicate": predicates}}
    return {"predicate": combined, "on_match": {"action": _action(kri, action)}}


def predicate(match: Json, mesh: str = "") -> Draft:
    """A condition on the client's identity (`spiffeID`) and the server name (`sni`).

    mesh: set if certificates are issued by the mesh's own CA. They contain tags in addition to identities, and Envoy
    matches the comma-separated list of all of them.
    """
    found = []
    if spiffe := match.get("spiffeID"):
        prefix, value = spiffe["type"] == "Prefix", spiffe["value"]
        text: Draft = {"prefix" if prefix else "exact": value}
        if mesh and value.startswith(f"spiffe://{mesh}/"):
            rest = ".*" if prefix else "(,.*)?"
            text = {"safe_regex": {"google_re2": {}, "regex": f"(.*,)?{re.escape(value)}{rest}"}}
        found.append(_single("envoy.matching.inputs.uri_san", URI_SAN, text))
    if sni := match.get("sni"):
        found.append(_single("envoy.matching.inputs.server_name", SERVER_NAME, {"exact": sni["value"]}))
    return found[0] if len(found) == 1 else {"and_matcher": {"predicate": found}}


def _single(name: str, input_type: str, value: Draft) -> Draft:
    return {"single_predicate": {"input": named(name, input_type), "value_match": value}}
