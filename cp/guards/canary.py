"""Plans a canary: the routes of each step, and those that take all traffic from the new version. Pure (ADR 101).

Existing routes keep their matches, their filters and their other destinations. Only the weight that a rule gives to the
service is divided anew. A rule that selects a version by a header or a query parameter is left alone, and so is one
that leads only to the new version. Requests that no rule matches get a route of the canary's own, whose only rule has
no condition, so that every other rule takes precedence.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

from cp.guards.changes import content_of
from cp.guards.versions import LABEL, Ref, Versions, own_labels
from mesh.admission.labels import ControlPlane, check_delete
from mesh.documents.codec import to_document
from mesh.documents.ownership import is_from_kubernetes
from mesh.kinds.proxies.pods import parse_service_tag
from mesh.records.guards import Content
from mesh.registry import policies_with
from mesh.resource import EFFECT, POLICY_ROLE, Resource, ResourceKey
from mesh.view import View

Json = dict[str, Any]
HTTP, TCP = "MeshHTTPRoute", "MeshTCPRoute"
_EVERY_PATH = {"path": {"type": "PathPrefix", "value": "/"}}


@dataclass(frozen=True)
class CanaryPlan:
    """services: the MeshServices to create before the first step. steps, retreat: as in GuardPlan."""

    services: tuple[Content, ...]
    steps: tuple[tuple[Content, ...], ...]
    retreat: tuple[Content, ...]
    warnings: tuple[str, ...]


def plan_canary(
    view: View, versions: Versions, shares: Sequence[int], control_plane: ControlPlane
) -> CanaryPlan:
    """Return the writes that give each of these percentages to the new version; no steps if no route can."""
    routes = _Routes(view, versions, control_plane)
    steps = tuple(tuple(routes.at(share)) for share in shares)
    keys = dict.fromkeys(each.key for step in steps for each in step)
    without = {each.key: each for each in routes.at(0)}
    retreat = [without.get(key) or content_of(view, key) for key in keys]
    used = {name for step in steps for name in _backend_names(step)}
    needed = set(_backend_names(retreat))
    services = tuple(each for each in versions.missing if each.key.name in used | needed)
    retreat += [Content(each.key, None) for each in services if each.key.name not in needed]
    warnings = [*routes.warnings, *_lost_policies(view, versions)]
    return CanaryPlan(services, steps if keys else (), tuple(retreat), tuple(warnings))


def _rules(document: Json) -> Iterator[tuple[Json, Json]]:
    """Each rule of a route, with the target of its `to`."""
    return ((to["targetRef"], rule) for to in document["spec"].get("to") or () for rule in to["rules"])


def _refs(rule: Json) -> list[Ref]:
    return rule["default"].get("backendRefs") or []


def _of_namespace(route: Resource, view: View) -> Json:
    """The document of a route, in which references say so if they mean a Service of the route's namespace."""
    document = to_document(route)
    for target, rule in _rules(document):
        for ref in (target, *_refs(rule)):
            name = ref.get("name") or ""
            # A producer never means a machine's service of that name, even while its own Service is absent.
            is_confined = route.labels.get(POLICY_ROLE) == "producer" and not parse_service_tag(name)
            if is_confined or view.get("MeshService", route.mesh, f"{name}.{route.namespace}") is not None:
                ref.setdefault("namespace", route.namespace)
    return document


def _backend_names(routes: Sequence[Content]) -> Iterator[str]:
    rules = (rule for each in routes if each.document for _, rule in _rules(each.document))
    return (ref.get("name", "") for rule in rules for ref in _refs(rule))


def _lost_policies(view: View, versions: Versions) -> Iterator[str]:
    """The MeshServices of the versions do not share the cluster of the service."""
    kinds = policies_with(lambda kind: kind.configures_clusters)
    policies = (each for kind in kinds for each in view.list(kind, versions.mesh))
    for policy in policies if versions.key and versions.has_resources else ():
        if any(versions.is_service(to["targetRef"]) for to in to_document(policy)["spec"].get("to") or ()):
            yield (
                f'{policy.kind} "{policy.display_name}" names {versions.service}, and does not apply to the '
                "MeshServices of its versions; add them to its `to`"
            )


class _Routes:
    """The routes of a mesh that concern one service."""

    def __init__(self, view: View, versions: Versions, control_plane: ControlPlane) -> None:
        self._view, self._versions, self._control_plane = view, versions, control_plane
        routes = (each for kind in (HTTP, TCP) for each in view.list(kind, versions.mesh))
        self._stored = [
            (
                each,
                _of_namespace(each, view)
                if is_from_kubernetes(each, control_plane.mode)
                else to_document(each),
            )
            for each in routes
            if each.labels.get(EFFECT) != "shadow"
        ]
        self._own_rules = [
            (route, target, rule)
            for route, document in self._stored
            for target, rule in _rules(document)
            if versions.is_service(target)
        ]
        self.warnings: dict[str, None] = {}

    def at(self, share: int) -> Iterator[Content]:
        """Yield the routes that differ from the stored ones when the new version gets `share` percent."""
        for route, document in self._stored:
            if (shifted := self._shifted(route, document, share)) is None:
                continue
            if is_from_kubernetes(route, self._control_plane.mode):
                self._warn(route, f"can only be changed in Kubernetes, in the namespace {route.namespace}")
            elif check_delete(route, self._control_plane):
                self._warn(route, "belongs to another control plane")
            else:
                yield Content(route.key, shifted)
        for kind in (HTTP, TCP):
            if (own := self._own_route(kind, share)) is not None:
                yield own

    def _warn(self, route: Resource, why: str) -> None:
        self.warnings[f'{route.kind} "{route.display_name}" {why}, so its traffic is not shifted'] = None

    def _shifted(self, route: Resource, document: Json, share: int) -> Json | None:
        shifted, is_changed = copy.deepcopy(document), False
        for target, rule in _rules(shifted):
            refs = _refs(rule) or self._implied(route, target, rule)
            is_own = route.labels.get(LABEL) == self._versions.service
            if divided := self._divided(route, refs, share, is_own=is_own, may_pin=_may_pin(rule)):
                rule["default"]["backendRefs"], is_changed = divided, True
        return shifted if is_changed else None

    def _implied(self, route: Resource, target: Json, rule: Json) -> list[Ref]:
        """The destination of a rule without backends, unless it redirects or is merged with a rule that has some."""
        redirects = any("requestRedirect" in each for each in rule["default"].get("filters") or ())
        if redirects or not self._versions.is_service(target):
            return []
        if any(_refs(other) and other.get("matches") == rule.get("matches") for *_, other in self._own_rules):
            return []
        return [self._versions.whole(target.get("sectionName", ""))]

    def _divided(
        self, route: Resource | None, refs: list[Ref], share: int, *, is_own: bool, may_pin: bool = False
    ) -> list[Ref]:
        """The backends of one rule with `share` percent for the new version; [] if they stay as they are."""
        versions = self._versions
        roles = [(ref, versions.role(ref, is_own=is_own)) for ref in refs if ref.get("weight", 1)]
        ours = {role for _, role in roles if role}
        if ours <= {"new"} or (may_pin and "whole" not in ours):
            return []
        if not share and "new" not in ours and not (versions.key and "whole" in ours):
            return []
        ports = {versions.port_of(ref) for ref, role in roles if role}
        if len(ports) > 1 or (port := ports.pop()) is None:
            if route is not None:
                self._warn(route, f"has a rule that does not name one port of {versions.service}")
            return []
        stable = [
            part for ref, role in roles if role in ("whole", "old") for part in versions.stable(ref, port)
        ]
        pool = sum(ref.get("weight", 1) for ref, role in roles if role)
        scale = Fraction(pool * (100 - share), 100) / sum(weight for _, weight in stable)
        weighted = [(ref, weight * scale) for ref, weight in stable]
        weighted.append((versions.new(port), Fraction(pool * share, 100)))
        weighted += [(ref, Fraction(ref.get("weight", 1))) for ref, role in roles if not role]
        return _with_weights(weighted) + [
            ref for ref in refs if not ref.get("weight", 1) and not versions.role(ref)
        ]

    def _own_route(self, kind: str, share: int) -> Content | None:
        """The route for the ports on which some requests match no rule."""
        versions, to = self._versions, []
        for section, is_http in versions.sections():
            if (kind == HTTP) != is_http or self._is_routed(section, is_http):
                continue
            if refs := self._divided(None, [versions.whole(section)], share, is_own=True):
                rule: Json = {"matches": [{}]} if is_http else {}
                target = {"kind": "MeshService", "name": versions.service}
                target |= {"sectionName": section} if section else {}
                to.append({"targetRef": target, "rules": [rule | {"default": {"backendRefs": refs}}]})
        if not to:
            return None
        names = (f"{versions.service}-canary" + (f"-{n}" if n > 1 else "") for n in range(1, 10_000))
        name = next(each for each in names if self._view.get(kind, versions.mesh, each) is None)
        head = {"type": kind, "mesh": versions.mesh, "name": name}
        labels, spec = (
            own_labels(versions.service, self._control_plane),
            {"targetRef": {"kind": "Mesh"}, "to": to},
        )
        return Content(ResourceKey(kind, versions.mesh, name), head | {"labels": labels, "spec": spec})

    def _is_routed(self, section: str, is_http: bool) -> bool:
        """Whether a port needs no route of the canary's own, or one would change what the existing routes mean."""
        for route, target, rule in self._own_rules:
            if not self._versions.covers(target.get("sectionName", ""), section):
                continue
            top = route.spec.target_ref
            is_for_all = top is None or (top.kind == "Mesh" and top.proxy_types != ("Gateway",))
            if route.labels.get(POLICY_ROLE) == "consumer":
                continue  # it applies in one namespace, where it overrides the canary's route
            if route.kind == TCP:  # any HTTP route would disable it
                is_decided = is_for_all or is_http
            else:  # in Kuma 3.0, requests that match no rule are refused
                is_decided = is_http and (self._versions.is_3_0 or (is_for_all and _matches_all(rule)))
            if is_decided:
                if not is_for_all:
                    self.warnings[
                        f'{route.kind} "{route.display_name}" selects only some callers, and a route for all would '
                        "override it; the traffic of callers without a route is not shifted"
                    ] = None
                return True
        return False


def _matches_all(rule: Json) -> bool:
    return any(match in ({}, _EVERY_PATH) for match in rule["matches"])


def _may_pin(rule: Json) -> bool:
    return any(match.get("headers") or match.get("queryParams") for match in rule.get("matches") or ())


def _with_weights(weighted: Sequence[tuple[Ref, Fraction]]) -> list[Ref]:
    """The references that get traffic, each once, in percent if that is exact, else in hundredths of it."""
    merged: dict[str, tuple[Ref, Fraction]] = {}
    for ref, weight in weighted:
        plain = {name: ref[name] for name in sorted(ref) if name != "weight"}
        merged[repr(plain)] = plain, weight + merged.get(repr(plain), (plain, Fraction()))[1]
    total = sum(weight for _, weight in weighted)
    unit = 100 if all((weight * 100 / total).denominator == 1 for _, weight in merged.values()) else 10_000
    return [
        ref | {"weight": max(1, round(weight * unit / total))} for ref, weight in merged.values() if weight
    ]
