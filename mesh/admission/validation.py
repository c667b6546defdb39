"""Validation beyond types: the meaning of fields, and references to other resources.

Each kind has its own checks (`Kind.validate`). This module has those of all kinds, in the order in which
Kuma reports them: name and mesh first.
"""

import re
from collections.abc import Iterator, Mapping
from itertools import chain, islice
from typing import Any

import msgspec

from mesh import signing_secrets
from mesh.admission import collectors
from mesh.admission.mistakes import find_mistakes
from mesh.errors import FieldError
from mesh.formats.dns_names import is_1123_subdomain, label_1035_errors
from mesh.kinds.checks import NOT_A_NAME
from mesh.kinds.mesh import MESH
from mesh.kinds.proxies.dataplane import DATAPLANE
from mesh.kinds.security import secrets
from mesh.limits import ERRORS_MAX, NAME_CHARS_MAX
from mesh.reader import NoResources, Reader
from mesh.registry import KINDS
from mesh.resource import Resource

_OLD_NAME = re.compile(r"[0-9a-z\-_.]*")
NAMED_AS_LABELS = frozenset({"Mesh", "Zone", "MeshService", "MeshExternalService", "MeshMultiZoneService"})


def validate(resource: Resource, reader: Reader | None = None) -> list[FieldError]:
    """Return all errors of a resource that is about to be written, [] when there are none.

    Args:
        reader: The state before the write: an update is compared with the stored resource of the same key. Without it,
            checks against other resources are skipped.
    """
    kind = KINDS[resource.kind]
    before = NoResources() if reader is None else reader
    errors = chain(
        _meta(resource, before),
        kind.validate(resource, before),
        collectors.address_errors(resource, before),
        signing_secrets.reference_errors(resource, before),
    )
    reported = list(islice(errors, ERRORS_MAX))
    if reader is not None and kind.scope == "mesh" and MESH.get(reader, "", resource.mesh) is None:
        reported.append(FieldError("mesh", f"mesh of name {resource.mesh} is not found"))
    return reported


def stored_errors(resource: Resource) -> list[FieldError]:
    """Return the errors of a resource that an earlier release has stored, or that was copied without validation."""
    return [error for error in validate(resource) if error.reason != NOT_A_NAME]


def outbound_namespace_errors(document: Mapping[str, Any], resource: Resource) -> Iterator[FieldError]:
    """Refuse a `namespace` in an outbound. Decoding drops it, and the name alone means another service."""
    networking = resource.spec.networking if DATAPLANE.owns(resource) else None
    if networking is None or not any(outbound.backend_ref for outbound in networking.outbound):
        return
    # Finding the unknown fields costs as much as decoding the document.
    if b'"namespace"' not in msgspec.json.encode(document):
        return
    # The document that a proxy sends may lack its type.
    found = find_mistakes({**document, "type": resource.kind})
    yield from (error for error in found if error.field.endswith(".backendRef.namespace"))


def validate_delete(resource: Resource, reader: Reader) -> list[FieldError]:
    """Return all reasons why a stored resource must not be deleted, [] when there are none."""
    if resource.kind == "Secret":
        return list(secrets.in_use(resource, reader))
    if resource.kind == "Mesh" and DATAPLANE.list(reader, resource.name):
        message = "unable to delete mesh, there are still some dataplanes attached"
        return [FieldError("mesh", message)]
    return []


def _meta(resource: Resource, reader: Reader) -> Iterator[FieldError]:
    kind = KINDS[resource.kind]
    if not resource.name:
        yield FieldError("name", "cannot be empty")
    elif len(resource.name) > NAME_CHARS_MAX:
        yield FieldError("name", f"value length must less or equal {NAME_CHARS_MAX}")
    elif not is_1123_subdomain(resource.name) and not _has_stored_legacy_name(resource, reader):
        yield FieldError("name", NOT_A_NAME)
    if kind.scope == "mesh" and not resource.mesh:
        yield FieldError("mesh", "cannot be empty")


def _has_stored_legacy_name(resource: Resource, reader: Reader) -> bool:
    """Return whether a resource is already stored under a legacy name, which may contain "_" and remains valid."""
    return bool(_OLD_NAME.fullmatch(resource.name)) and reader.get(*resource.key) is not None


def chosen_name(resource: Resource) -> str:
    """Return the name of a resource without the namespace that is appended to it on Kubernetes."""
    return resource.name.removesuffix(f".{resource.namespace}") if resource.namespace else resource.name


def warnings(resource: Resource) -> list[str]:
    """Return the deprecation warnings for a resource's author."""
    result = []
    if resource.kind in NAMED_AS_LABELS:
        errors = label_1035_errors(chosen_name(resource))
        if errors:
            result.append(
                f"Invalid {resource.kind} resource name: '{chosen_name(resource)}'. It does not conform to the DNS "
                f"format (RFC 1035). This is deprecated. Errors: {', '.join(errors)}"
            )
    return [*result, *KINDS[resource.kind].warn(resource)]
