"""Shared parts of the OpenAPI description: schemas, parameters and responses.

Objects may have more members than those listed, so that responses can be extended.
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from raftmesh_api.transport.limits import PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX

type Spec = dict[str, Any]

TEXT: Spec = {"type": "string"}
NUMBER: Spec = {"type": "integer"}
FLAG: Spec = {"type": "boolean"}
ANYTHING: Spec = {"type": "object"}
TIME: Spec = {"type": "string", "format": "date-time"}
DURATION: Spec = {"type": "string", "pattern": r"^([0-9]{1,5}(\.[0-9]{1,3})?(ms|s|m|h)){1,3}$"}
LABELS: Spec = {"type": "object", "additionalProperties": TEXT}


def obj(required: Mapping[str, Spec] | None = None, optional: Mapping[str, Spec] | None = None) -> Spec:
    """Return the JSON schema of an object with required and optional members."""
    schema: Spec = {"type": "object", "properties": {**(required or {}), **(optional or {})}}
    return schema | {"required": list(required)} if required else schema


def array(items: Spec) -> Spec:
    return {"type": "array", "items": items}


def one_of(*values: str) -> Spec:
    return {"type": "string", "enum": list(values)}


def ref(name: str) -> Spec:
    return {"$ref": f"#/components/schemas/{name}"}


def page(items: Spec, *, next_always: bool = True) -> Spec:
    """Return the JSON schema of a list page, whose `next` is the next page's URL, or null (or absent) at the end."""
    following = {"next": {"type": ["string", "null"]}}
    always = {"total": NUMBER, "items": array(items)}
    return obj(always | following) if next_always else obj(always, following)


def schema_of(model: Any) -> Spec:
    """Return the JSON schema of a type that is not recursive, with all references inlined."""
    (schema,), definitions = msgspec.json.schema_components([model], ref_template="{name}")

    def inline(node: Any) -> Any:
        if isinstance(node, list):
            return [inline(item) for item in node]
        if not isinstance(node, dict):
            return node
        if "$ref" in node:
            return inline(definitions[node["$ref"]])
        # A discriminator maps tags to references, which no longer exist.
        return {name: inline(value) for name, value in node.items() if name != "discriminator"}

    return dict(inline(schema))


def describe_json(schema: Spec, description: str = "done", headers: Spec | None = None) -> Spec:
    """Return the OpenAPI description of a JSON response."""
    response: Spec = {"description": description, "content": {"application/json": {"schema": schema}}}
    return response | {"headers": headers} if headers else response


def describe_media(media: str, description: str) -> Spec:
    """Return the OpenAPI description of a response with the given media type."""
    return {"description": description, "content": {media: {"schema": TEXT}}}


# --- parameters ---------------------------------------------------------------------------


def query(name: str, schema: Spec, description: str) -> Spec:
    return {"name": name, "in": "query", "schema": schema, "description": description}


def header(name: str, description: str, schema: Spec = TEXT) -> Spec:
    return {"name": name, "in": "header", "schema": schema, "description": description}


_INDEX: Spec = {"type": "integer", "minimum": 0, "maximum": 2**63 - 1}
MOMENT: Spec = {"anyOf": [_INDEX, TIME]}
READ: tuple[Spec, ...] = (
    query("at", MOMENT, "read the state at this log index or time"),
    query("index", _INDEX, "wait until the replica has reached this log index"),
    query(
        "consistency",
        one_of("local", "linearizable"),
        "linearizable: read at least the leader's current index",
    ),
    header("X-Raftmesh-Min-Index", "the same as index", _INDEX),
)
PAGES: tuple[Spec, ...] = (
    query(
        "size",
        {"type": "integer", "minimum": 1, "maximum": PAGE_SIZE_MAX, "default": PAGE_SIZE_DEFAULT},
        "items per page",
    ),
    query("offset", {"type": "integer", "minimum": 0, "maximum": 999_999_999}, "position of the first item"),
    query("after", TEXT, "from the link `next`: continue after this item, instead of at the offset"),
)
FILTERS: tuple[Spec, ...] = (
    query("name", TEXT, "a substring of the name"),
    {
        "name": "filter",
        "in": "query",
        "style": "deepObject",
        "explode": True,
        "schema": {
            "type": "object",
            "propertyNames": {"pattern": r"^labels\.[^\[\]]+$"},
            "additionalProperties": TEXT,
        },
        "description": "filter[labels.KEY]=VALUE: only resources with the label",
    },
)
PROXY_FILTERS: tuple[Spec, ...] = (
    query(
        "tag", array(TEXT), "NAME:VALUE, a tag of an inbound or of the gateway, or a label; may be repeated"
    ),
    query(
        "gateway",
        one_of("true", "false", "builtin", "delegated"),
        "only gateways (true, builtin, delegated), or only others (false)",
    ),
)
WATCH: tuple[Spec, ...] = (
    query("watch", FLAG, "respond with server-sent events: the current state, then each change"),
    query("since", MOMENT, "with watch: start after this index or time"),
)
SELECTION: tuple[Spec, ...] = (
    query("mesh", TEXT, "only this mesh"),
    query("type", TEXT, "only this kind"),
    query("name", TEXT, "only this name"),
)
IF_NONE_MATCH = header("If-None-Match", "the version that the client has cached")
SHADOW = query("shadow", FLAG, "include policies in shadow mode")
WRITE: tuple[Spec, ...] = (
    header("If-Match", "write only if the resource has this version"),
    header("If-None-Match", "*: write only if the resource does not exist"),
    header("X-Raftmesh-Reason", "the reason for the change, recorded in the history"),
    header("X-Raftmesh-Request-Id", "identifies a write; a retry with the same id is applied once"),
)
ETAG: Spec = {"ETag": {"description": "the version: the log index of the last write", "schema": TEXT}}

# --- bodies -------------------------------------------------------------------------------

_FIELD_ERROR = obj({"field": TEXT, "reason": TEXT})
COMPONENTS: dict[str, Spec] = {
    "Error": obj(
        {"type": TEXT, "status": NUMBER, "title": TEXT, "detail": TEXT},
        {
            "instance": TEXT,
            "invalid_parameters": array(_FIELD_ERROR),
            "details": TEXT,
            "causes": array(obj({"field": TEXT, "message": TEXT})),
        },
    ),
    "Written": obj(None, {"warnings": array(TEXT), "guard": ANYTHING}),
    "Meta": obj({"type": TEXT, "mesh": TEXT, "name": TEXT, "labels": LABELS}, {"kri": TEXT}),
}
NOT_MODIFIED: Spec = {"description": "not modified since the version in If-None-Match"}
ERROR: Spec = {"$ref": "#/components/responses/Error"}
RESPONSES: Spec = {"Error": describe_json(ref("Error"), "an error; the body has the reason")}
