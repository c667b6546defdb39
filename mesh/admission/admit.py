"""Admission: from a document to the resource that is stored, or to all errors that prevent it.

Every document that is written goes through `admit_document`. Resources that the control plane itself creates
need no validation, and go through `complete`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal, NamedTuple

import msgspec

from mesh.admission import host_identities, kuma_versions, labels, sizes
from mesh.admission.backend_settings import with_backend_settings
from mesh.admission.check_rules import check_rule_errors
from mesh.admission.gated_fields import feature_errors
from mesh.admission.inbound_state import with_probed_states
from mesh.admission.labels import ControlPlane
from mesh.admission.maintained import with_maintained
from mesh.admission.validation import outbound_namespace_errors, validate
from mesh.admission.zone_naming import in_named_zone
from mesh.documents.codec import decode
from mesh.errors import BadRequest, FieldError, Invalid
from mesh.kinds.mesh import MESH, Mesh
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.proxies.dataplane_networking import omitted_selectors
from mesh.limits import NAME_CHARS_MAX
from mesh.reader import NoResources, Reader
from mesh.registry import KINDS
from mesh.resource import INITIAL_IDENTITY, ZONE_TAG, Resource

type Step = Literal["request", "document", "resource"]


class Sent(NamedTuple):
    """A client's document, and its decoded form before the control plane adds its own fields."""

    document: Mapping[str, Any]
    decoded: Resource


@dataclass(frozen=True, slots=True, kw_only=True)
class AdmissionResult:
    """The result of admitting a document.

    Attributes:
        resource: The resource as it will be stored, unless there are errors; None if the document cannot be decoded.
        previous: The resource that is stored under the same key.
        faults: The field errors. If the document cannot be decoded, only the decoding errors.
        refusal: The reason if the document is rejected as a whole, else "".
        step: The first step that found errors, which determines the title of the response: "document" (decoding, and
            the labels as they were sent), "resource" (comparison with the stored resource, and validation), or
            "request" for a label error that Kuma reports as a malformed request.
        sent: The client's input, for the analyzers that warn its author.
    """

    resource: Resource | None = None
    previous: Resource | None = None
    faults: tuple[FieldError, ...] = ()
    refusal: str = ""
    step: Step = "document"
    sent: Sent | None = None


def admit_document(
    document: Mapping[str, Any],
    control_plane: ControlPlane,
    reader: Reader | None = None,
    *,
    own: bool = False,
    is_labelled: bool = False,
) -> AdmissionResult:
    """Decode a document, add the fields that the control plane sets, and validate the result.

    Args:
        reader: The state before the write. Without it, checks against other resources are skipped.
        own: Whether the control plane itself wrote the document.
        is_labelled: Whether the control plane has already computed the labels (mesh/admission/custom_resources.py).
    """
    try:
        decoded = decode(document)
    except Invalid as invalid:
        return AdmissionResult(faults=invalid.errors)
    except BadRequest as refused:
        return AdmissionResult(refusal=refused.detail)
    before = reader or NoResources()
    sent = Sent(document, decoded)
    decoded = in_named_zone(before, decoded)
    previous = before.get(*decoded.key)
    # Sizes come first, as all other checks take time. An oversized resource that is already stored may be written
    # again, because a running proxy registers anew.
    if (too_large := sizes.size_errors(decoded)) and not (previous and sizes.is_no_larger(decoded, previous)):
        return AdmissionResult(faults=too_large)
    # Clients cannot set the status: the control plane observes it.
    resource = complete(
        decoded if decoded.status is None else replace(decoded, status=None), control_plane, previous
    )
    if MESH.owns(resource) and previous is None:
        resource = _with_compatibility(resource, control_plane)
    if MESH.owns(resource) and previous is not None:
        resource = _with_protocol_selection(resource, previous, before)
    if DATAPLANE.owns(resource):
        resource = host_identities.with_identity_service(before, resource, previous, is_registration=own)
    try:
        errors = list(_name_errors(decoded, control_plane))
        errors += host_identities.label_errors(reader, decoded) if DATAPLANE.owns(decoded) else ()
        errors += () if is_labelled else labels.check(decoded, control_plane)
    except BadRequest as refused:
        return AdmissionResult(resource=resource, previous=previous, refusal=refused.detail, step="request")
    version = kuma_versions.kuma_version_of(resource, before, control_plane.compatibility)
    if version == "3.0" and not own:
        errors += kuma_versions.validation_errors(document, resource, previous)
    elif not own and KINDS[resource.kind].wrapped and not KINDS[resource.kind].in_kumactl:
        errors += kuma_versions.unknown(document)  # without a misspelled condition, it would allow more
    if version == "2.14" and DATAPLANE.owns(decoded) and decoded.spec.networking is not None:
        errors += omitted_selectors(decoded.spec.networking)
    errors += () if reader is None else feature_errors(decoded, reader)
    errors += () if reader is None else check_rule_errors(decoded, previous, reader)
    errors += outbound_namespace_errors(document, decoded)
    step: Step = "document" if errors else "resource"
    if previous is not None and not errors and not is_labelled:
        errors = labels.immutability(previous.labels, resource.labels)
    if validation_errors := validate(resource, reader):
        # A misspelled field may be the cause, so report unknown fields too, as a Kuma 3.0 mesh always does.
        errors = list(dict.fromkeys([*errors, *validation_errors, *kuma_versions.unknown(document)]))
    return AdmissionResult(resource=resource, previous=previous, faults=tuple(errors), step=step, sent=sent)


def _with_compatibility(mesh: Resource, control_plane: ControlPlane) -> Resource:
    """Return a new Mesh with the control plane's Kuma version, unless it names one."""
    if mesh.spec.compatibility is not None:
        return mesh
    return replace(mesh, spec=msgspec.structs.replace(mesh.spec, compatibility=control_plane.compatibility))


def complete(resource: Resource, control_plane: ControlPlane, stored: Resource | None = None) -> Resource:
    """Return the resource with the fields that the control plane itself sets.

    These are labels, the zone name, the states of probed inbounds, a mesh's backend settings, and what
    controllers maintain (maintained.py).

    Args:
        stored: The resource that it replaces.
    """
    if control_plane.probes_services:
        resource = with_probed_states(resource, stored)
    resource = with_backend_settings(resource)
    if stored is not None:
        resource = with_maintained(resource, stored)
    resource = replace(resource, labels=labels.inherit_labels(resource, stored, control_plane))
    labelled = replace(resource, labels=labels.compute_labels(resource, control_plane))
    return with_zone(labelled, control_plane.zone) if control_plane.mode == "zone" else labelled


def _with_protocol_selection(mesh: Resource[Mesh], previous: Resource[Mesh], reader: Reader) -> Resource:
    """Keep the stored `protocolSelection` of a mesh that is in use, if a document omits it.

    A document that replaces the unused mesh of a new installation, such as one from Kuma, gets the default.
    """
    stored = previous.spec.protocol_selection
    if mesh.spec.protocol_selection is not None or stored is None:
        return mesh
    identities = reader.list("MeshIdentity", mesh.name)
    has_identity = any(INITIAL_IDENTITY not in identity.labels for identity in identities)
    if not (has_identity or reader.list("Dataplane", mesh.name)):
        return mesh
    return replace(mesh, spec=msgspec.structs.replace(mesh.spec, protocol_selection=stored))


def _name_errors(resource: Resource, control_plane: ControlPlane) -> Iterator[FieldError]:
    """Yield an error if the name would be too long on Global, which names a zone's resource `<zone>.<name>`."""
    if control_plane.federated and len(f"{control_plane.zone}.{resource.name}") >= NAME_CHARS_MAX:
        yield FieldError("name", "the length of the name must be shorter")


def with_zone(resource: Resource, zone: str) -> Resource:
    """Return a Dataplane with the local zone in its tags. Other kinds are returned unchanged.

    The `zone` of a zone proxy stays empty, as in Kuma: there, it names the zone of a copy from elsewhere.
    """
    networking = resource.spec.networking if DATAPLANE.owns(resource) else None
    if not zone or networking is None:
        return resource
    inbounds = tuple(_tagged(inbound, zone) for inbound in networking.inbound)
    gateway = networking.gateway and _tagged(networking.gateway, zone)
    networking = msgspec.structs.replace(networking, inbound=inbounds, gateway=gateway)
    return replace(resource, spec=msgspec.structs.replace(resource.spec, networking=networking))


def _tagged(tagged: Any, zone: str) -> Any:
    return msgspec.structs.replace(tagged, tags={**(tagged.tags or {}), ZONE_TAG: zone})
