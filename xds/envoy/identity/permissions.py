"""The MeshTrafficPermissions of a listener, in a form that the certificates of its clients can express (ADR 64).

A denial must hold whichever certificate the denied client presents. It is widened to the client's other names where
they are known. Where they are not, the clients that cannot be told apart are denied, too.

The result is JSON for policies/permission.py. Both of its lists must admit a client:

    {"rules": [{"kri": ..., "conf": {"allow": [...], "deny": [...]}}],
     "from": [{"tags": [{"key": ..., "value": ..., "not": false}], "unless": [tags, ...], "conf": {"action": ...}}],
     "deniesByTags": true}
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Any

from mesh.formats.go_templates import TemplateError
from mesh.policy.matching.destination import resolve
from mesh.policy.merging.inbound import from_entries, inbound_rules
from mesh.policy.merging.subset import (
    Subset,
    TooManySubsets,
    by_precedence,
    from_subset_rules,
    overlap,
    subset_of,
)
from mesh.policy.values import MESH, Entry, Item, TargetRef, target_of
from mesh.proxies.coverage import has_issuing_identity, has_mesh_ca
from mesh.proxies.identity import services_of, trust_domain
from mesh.resource import WORKLOAD
from xds.engine import Context, derivation
from xds.envoy.identity.server_identities import identities_of
from xds.envoy.identity.spiffe import spiffe_ids_of, trusts
from xds.envoy.inputs.facts import destination
from xds.envoy.inputs.policy_config import Names, policy_of, tags_of, text_of

KIND = "MeshTrafficPermission"
Json = dict[str, Any]
Aliases = tuple[tuple[str, ...], ...]
"""For each client: all SPIFFE IDs by which it may be known."""


@derivation
def permission_rules(ctx: Context, mesh: str, names: Names, zone: str) -> str:
    """The JSON for some policies, all of which select one listener; "" if there are none.

    If one of them has `rules`, `from` allows nobody, but still denies.
    """
    items = [item for name in names if (item := policy_of(ctx, KIND, mesh, name)) is not None]
    entries = [wider for entry in from_entries(items) for wider in _expressible(ctx, entry, zone)]
    by_identity = [item for item in items if item.spec.get("rules")]
    if not by_identity:
        return text_of(_by_tags(entries)) if items else ""
    rules = [
        {"kri": rule.source.meta.kri, "conf": _with_aliases(ctx, mesh, zone, rule.config)}
        for rule in inbound_rules(KIND, by_identity).rules
    ]
    denials = _denials_beside(by_identity, entries)
    return text_of({"rules": rules} | (_by_tags(denials) if any(map(_denies, denials)) else {}))


# --- by tags -------------------------------------------------------------------------------------


def _denies(entry: Entry) -> bool:
    return bool(entry.config.get("action", "Deny") == "Deny")


def _expressible(ctx: Context, entry: Entry, zone: str) -> Iterator[Entry]:
    """An element of `from`; for a denial, with the tags that the certificates of its clients really contain."""
    target, meta = entry.target, entry.source.meta
    if not _denies(entry):
        yield entry
        return
    tags = {key: value for key, value in (target.get("tags") or {}).items() if value != "*"}
    targets: list[TargetRef] = [] if target.get("labels") else [{**target, "tags": tags}]
    if target["kind"] == "MeshService":
        services = resolve(ctx, meta, {**target, "sectionName": ""})
        found = {
            each for service in services for each in identities_of(ctx, meta.mesh, service.meta.name, zone)
        }
        names = {value for kind, value in found if kind == "ServiceTag"} - {target.get("name")}
        targets += [{"kind": "MeshService", "name": name} for name in sorted(names)]
        if services and not targets:  # its proxies are in another zone, and their names are unknown
            targets = [MESH]
    yield from (replace(entry, target=each) for each in targets)


def _denials_beside(by_identity: Sequence[Item], entries: Sequence[Entry]) -> list[Entry]:
    """The elements of `from` that restrict what `rules` allow, after one that allows all.

    A denial of the whole mesh is the default of `rules` anyway. It only counts if it is for certain proxies, and all
    `rules` are for the whole mesh.
    """
    start = max((at for at, entry in enumerate(entries) if not subset_of(entry.target)), default=-1)
    is_targeted = start >= 0 and _denies(entries[start]) and entries[start].top["kind"] != "Mesh"
    if is_targeted and all(target_of(item)["kind"] == "Mesh" for item in by_identity):
        return list(entries[start:])
    later = entries[start + 1 :]
    return [replace(later[0], target=MESH, config={"action": "Allow"}), *later] if later else []


def _by_tags(entries: Sequence[Entry]) -> Json:
    """The last element that matches a client decides. Envoy admits a client that matches any allowing rule, so
    Kuma's combinations of tags are only used where they mean the same."""
    subsets = [subset_of(entry.target) for entry in entries]
    rules = [_unless_overridden(entries, subsets, at) for at in range(len(entries))]
    is_overridden = any(
        rule["unless"] for rule, entry in zip(rules, entries, strict=True) if not _denies(entry)
    )
    denies = any(
        subsets[at] and _denies(entries[at]) and () not in rules[at]["unless"] for at in range(len(rules))
    )
    if not is_overridden or all(overlap(*pair) for pair in combinations(subsets, 2)):
        with contextlib.suppress(TooManySubsets):
            found = by_precedence(from_subset_rules(KIND, entries))
            rules = [{"tags": rule.subset, "unless": [], "conf": rule.config} for rule in found]
    return {
        "from": [
            {
                "tags": tags_of(rule["tags"]),
                "unless": list(map(tags_of, rule["unless"])),
                "conf": rule["conf"],
            }
            for rule in rules
            if () not in rule["unless"]
        ],
        "deniesByTags": denies,
    }


def _unless_overridden(entries: Sequence[Entry], subsets: Sequence[Subset], at: int) -> Json:
    """One element, with the later ones that decide otherwise for some of its clients."""
    later = (
        subsets[other]
        for other in range(at + 1, len(entries))
        if _denies(entries[other]) != _denies(entries[at]) and overlap(subsets[at], subsets[other])
    )
    return {"tags": subsets[at], "unless": list(dict.fromkeys(later)), "conf": entries[at].config}


# --- by identity ---------------------------------------------------------------------------------


def _with_aliases(ctx: Context, mesh: str, zone: str, config: Mapping[str, Any]) -> Mapping[str, Any]:
    """The config of a rule, whose denials also name the other IDs of the denied clients."""
    denied = list(config.get("deny") or ())
    if not denied or not (trusts(ctx, mesh) or has_issuing_identity(ctx, mesh)):
        return config
    added = [
        {**match, "spiffeID": {"type": "Exact", "value": alias}}
        for match in denied
        if match.get("spiffeID")
        for ids in _candidates(ctx, mesh, zone, match["spiffeID"])
        if any(matches_id(match["spiffeID"], each) for each in ids)
        for alias in ids
        if not any(_covers(each, match, alias) for each in denied)
    ]
    return {**config, "deny": [*denied, *{text_of(each): each for each in added}.values()]}


def matches_id(matcher: Mapping[str, str], spiffe_id: str) -> bool:
    """Whether the `spiffeID` of a match is for an ID."""
    value = matcher["value"]
    return spiffe_id.startswith(value) if matcher["type"] == "Prefix" else spiffe_id == value


def _covers(match: Json, widened: Json, spiffe_id: str) -> bool:
    spiffe = match.get("spiffeID")
    return match.get("sni") in (None, widened.get("sni")) and (not spiffe or matches_id(spiffe, spiffe_id))


def _candidates(ctx: Context, mesh: str, zone: str, matcher: Mapping[str, str]) -> Aliases:
    """The clients among which are those that a denial names by an ID that they may not present."""
    own = f"spiffe://{mesh}/"
    if matcher["value"].startswith(own) and matcher["type"] != "Prefix":
        return _of_service(ctx, mesh, zone, matcher["value"].removeprefix(own))
    may_be_old = matcher["value"].startswith(own) or matches_id(matcher, own)
    issuers = has_mesh_ca(ctx, mesh) + len(ctx.list("MeshIdentity", mesh))
    return _of_mesh(ctx, mesh, zone) if may_be_old or issuers > 1 else ()


@derivation
def _of_service(ctx: Context, mesh: str, zone: str, service: str) -> Aliases:
    proxies = (
        *ctx.lookup("dataplane_by_service", mesh, service),
        *ctx.lookup("by_label", "Dataplane", mesh, WORKLOAD, service),
    )
    services = ctx.lookup("by_display_name", "MeshService", mesh, service)
    return _aliases(ctx, mesh, zone, (key.name for key in proxies), (key.name for key in services))


@derivation
def _of_mesh(ctx: Context, mesh: str, zone: str) -> Aliases:
    proxies, services = (
        (each.name for each in ctx.list(kind, mesh)) for kind in ("Dataplane", "MeshService")
    )
    return _aliases(ctx, mesh, zone, proxies, services)


def _aliases(ctx: Context, mesh: str, zone: str, proxies: Iterable[str], services: Iterable[str]) -> Aliases:
    """Of some Dataplanes, and of those MeshServices that stand for proxies of other zones."""
    found = {_of_proxy(ctx, mesh, name, zone) for name in proxies}
    for facts in (destination(ctx, "MeshService", mesh, name) for name in services):
        if facts is not None and facts.zone not in ("", zone):
            own = _domains_of(ctx, mesh, facts.zone)
            old = (f"spiffe://{mesh}/{value}" for kind, value in facts.identities if kind == "ServiceTag")
            found.add((*old, *(value for _, value in facts.identities if value.startswith(own))))
    return tuple(sorted(found))


@derivation
def _domains_of(ctx: Context, mesh: str, zone: str) -> tuple[str, ...]:
    """The prefixes of the IDs of another zone. It could otherwise list the ID of any proxy, and get that denied."""
    domains = {f"{mesh}.{zone}.mesh.local"}
    for identity in ctx.list("MeshIdentity", mesh):
        with contextlib.suppress(TemplateError):
            domains |= set() if identity.zone else {trust_domain(replace(identity, status=None), zone)}
    return tuple(f"spiffe://{domain}/" for domain in sorted(domains))


@derivation
def _of_proxy(ctx: Context, mesh: str, name: str, zone: str) -> tuple[str, ...]:
    """The IDs of a Dataplane in a certificate of `Mesh.mtls`, and those of the MeshIdentities that select it."""
    dataplane = ctx.get("Dataplane", mesh, name)
    old = (f"spiffe://{mesh}/{service}" for service in services_of(dataplane)) if dataplane else ()
    return (*old, *spiffe_ids_of(ctx, mesh, name, zone))
