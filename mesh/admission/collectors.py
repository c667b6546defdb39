"""Rejects a telemetry collector address that is a mesh hostname, because no telemetry would arrive there.

A proxy's own lookups and connections are not redirected. If they were, the collector's sidecar would trace and log each
upload, and send that to the collector in turn.
"""

import re
from collections.abc import Iterator

from mesh.documents.json_form import plain, texts_in
from mesh.errors import FieldError
from mesh.reader import Reader
from mesh.registry import policies_with
from mesh.resource import Resource

# For each kind, the path segment under which collectors are configured.
_SECTIONS = {
    **dict.fromkeys(policies_with(lambda kind: kind.has_otel_backends), ".backends["),
    "MeshOpenTelemetryBackend": ".endpoint.",
}
COLLECTOR_KINDS = tuple(_SECTIONS)
_ADDRESS_FIELDS = (".url", ".endpoint", ".address")
# The domains of the default hostname generators, and of services by tags.
_MESH_HOST = re.compile(r"(\w+://)?[\w.-]+\.mesh(\.local)?\.?([:/]|$)", re.IGNORECASE)
_UNREACHABLE = (
    "is a hostname of the mesh, which proxies cannot use for their own telemetry; use an address that their hosts "
    "reach directly, at a port that the collector's proxy does not intercept"
)


def address_errors(resource: Resource, reader: Reader) -> Iterator[FieldError]:
    """Yield an error for each collector with a mesh hostname, unless the stored resource already has it."""
    if resource.kind not in _SECTIONS:
        return
    stored = reader.get(*resource.key)
    known = set(collector_addresses(stored).values()) if stored is not None else set()
    for path, address in collector_addresses(resource).items():
        if address not in known and _MESH_HOST.match(address):
            yield FieldError(path, _UNREACHABLE)


def collector_addresses(resource: Resource) -> dict[str, str]:
    """Return the address or URL of each collector by its field path, for a resource of `COLLECTOR_KINDS`."""
    return {
        path: text
        for path, text in texts_in(plain(resource.spec), "spec")
        if _SECTIONS[resource.kind] in path and path.endswith(_ADDRESS_FIELDS)
        if ".body" not in path  # the body of a log record is free-form
    }
