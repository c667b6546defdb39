"""The checks of a write that need no transaction: whether this control plane accepts it, and whether it decodes."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Protocol

from cp.auth.roles import Edit
from cp.http_errors import Problem, bad_request, not_valid
from cp.runtime.settings.federation import is_federated, zone_name
from cp.runtime.settings.schema import Config
from cp.write.operations import PutOp
from mesh.admission import custom_resources
from mesh.admission.admit import AdmissionResult
from mesh.admission.labels import ControlPlane, Mode
from mesh.admission.mistakes import find_mistakes, unusable_patterns
from mesh.documents.codec import to_document
from mesh.documents.ownership import SOURCE_KIND, is_from_kubernetes, where_to_change
from mesh.errors import FieldError, Invalid
from mesh.kinds.removed import REMOVED
from mesh.reader import Reader
from mesh.records import ZONE_NAME
from mesh.redaction import redact_resource
from mesh.registry import KINDS, Kind
from mesh.resource import Resource, ResourceKey

PROCESS = "Could not process a resource"
DELETE = "Could not delete a resource"
MESH_NOT_FOUND = "Mesh is not found"
# Administrators are those who may use all GlobalSecrets.
ALL_GLOBAL_SECRETS = ResourceKey("GlobalSecret", "", "")


class Allowed(Protocol):
    """The authorization check for the author of a write. It is called once the mesh is known to exist."""

    def __call__(self, kind: Kind, key: ResourceKey, edit: Edit | None = None) -> None:
        """Raise Problem unless the author may make this edit or, without `edit`, may learn of the resource."""


def is_allowed(allowed: Allowed, key: ResourceKey, edit: Edit | None = None) -> bool:
    """Return whether an authorization check passes."""
    try:
        allowed(KINDS[key.kind], key, edit)
    except Problem:
        return False
    return True


def control_plane_of(config: Config, reader: Reader) -> ControlPlane:
    """Return the facts about this control plane, such as its mode and zone, that admission of a resource needs."""
    named = ZONE_NAME.get(reader)
    return ControlPlane(
        mode=config.mode,
        zone=zone_name(config, reader),
        keeps_envoy_names=named is not None and named.keeps_envoy_names,
        federated=is_federated(config, reader),
        compatibility=config.defaults.compatibility,
        probes_services=config.dp_server.hds.enabled,
        system_namespace=config.system_namespace,
    )


def document_of_object(obj: Mapping[str, Any], control_plane: ControlPlane, reader: Reader) -> dict[str, Any]:
    """Convert a Kubernetes object into a resource document.

    Raises:
        Problem: The kind is unsupported or the object is misplaced (403), this control plane does not accept the kind
            (405), or the object is invalid (400).
    """
    kind = custom_resources.kind_of(obj)
    if kind is None:
        name = str(obj.get("kind"))[:60]
        kept = (
            "the control plane keeps them in its log" if name in KINDS else "raftmesh does not have this kind"
        )
        detail = REMOVED[name].detail if name in REMOVED else f"{name} objects have no effect: {kept}"
        raise Problem(403, "Forbidden", detail)
    _check_provided_here(kind, control_plane.mode, control_plane.federated)
    if refusal := custom_resources.placement_refusal(obj, kind, control_plane):
        raise Problem(403, "Forbidden", refusal)
    try:
        return custom_resources.to_document(obj, kind, control_plane, reader)
    except Invalid as invalid:
        raise not_valid(PROCESS, invalid.errors) from None


def with_mistakes(
    admitted: AdmissionResult, document: Mapping[str, Any], operation: PutOp
) -> AdmissionResult:
    """Add the unknown fields and empty selector values of a user's document to the errors of its admission.

    A stored resource may have such values. It can be written back as it is printed, as long as its spec is unchanged.
    """
    if admitted.refusal or not (found := find_mistakes(document)):
        return admitted
    reported = {error.field for error in admitted.faults}
    if operation.mesh:  # the URL names it
        reported.add("mesh")
    previous, resource = admitted.previous, admitted.resource
    if previous is not None and resource is not None and previous.spec == resource.spec:
        reported |= {error.field for error in find_mistakes(to_document(previous))}
    errors = [error for error in found if error.field not in reported]
    return replace(admitted, faults=(*admitted.faults, *errors)) if errors else admitted


def with_unusable_patterns(admitted: AdmissionResult) -> AdmissionResult:
    """Add the patterns that Envoy cannot use to the errors of a user's document, unless its spec is already stored."""
    previous, resource = admitted.previous, admitted.resource
    if resource is None or admitted.faults or (previous is not None and previous.spec == resource.spec):
        return admitted
    errors = unusable_patterns(resource)
    return replace(admitted, faults=errors) if errors else admitted


def tolerated_mistakes(admitted: AdmissionResult, operation: PutOp) -> tuple[str, ...]:
    """Return a warning for each unknown field and empty selector value that a lenient put has been accepted with."""
    found = find_mistakes(admitted.sent.document) if operation.lenient and admitted.sent else ()
    return tuple(f"{field}: {reason}" for field, reason in found)


def decode_resource(admitted: AdmissionResult, operation: PutOp, *, own: bool) -> Resource:
    """Return the resource that admission has decoded from a put. It may still have validation errors.

    Args:
        own: Whether the control plane itself writes, which may also write kinds that the API does not serve.

    Raises:
        Problem: The document cannot be decoded, or its type, mesh or name differs from the URL (400).
    """
    resource = admitted.resource
    if resource is None:
        if admitted.refusal:
            raise bad_request(admitted.refusal, PROCESS)
        raise not_valid(PROCESS, admitted.faults)
    if not KINDS[resource.kind].path and not own:
        raise bad_request(f'invalid resource type "{resource.kind}"', PROCESS)
    if errors := list(_differences(operation, resource)):
        raise not_valid(PROCESS, errors)
    return resource


def _differences(operation: PutOp, resource: Resource) -> Iterator[FieldError]:
    """Return the validation errors of fields that differ between the URL and the body."""
    pairs = (
        ("name", operation.name, resource.name),
        ("type", operation.kind, resource.kind),
        ("mesh", operation.mesh, resource.mesh),
    )
    for field, wanted, given in pairs:
        if wanted is not None and wanted != given:
            yield FieldError(field, f"{field} from the URL has to be the same as in body")


def check_target(view: Reader, config: Config, key: ResourceKey, allowed: Allowed) -> None:
    """Check, before a put's document is read, that its kind is writable, its mesh exists and its author has access.

    Raises:
        Problem: One of these checks fails.
    """
    kind = KINDS[key.kind]
    check_writable(kind, config, view)
    if kind.scope == "mesh":
        expect_mesh(view, key.mesh)
    allowed(kind, key)


def expect_mesh(view: Reader, mesh: str) -> None:
    """Raise Problem (400) if the mesh does not exist."""
    if view.get("Mesh", "", mesh) is None:
        reason = FieldError("mesh", f"mesh of name {mesh} is not found")
        raise Problem(400, "Could not create a resource", MESH_NOT_FOUND, [reason])


def precondition_failed(key: ResourceKey, current: Resource | None) -> Problem:
    """Return the 412 error for a client's failed precondition, such as If-Match.

    If the resource exists, the error includes its current ETag, and its content without key material.
    """
    named = f"{key.kind} {key.mesh}/{key.name}" if key.mesh else f"{key.kind} {key.name}"
    title = "Precondition Failed"
    if current is None:
        return Problem(412, title, f"{named} does not exist", extra={"current": None})
    return Problem(
        412,
        title,
        f"{named} is at version {current.version}",
        headers={"ETag": f'"{current.version}"'},
        extra={"current": to_document(redact_resource(current))},
    )


def check_writable(kind: Kind, config: Config, reader: Reader) -> None:
    """Check that this control plane accepts writes of the kind. Raises Problem (405)."""
    title = "Method not Allowed"
    if config.api_server.read_only:
        raise Problem(405, title, "apiServer.readOnly is true: this control plane accepts no writes")
    if kind.read_only or not kind.path:
        raise Problem(405, title, f"{kind.name} is read-only: only the control plane writes it")
    _check_provided_here(kind, config.mode, is_federated(config, reader))


def _check_provided_here(kind: Kind, mode: Mode, federated: bool) -> None:
    """Raise Problem (405) for a kind that may only be written on the other side: on Global, or in a zone."""
    here, there = ("GLOBAL", "ZONE") if mode == "global" else ("ZONE", "GLOBAL")
    writable = kind.writable_on_global if mode == "global" else kind.writable_on_zone
    if not writable and (mode == "global" or federated):
        raise Problem(
            405,
            "Method not Allowed",
            f"Operation not allowed. Kuma resources like {kind.name} can be updated or deleted only "
            f"from the {there} control plane and not from a {here} control plane.",
        )


def copy_of_zone(stored: Resource) -> Problem:
    """Return the error for the deletion of a zone's resource on Global (405)."""
    reason = (
        f'{stored.kind} "{stored.name}" is a copy from zone "{stored.zone}", and can be deleted only there'
    )
    remedy = f"if that zone is gone for good, `raftmesh zone remove {stored.zone}` deletes all its copies"
    return Problem(405, "Method not Allowed", f"{reason}; {remedy}")


def check_not_of_namespace(document: Mapping[str, Any], config: Config) -> None:
    """Refuse a Kubernetes manifest with a tenant's namespace that is written through the API. Raises Problem (400).

    Written this way, the resource would apply in all namespaces.
    """
    namespace = custom_resources.namespace_of(document) if "apiVersion" in document else ""
    if config.on_kubernetes and namespace not in ("", config.system_namespace):
        reason = "a namespaced manifest belongs in Kubernetes; use `kubectl apply`"
        raise not_valid(PROCESS, [FieldError("metadata.namespace", reason)])


def check_owner(stored: Resource | None, new: Resource | None, config: Config) -> None:
    """Refuse a write that changes a resource managed in Kubernetes, or that labels a resource as such.

    This also applies to the control plane's own writes, such as a revocation, because the next synchronization from
    Kubernetes would undo them.

    Raises:
        Problem: The stored resource comes from Kubernetes (405), or the new one claims to (400).
    """
    if not config.on_kubernetes:
        return
    if stored is not None and is_from_kubernetes(stored, config.mode):
        raise Problem(405, "Method not Allowed", where_to_change(stored))
    if new is not None and is_from_kubernetes(new, config.mode):
        reason = "marks a copy from Kubernetes, and only the control plane sets it; remove it"
        raise not_valid(PROCESS, [FieldError(f'labels["{SOURCE_KIND}"]', reason)])
