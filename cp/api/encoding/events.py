"""The JSON of a log event: who changed what, when and why, and the new value."""

from __future__ import annotations

from typing import Any

from mesh.documents.codec import decode_value, rfc3339, to_document
from mesh.documents.field_diff import field_changes
from mesh.errors import BadRequest
from mesh.redaction import Hide, redacted_document
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.types import Event, Op


def event_body(
    event: Event, *, with_resource: bool = True, before: View | None = None, hide: Hide = Hide.ALL
) -> dict[str, Any]:
    """Return the JSON of one event. `resource` is None after a delete; key material is redacted.

    Args:
        before: The view before the event. If it is given, `changes` lists the changed fields.
        hide: What is redacted besides key material.
    """
    body: dict[str, Any] = {
        "index": event.index,
        "term": event.term,
        "time": rfc3339(event.time_ms),
        "op": "delete" if event.op is Op.DELETE else "put",
        "type": event.key.kind,
        "mesh": event.key.mesh,
        "name": event.key.name,
        "previousVersion": event.previous_version,
        "actor": event.actor,
        "reason": event.cause,
        "requestId": event.request_id.rpartition("#")[0] or event.request_id,
        "via": event.via,
    }
    resource = resource_of(event) if with_resource else None
    document = to_document(resource) if resource is not None else None
    if before is not None:
        previous = before.get(*event.key)
        changes = field_changes(to_document(previous) if previous else None, document, hide)
        body["changes"] = [change.document() for change in changes]
    if with_resource:
        # Nobody gets keys: events are stored and forwarded, and those with the right can read the resource.
        body["resource"] = redacted_document(document, hide | Hide.KEYS) if document is not None else None
    return body


def resource_of(event: Event) -> Resource | None:
    """Return the resource that an event wrote; None for a deletion, or if it cannot be decoded."""
    if event.op is Op.DELETE or event.value is None:
        return None
    try:
        return decode_value(
            ResourceKey(*event.key), event.value, event.index, event.created_ms, event.time_ms
        )
    except BadRequest:
        return None
