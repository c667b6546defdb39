"""The edits of routes that a canary needs. Pure.

Existing routes keep their matches, their filters and their other destinations. A rule that selects a version by a
header or a query parameter is left alone, and so is one that leads only to the new version.

For a canary to a version, the other rules that name versions are made to lead to the whole service, whose version split
then decides. For a canary to another service, the weight that a rule gives to the service is divided anew, and requests
that no rule matches get a route whose only rule has no condition, so that every other rule takes precedence.

One route that overrides the existing ones would have to copy their selectors, would hide later edits, and would detach
the policies that target them.
"""

import copy
import itertools
from collections.abc import Iterator, Sequence
from fractions import Fraction

from mesh.admission.labels import ControlPlane, check_delete
from mesh.documents.codec import to_document
from mesh.documents.ownership import is_from_kubernetes
from mesh.kinds.proxies.pods import parse_service_tag
from mesh.records.guards import Content
from mesh.resource import CANARY, EFFECT, ORIGIN, POLICY_ROLE, Resource, ResourceKey
from mesh.view import View
from observe.guards.versions import Ref, Versions
from raftmesh_base.json_types import Json

HTTP, TCP = "MeshHTTPRoute", "MeshTCPRoute"
_EVERY_PATH = {"path": {"type": "PathPrefix", "value": "/"}}


def new_route(
    view: View, kind: str, mesh: str, service: str, to: list[Json], control_plane: ControlPlane
) -> Content:
    """Return a canary's own route for all callers of a service, with a name that is not in use."""
    # A service tag may have underscores, as `backend_shop_svc_80` has, but a name may not.
    stem = service.replace("_", "-")
    names = (f"{stem}-canary" + (f"-{n}" if n > 1 else "") for n in itertools.count(1))
    name = next(name for name in names if view.get(kind, mesh, name) is None)
    labels = {CANARY: service} | ({ORIGIN: "zone"} if control_plane.federated else {})
    spec = {"targetRef": {"kind": "Mesh"}, "to": to}
    document = {"type": kind, "mesh": mesh, "name": name, "labels": labels, "spec": spec}
    return Content(ResourceKey(kind, mesh, name), document)


def backend_refs(document: Json) -> Iterator[Ref]:
    """Yield the backends of all rules of a route."""
    return (ref for _, rule in _rules(document) for ref in _refs(rule))


def _rules(document: Json) -> Iterator[tuple[Json, Json]]:
    """Each rule of a route, with the target of its `to`."""
    return ((to["targetRef"], rule) for to in document["spec"].get("to") or () for rule in to["rules"])


def _refs(rule: Json) -> list[Ref]:
    return rule["default"].get("backendRefs") or []


def _of_namespace(route: Resource, view: View) -> Json:
    """Return a route's document, with an explicit namespace in the references to Services of its own namespace."""
    document = to_document(route)
    for target, rule in _rules(document):
        for ref in (target, *_refs(rule)):
            name = ref.get("name") or ""
            # A producer never means a machine's service of that name, even while its own Service is absent.
            is_confined = route.labels.get(POLICY_ROLE) == "producer" and not parse_service_tag(name)
            if is_confined or view.get("MeshService", route.mesh, f"{name}.{route.namespace}") is not None:
                ref.setdefault("namespace", route.namespace)
    return document


class Routes:
    """The routes of a mesh that concern one service.

    Attributes:
        version_shares: For the rules that `at` has edited, the versions that each one named, with their percentages.
    """

    def __init__(self, view: View, versions: Versions, control_plane: ControlPlane) -> None:
        self._view, self._versions, self._control_plane = view, versions, control_plane
        routes = (resource for kind in (HTTP, TCP) for resource in view.list(kind, versions.mesh))
        self._stored = [
            (
                resource,
                _of_namespace(resource, view)
                if is_from_kubernetes(resource, control_plane.mode)
                else to_document(resource),
            )
            for resource in routes
            if resource.labels.get(EFFECT) != "shadow"
        ]
        self._own_rules = [
            (route, target, rule)
            for route, document in self._stored
            for target, rule in _rules(document)
            if versions.is_service(target)
        ]
        self.warnings: dict[str, None] = {}
        self.version_shares: set[tuple[tuple[str, int], ...]] = set()

    def pins_all_requests(self) -> bool:
        """Return whether a rule for all callers and all requests leads to stable versions."""
        return any(
            _is_for_all(route) and (route.kind == TCP or _matches_all(rule))
            for route, _, rule in self._own_rules
            if "old" in map(self._versions.role, _refs(rule))
        )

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
                self.version_shares.update(self._version_shares(document, shifted))
                yield Content(route.key, None if self._is_needless(route, shifted) else shifted)
        for kind in () if self._versions.key else (HTTP, TCP):
            if (own := self._own_route(kind, share)) is not None:
                yield own

    def _version_shares(self, document: Json, shifted: Json) -> Iterator[tuple[tuple[str, int], ...]]:
        for (_, rule), (_, edited) in zip(_rules(document), _rules(shifted), strict=True):
            if rule == edited or any(map(self._versions.is_service, _refs(rule))):
                continue
            backends = ((self._versions.value_of(ref), ref.get("weight", 1)) for ref in _refs(rule))
            weights = {value: weight for value, weight in backends if value is not None and weight}
            total = sum(weights.values())
            yield tuple((value, round(100 * weight / total)) for value, weight in weights.items())

    def _is_needless(self, route: Resource, shifted: Json) -> bool:
        """Whether an earlier canary has created a route, which now would only lead to the service itself."""
        is_own = route.labels.get(CANARY) == self._versions.service
        is_plain = all(rule["default"].keys() == {"backendRefs"} for _, rule in _rules(shifted))
        return is_own and is_plain and all(map(self._versions.is_service, backend_refs(shifted)))

    def _warn(self, route: Resource, why: str) -> None:
        self.warnings[f'{route.kind} "{route.display_name}" {why}, so its traffic is not shifted'] = None

    def _shifted(self, route: Resource, document: Json, share: int) -> Json | None:
        shifted, is_changed = copy.deepcopy(document), False
        for target, rule in _rules(shifted):
            refs = _refs(rule) or self._implied(target, rule)
            is_own = route.labels.get(CANARY) == self._versions.service
            if divided := self._divided(route, refs, share, is_own=is_own, may_pin=_may_pin(rule)):
                rule["default"]["backendRefs"], is_changed = divided, True
            elif is_own and self._versions.key and not any(map(self._versions.role, refs)):
                self._warn(route, "was redirected to another service by an earlier canary")
        return shifted if is_changed else None

    def _implied(self, target: Json, rule: Json) -> list[Ref]:
        """The destination of a rule without backends, unless it redirects or is merged with a rule that has some."""
        redirects = any(
            "requestRedirect" in route_filter for route_filter in rule["default"].get("filters") or ()
        )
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
        if not share and "new" not in ours:
            return []
        if versions.key and ours == {"whole"}:
            return []
        ports = {versions.port_of(ref) for ref, role in roles if role}
        if len(ports) > 1 or (port := ports.pop()) is None:
            if route is not None:
                self._warn(route, f"has a rule that does not name one port of {versions.service}")
            return []
        if route is not None and any(ref.get("filters") for ref, role in roles if role):
            # The backends of the versions would lack these filters.
            self._warn(route, f"has filters in a backendRef of {versions.service}")
            return []
        weighted = [(ref, Fraction(ref.get("weight", 1))) for ref, role in roles if role]
        if versions.key:
            weighted = [(versions.unpinned(ref, port), weight) for ref, weight in weighted]
        else:
            pool = sum(weight for _, weight in weighted)
            stable = [(ref, weight) for ref, weight in weighted if versions.role(ref) != "new"]
            scale = Fraction(pool * (100 - share), 100) / sum(weight for _, weight in stable)
            weighted = [(versions.stable(ref, port), weight * scale) for ref, weight in stable]
            weighted.append((versions.new(port), Fraction(pool * share, 100)))
        weighted += [(ref, Fraction(ref.get("weight", 1))) for ref, role in roles if not role]
        return _with_weights(weighted) + [
            ref for ref in refs if not ref.get("weight", 1) and not versions.role(ref)
        ]

    def _own_route(self, kind: str, share: int) -> Content | None:
        """Return the canary's catch-all route for the ports on which some requests match no rule, or None."""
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
        return new_route(self._view, kind, versions.mesh, versions.service, to, self._control_plane)

    def _is_routed(self, section: str, is_http: bool) -> bool:
        """Whether a port needs no route of the canary's own, or one would change what the existing routes mean."""
        for route, target, rule in self._own_rules:
            if not self._versions.covers(target.get("sectionName", ""), section):
                continue
            is_for_all = _is_for_all(route)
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


def _is_for_all(route: Resource) -> bool:
    top = route.spec.target_ref
    return top is None or (top.kind == "Mesh" and top.proxy_types != ("Gateway",))


def _matches_all(rule: Json) -> bool:
    return any(match in ({}, _EVERY_PATH) for match in rule["matches"])


def _may_pin(rule: Json) -> bool:
    return any(match.get("headers") or match.get("queryParams") for match in rule.get("matches") or ())


def _with_weights(weighted: Sequence[tuple[Ref, Fraction]]) -> list[Ref]:
    """Return the distinct backends that get traffic, weighted in percent if that is exact, else in units of 0.01 %."""
    merged: dict[str, tuple[Ref, Fraction]] = {}
    for ref, weight in weighted:
        plain = {name: ref[name] for name in sorted(ref) if name != "weight"}
        merged[repr(plain)] = plain, weight + merged.get(repr(plain), (plain, Fraction()))[1]
    total = sum(weight for _, weight in weighted)
    unit = 100 if all((weight * 100 / total).denominator == 1 for _, weight in merged.values()) else 10_000
    return [
        ref | {"weight": max(1, round(weight * unit / total))} for ref, weight in merged.values() if weight
    ]
