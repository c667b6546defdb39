"""From a route whose parents are Services to MeshHTTPRoutes and MeshTimeouts, and to its conditions. Pure.

The policies are in the namespace of the route. For a Service of that namespace they have the role producer, and apply
to all of its clients; for other Services they have the role consumer, and apply to the clients in that namespace.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from typing import NamedTuple

from cp.write.checks import control_plane_of
from kube.api.objects import NAMESPACES, Json, Watch
from kube.api.reference_grants import GRANTS, is_service
from kube.gateway_api import rules
from kube.gateway_api.objects import (
    CONTROLLER,
    GRPC_ROUTES,
    HTTP_ROUTES,
    BackendRef,
    Route,
    Rule,
    is_of_service,
    is_own_status,
)
from kube.gateway_api.services import Target, find_service, is_foreign, uses_tags
from kube.pods.translators import SERVICES
from kube.resources.conversion import missing_mesh
from kube.source.translation import (
    Condition,
    Inputs,
    Lifecycle,
    Patch,
    Translation,
    Translator,
    with_conditions,
)
from mesh.admission.admit import admit_document
from mesh.registry import KINDS
from mesh.resource import DISPLAY_NAME, ENV, K8S_NAMESPACE, POLICY_ROLE, Resource, ResourceKey

ROUTE_NAME = "raftmesh.io/route"
"""The label with the name of the route, by which other policies can select its MeshHTTPRoutes."""
_NAME_CHARS_MAX = 34  # so that the display name can be the value of a label
_LABEL_CHARS_MAX = 63
_ACCEPTED = Condition("Accepted", True, "Accepted")
_RESOLVED = Condition("ResolvedRefs", True, "ResolvedRefs")


@dataclass(slots=True)
class Parent:
    """An item of `parentRefs`, with its conditions. keys: of the resources that put the route into effect for it."""

    ref: Json
    accepted: Condition = _ACCEPTED
    resolved: Condition = _RESOLVED
    keys: list[ResourceKey] = field(default_factory=list)


class _Scope(NamedTuple):
    """What the parents that share policies have in common."""

    mesh: str
    role: str


def translate(kind: str, route: Route, inputs: Inputs) -> Translation:
    """Return the policies of a route of a kind. The detail is the list of its Parents in the mesh."""
    parents, namespace = [], route.metadata.namespace
    attached: dict[_Scope, list[tuple[Parent, Target]]] = {}
    for ref in filter(is_of_service, route.spec.parent_refs):
        where = ref.get("namespace") or namespace
        if is_foreign(inputs, where, ref["name"]):
            continue
        parents.append(parent := Parent(ref))
        target = find_service(inputs, where, ref["name"], ref.get("port", 0), ref.get("sectionName", ""))
        if not isinstance(target, Target):
            reason = "NoMatchingParent" if target.reason == "BackendNotFound" else "UnsupportedValue"
            parent.accepted = Condition("Accepted", False, reason, target.message)
        elif target.mode is None:
            parent.accepted = Condition("Accepted", False, "Pending", missing_mesh(target.mesh))
        else:
            scope = _Scope(target.mesh, "producer" if where == namespace else "consumer")
            attached.setdefault(scope, []).append((parent, target))
    resources: list[Resource] = []
    for scope, members in attached.items():
        policies = _Policies(kind, route, inputs, scope, [target for _, target in members])
        try:
            made, accepted = list(policies.resources()), _ACCEPTED
        except rules.Unsupported as unsupported:
            made, accepted = [], Condition("Accepted", False, "UnsupportedValue", str(unsupported))
        resources += made
        for parent, _ in members:
            parent.accepted, parent.resolved = accepted, policies.resolved
            parent.keys += (each.key for each in made)
    return Translation(resources=resources, author=route.author, detail=parents)


class _Policies:
    """The policies of a route for some of its parents. resolved: the condition of the backends seen so far."""

    def __init__(
        self, kind: str, route: Route, inputs: Inputs, scope: _Scope, parents: Sequence[Target]
    ) -> None:
        self._kind, self._route, self._inputs, self._scope, self._parents = (
            kind,
            route,
            inputs,
            scope,
            parents,
        )
        self._namespace = route.metadata.namespace
        self.resolved = _RESOLVED

    def resources(self) -> Iterator[Resource]:
        """Yield a MeshHTTPRoute for each run of rules with one timeout, and its MeshTimeout. Raises Unsupported."""
        converted = {each: list(self._rules(by_tags=each)) for each in uses_tags(self._parents[0].mode)}
        timeouts = [timeout for timeout, _ in next(iter(converted.values()))]
        for number, (timeout, run) in enumerate(groupby(range(len(timeouts)), timeouts.__getitem__)):
            positions, name = list(run), self._name(number)
            to = [
                {"targetRef": ref, "rules": [of_kind[at][1] for at in positions]}
                for is_tag, of_kind in converted.items()
                for parent in self._parents
                for ref in parent.target_refs(by_tags=is_tag)
            ]
            yield self._admitted("MeshHTTPRoute", name, to)
            if timeout:
                target = {"kind": "MeshHTTPRoute", "name": name}
                default = {"http": {"requestTimeout": timeout}}
                yield self._admitted("MeshTimeout", name, [{"targetRef": target, "default": default}])

    def _rules(self, *, by_tags: bool) -> Iterator[tuple[str, Json]]:
        """The timeout and the form of each rule. Of equal matches, the first counts; merging would prefer the last."""
        seen: list[Json] = []
        for number, rule in enumerate(self._route.spec.rules or (Rule(),)):
            try:
                default = rules.config_of(rule, partial(self._backend, by_tags=by_tags))
            except rules.Unsupported as unsupported:
                raise rules.Unsupported(f"spec.rules[{number}].{unsupported}") from None
            if matches := [each for each in rules.matches_of(rule, self._kind) if each not in seen]:
                seen += matches
                yield rules.timeout_of(rule), {"matches": matches, "default": default}

    def _backend(self, ref: BackendRef, *, by_tags: bool) -> Json | None:
        namespace = ref.namespace or self._namespace
        if not is_service(ref.group, ref.kind):
            reason, message = "InvalidKind", f"the backend {ref.name} must be a Service, not a {ref.kind}"
        elif not self._is_permitted(namespace, ref.name):
            reason = "RefNotPermitted"
            message = (
                f"no ReferenceGrant in namespace {namespace} allows the reference to the Service {ref.name}"
            )
        elif not isinstance(target := find_service(self._inputs, namespace, ref.name, ref.port), Target):
            reason, message = target
        elif target.mesh != self._scope.mesh:
            reason = "BackendNotFound"
            message = f'the Service {namespace}/{ref.name} is in the mesh "{target.mesh}", not in that of the parent'
        else:
            return target.backend_ref(by_tags=by_tags)
        if self.resolved.ok:
            self.resolved = Condition("ResolvedRefs", False, reason, message)
        return None

    def _is_permitted(self, namespace: str, service: str) -> bool:
        """A consumer needs no grant for the namespace of a parent: it only redirects its own requests."""
        if namespace == self._namespace or any(namespace == each.namespace for each in self._parents):
            return True
        grants = self._inputs.values(GRANTS, namespace)
        return any(grant.allows(self._kind, self._namespace, service) for grant in grants)

    def _name(self, number: int) -> str:
        """Of policies with equal matches, the first by name wins: so the oldest route does, as specified."""
        created = "".join(filter(str.isdigit, self._route.metadata.creation_timestamp or "0"))
        name = _shortened(self._route.metadata.name, _NAME_CHARS_MAX)
        return f"{self._kind.lower()}.{created}.{name}.{self._scope.role[0]}{number:02}"

    def _admitted(self, kind: str, name: str, to: list[Json]) -> Resource:
        labels = {
            DISPLAY_NAME: name,
            K8S_NAMESPACE: self._namespace,
            ENV: "kubernetes",
            POLICY_ROLE: self._scope.role,
            ROUTE_NAME: _shortened(self._route.metadata.name, _LABEL_CHARS_MAX),
        }
        head = {"type": kind, "mesh": self._scope.mesh, "name": f"{name}.{self._namespace}", "labels": labels}
        control_plane = control_plane_of(self._inputs.config, self._inputs.reader)
        result = admit_document(head | {"spec": {"to": to}}, control_plane, own=True, is_labelled=True)
        if result.resource is None or result.faults:
            problem = "; ".join(f"{path}: {reason}" for path, reason in result.faults) or result.refusal
        elif not (problem := "; ".join(KINDS[kind].pattern_warnings(result.resource))):
            return result.resource
        raise rules.Unsupported(f"as a {kind}, it is invalid: {problem}")


def _shortened(name: str, chars_max: int) -> str:
    digest = hashlib.sha256(name.encode()).hexdigest()[:8]
    return name if len(name) <= chars_max else f"{name[: chars_max - len(digest) - 1].rstrip('.')}-{digest}"


def report(route: Route, refusals: Mapping[ResourceKey, str], inputs: Inputs) -> Patch | None:
    """Return the patch of `status.parents`, unless it is up to date. The items of other controllers stay."""
    old = list(route.status.parents)
    own = []
    for parent in inputs.translation.detail:
        refusal = next((refusals[key] for key in parent.keys if key in refusals), "")
        accepted = Condition("Accepted", False, "Pending", refusal) if refusal else parent.accepted
        was = next((each for each in old if is_own_status(each) and each["parentRef"] == parent.ref), {})
        conditions = with_conditions(
            was.get("conditions"), (accepted, parent.resolved), route.metadata.generation
        )
        own.append({"parentRef": parent.ref, "controllerName": CONTROLLER, "conditions": conditions})
    if own == list(filter(is_own_status, old)):
        return None
    parents = [each for each in old if not is_own_status(each)] + own
    return Patch(
        {"metadata": {"resourceVersion": route.metadata.resource_version}, "status": {"parents": parents}}
    )


def _translator(watch: Watch[Route]) -> Translator[Route]:
    return Translator(
        watch=watch,
        translate=partial(translate, watch.kind.kind),
        reads=(SERVICES, NAMESPACES, GRANTS),
        report=report,
        lifecycle=Lifecycle.CONFIGURATION,
    )


OF_HTTP_ROUTES, OF_GRPC_ROUTES = _translator(HTTP_ROUTES), _translator(GRPC_ROUTES)
