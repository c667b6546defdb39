"""The webhooks for custom resources and Secrets: each write is planned as `raftmesh apply` would, and not committed.

The object reaches the log when it is read from the API server (kube/source).

The computed labels are added for `kubectl get`, and for a way back to Kuma. No owner reference is added, so that
deleting a Mesh deletes no object of a manifest.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import replace

import orjson

from cp.api.context import Context
from cp.http_errors import Problem
from cp.write.checks import MESH_NOT_FOUND, control_plane_of
from cp.write.operations import DeleteOp, Operation, PutOp
from cp.write.plan import Plan
from cp.write.planner import plan
from cp.write.provided_cas import is_missing_secret
from cp.write.review import Reviewer
from cp.write.writer import allow_everything, run_check
from kube.api.client import ApiFailure
from kube.api.objects import NAMESPACE, ApiKind
from kube.injection.patches import check_patch, mistakes_of
from kube.resources.conversion import describe, is_left_by_kuma, missing_mesh, rights_of
from kube.resources.crds import CONTAINER_PATCH, CUSTOM_KINDS
from kube.resources.gateway_instances import GATEWAY_INSTANCE, spec_of
from kube.source.grants import grant_warnings
from kube.webhooks import defaults
from kube.webhooks.reviews import Request, Response
from mesh.admission.custom_resources import key_of, kind_of, labels_of, namespace_of
from mesh.admission.defaults import default_mesh
from mesh.admission.mistakes import EMPTY, find_mistakes
from mesh.documents.kubernetes import SECRET_TYPES
from mesh.documents.ownership import MIRROR, is_from_kubernetes
from mesh.formats.dns_names import is_1123_subdomain
from mesh.kinds.base import required
from mesh.resource import MESH, SERVICE_TAG, ResourceKey
from mesh.view import View
from raftmesh_base.json_types import Json

type Get = Callable[[ApiKind, str, str], Awaitable[Json | None]]

LOOKUP_TIMEOUT_S = 3.0
_LEFT_BY_KUMA = (
    "its labels say that a control plane has generated or copied it, so it is ignored; "
    "change its source, or remove the labels kuma.io/managed-by and kuma.io/origin"
)
_MIRRORED = (
    f"this Secret mirrors one in the control plane's log; change it there, or remove the label {MIRROR} "
    "to manage it in Kubernetes"
)
_NO_INSTANCES = "it would have no effect; set the chart's value gatewayInstances to true first"
# The namespace controller and the garbage collector cannot react to a refusal, and would never finish.
_CONTROLLERS = ("system:serviceaccount:kube-system:", "system:kube-controller-manager")
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_APPLIED = frozenset({_LAST_APPLIED, "meta.helm.sh/release-name"})


class ResourceWebhooks:
    """One worker's mutating and validating webhooks for custom resources and Secrets.

    Args:
        get: Reads an object (kind, namespace, name) from the API server.
    """

    def __init__(self, context: Context, get: Get) -> None:
        self._context, self._config, self._get = context, context.config, get

    async def complete(self, request: Request) -> Response:
        """Handle a mutating admission request: add computed labels and the `changed-by` annotation. Never denies."""
        view = self._context.live.view
        if request.operation not in ("CREATE", "UPDATE") or request.kind not in CUSTOM_KINDS:
            return Response()
        return Response(patch=defaults.patch_for(request, control_plane_of(self._config, view), view))

    async def validate(self, request: Request) -> Response:
        """Handle a validating admission request for a custom resource or Secret: deny it, or allow it with warnings."""
        try:
            if request.operation == "DELETE":
                return await self._validate_deletion(request)
            return self._without_plan(request) or await self._validate_write(request)
        except Problem as problem:
            return Response(403 if problem.status in (403, 405) else 422, describe(problem, request.kind))

    def _without_plan(self, request: Request) -> Response | None:
        """Return the admission response for a write that changes no mesh resource; None if it needs a dry run."""
        obj, old, view = request.object, request.old_object, self._context.live.view
        if not obj or (request.kind == "Secret" and kind_of(obj) is None):
            return Response()
        if request.kind == "Secret" and MIRROR in labels_of(obj):
            return Response(403, _MIRRORED) if old and old.get("data") != obj.get("data") else Response()
        if request.kind in CUSTOM_KINDS and (empty := _empty_values(request)):
            return Response(422, empty)
        is_ignored = is_left_by_kuma(obj, self._config, view)
        was_ignored = bool(old) and is_left_by_kuma(old, self._config, view)
        # Finalizers and annotations can be changed, also on an object that is invalid.
        if not defaults.is_changed(request) and is_ignored == was_ignored:
            return Response()
        if request.kind == CONTAINER_PATCH.kind:
            return self._validate_patch(obj)
        if request.kind == GATEWAY_INSTANCE.kind:
            return self._validate_instance(obj)
        if refusal := defaults.label_refusal(request, control_plane_of(self._config, view)):
            return Response(403, refusal)
        return Response(403, _LEFT_BY_KUMA) if is_ignored and kind_of(obj) is not None else None

    def _validate_patch(self, obj: Json) -> Response:
        if namespace_of(obj) != (system := self._config.system_namespace):
            return Response(403, f"a ContainerPatch can be created only in the system namespace {system}")
        errors = check_patch(obj) or list(mistakes_of(obj))
        return Response(422, "; ".join(errors)) if errors else Response()

    def _validate_instance(self, obj: Json) -> Response:
        if self._config.mode == "global":
            return Response(403, "a MeshGatewayInstance can be created only in a zone")
        try:
            spec = spec_of(obj)
        except ValueError as error:
            return Response(422, str(error))
        if SERVICE_TAG in spec.tags:
            return Response(422, f'spec.tags["{SERVICE_TAG}"]: is always NAME_NAMESPACE_svc; remove it')
        return (
            Response() if self._config.runtime.kubernetes.gateway_instances else Response(403, _NO_INSTANCES)
        )

    async def _validate_write(self, request: Request) -> Response:
        obj, view = request.object, self._context.live.view
        operation = PutOp(obj, from_kubernetes=True)
        try:
            made = await self._plan(operation, obj, view)
        except Problem as problem:
            if problem.detail == MESH_NOT_FOUND:
                return await self._without_mesh(request, operation, view)
            if not (problem.invalid and all(map(is_missing_secret, problem.invalid)) and _is_applied(obj)):
                raise
            return Response(warnings=[describe(problem, request.kind)])
        warnings = await self._review(request, made)
        warnings += grant_warnings(required(made.results[0].resource), self._config)
        return Response(warnings=[*warnings, *await self._advice(obj, made.results[0].key)])

    async def _without_mesh(self, request: Request, operation: PutOp, view: View) -> Response:
        """Validate an object whose Mesh is not in the store as if it were, and return the admission response.

        The Mesh may not be synced yet, or come later in the same apply. If the API server has no such Mesh either,
        Secrets and declaratively applied objects get a warning, and other objects are denied.
        """
        obj = request.object
        mesh = key_of(obj, required(kind_of(obj))).mesh
        assumed = default_mesh(mesh)
        with_mesh, _ = view.with_changes(view.index, [(assumed.key, assumed)])
        made = await self._plan(operation, obj, with_mesh, is_partial=True)
        warnings = [*made.results[0].warnings, *await self._advice(obj, made.results[0].key)]
        if await self._look_up(CUSTOM_KINDS["Mesh"], mesh) != {}:
            return Response(warnings=warnings)
        if request.kind in SECRET_TYPES or _is_applied(obj):
            return Response(warnings=[f"has no effect yet: {missing_mesh(mesh)}", *warnings])
        return Response(422, missing_mesh(mesh))

    async def _validate_deletion(self, request: Request) -> Response:
        """Reject a deletion if other resources need the object. Only a resource that is in effect can be needed."""
        old, view = request.old_object, self._context.live.view
        kind = kind_of(old)
        stored = view.get(*key_of(old, kind)) if kind is not None else None
        if stored is None or not is_from_kubernetes(stored, self._config.mode):
            return Response()
        if request.user.startswith(_CONTROLLERS):
            return Response()
        made = await self._plan(DeleteOp(stored.key, from_kubernetes=True), {}, view)
        return Response(warnings=await self._review(request, made))

    async def _plan(self, operation: Operation, obj: Json, view: View, *, is_partial: bool = False) -> Plan:
        allowed = rights_of(obj, self._config) if obj else allow_everything
        return await run_check(
            lambda base: plan(base, [operation], self._config, allowed=allowed, is_partial=is_partial), view
        )

    async def _review(self, request: Request, made: Plan) -> list[str]:
        """Return admission warnings about a planned change, such as calls that it would break, like `raftmesh apply`.

        Traffic details are only included for cluster-scoped and system namespace objects, and only if the API server
        has presented a client certificate.
        """
        reviewer = self._context.services.get(Reviewer)
        review = await reviewer.review_write(lambda mesh: True, made, made.results, is_single=True)
        is_operator = request.namespace in ("", self._config.system_namespace)
        if request.is_verified and is_operator:
            return list(review.warnings_document().get("warnings", ()))
        warnings = list(replace(review, ended=[], drains=[]).warnings_document().get("warnings", ()))
        if review.ended:
            warnings.append(
                f"calls seen in the last days would fail ({len(review.ended)}); `raftmesh plan` lists them"
            )
        if review.drains:
            warnings.append(
                "open connections would be closed when the drain time ends; `raftmesh plan` lists them"
            )
        return warnings

    async def _advice(self, obj: Json, key: ResourceKey) -> list[str]:
        """Return warnings if the control plane overrides an object's labels, or its namespace is in another mesh."""
        view, namespace = self._context.live.view, namespace_of(obj)
        warnings = list(defaults.label_warnings(obj, control_plane_of(self._config, view), view))
        if key.mesh and namespace not in ("", self._config.system_namespace):
            found = await self._look_up(NAMESPACE, namespace)
            if found and (own := labels_of(found).get(MESH, key.mesh)) != key.mesh:
                warnings.append(
                    f'this {key.kind} is in the mesh "{key.mesh}", but the pods of namespace {namespace} are in '
                    f'"{own}": it does not inherit the mesh of its namespace; set the label {MESH}: {own}'
                )
        return warnings

    async def _look_up(self, kind: ApiKind, name: str) -> Json | None:
        """Return a cluster-scoped object; {} if it does not exist, None if the request failed."""
        if not is_1123_subdomain(name):
            return {}
        try:
            async with asyncio.timeout(LOOKUP_TIMEOUT_S):
                return await self._get(kind, "", name) or {}
        except ApiFailure, TimeoutError:
            return None


def _empty_values(request: Request) -> str:
    """Return the message for the empty selector values in what the author has written; "" if there are none.

    `kubectl apply` drops nulls, or sends them as deletions, so only the manifest in its annotation still has them.
    """
    manifests = [request.object] if defaults.is_changed(request) else []
    applied, before = (
        (each.get("metadata", {}).get("annotations") or {}).get(_LAST_APPLIED)
        for each in (request.object, request.old_object)
    )
    if applied and applied != before:
        with contextlib.suppress(orjson.JSONDecodeError):
            manifests.append(orjson.loads(applied))
    errors = (
        f"{error.field}: {error.reason}"
        for manifest in manifests
        if isinstance(manifest, dict) and manifest.get("kind") == request.kind and "apiVersion" in manifest
        for error in find_mistakes(manifest)
        if error.reason.startswith(EMPTY)
    )
    return "; ".join(dict.fromkeys(errors))


def _is_applied(obj: Json) -> bool:
    """Return whether an object comes from `kubectl apply`, Helm or a server-side apply, as with Argo CD and Flux.

    Such tools choose the order of objects, so the Mesh or Secret that this one needs may still follow.
    """
    metadata = obj["metadata"]
    by_server = any(entry.get("operation") == "Apply" for entry in metadata.get("managedFields") or ())
    return by_server or not _APPLIED.isdisjoint(metadata.get("annotations") or ())
