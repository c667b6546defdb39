"""The OpenAPI operations of this folder, and of rollbacks."""

from __future__ import annotations

from cp.api.schemas import (
    ANYTHING,
    FLAG,
    MOMENT,
    NUMBER,
    PAGES,
    READ,
    TEXT,
    TIME,
    Spec,
    array,
    json,
    obj,
    one_of,
    query,
)
from mesh.health.troubles import CODES
from mesh.hostnames import SELECTORS


def _get(summary: str, response: Spec, *parameters: Spec) -> Spec:
    responses = {"200": json(response)}
    return {"tags": ["summaries"], "summary": summary, "parameters": list(parameters), "responses": responses}


_NAMED = {"type": TEXT, "mesh": TEXT, "name": TEXT}
_INDEX_OR_NULL: Spec = {"type": ["integer", "null"]}
_TROUBLE = obj(
    {"severity": one_of("error", "warning"), "code": one_of(*CODES), **_NAMED}
    | {"zone": TEXT, "message": TEXT, "detail": TEXT, "remedy": TEXT}
)
_TROUBLES = obj({"total": NUMBER, "items": array(_TROUBLE)})
_EXPIRATION = obj(
    {"credential": one_of("certificate", "ca", "token"), **_NAMED, "source": TEXT, "expires": TIME}
    | {"renews": FLAG, "announced": FLAG, "message": TEXT}
)
_ROWS = array(obj({**_NAMED, "zone": TEXT, "role": TEXT, "status": TEXT}))
_RESULTS = {"results": array(obj({**_NAMED, "outcome": TEXT, "changes": array(ANYTHING)})), "total": NUMBER}
_COMMIT = obj(
    {"index": NUMBER, "time": TIME, "actor": TEXT, "reason": TEXT, "via": TEXT, "undoable": FLAG, **_RESULTS}
)
_VALUE = obj({"path": TEXT, "from": array(ANYTHING), "overruled": array(ANYTHING)})
_MESH = query("mesh", TEXT, "only this mesh")
_SELECTION = (_MESH, query("type", TEXT, "only this kind"), query("name", TEXT, "only this name"))
_EVENTS = (
    *_SELECTION,
    query("actor", TEXT, "only changes by this user"),
    query("search", TEXT, "a part of the kind, name, actor or reason"),
)

SUMMARIES: dict[str, Spec] = {
    "GET /expirations": _get(
        "The certificates, CAs and tokens that expire; first those that need an operator",
        obj({"total": NUMBER, "items": array(_EXPIRATION)}),
        *_SELECTION,
        *READ,
    ),
    "GET /troubles": _get("What is broken, the most urgent first", _TROUBLES, _MESH, *READ),
    "GET /troubles/handshakes": _get(
        "The proxies of a sample that keep turning away clients without a certificate",
        obj({"total": NUMBER, "items": array(_TROUBLE), "read": NUMBER, "proxies": NUMBER}),
        _MESH,
    ),
    "GET /topology": _get(
        "All meshes, services and proxies with their state",
        obj(
            {"index": NUMBER, "time": TIME, "zone": TEXT, "since": _INDEX_OR_NULL, "troubles": _TROUBLES}
            | {"meshes": array(ANYTHING), "links": array(ANYTHING), "services": _ROWS, "proxies": _ROWS}
            | {"removed": array(array(TEXT))}
        ),
        query("since", NUMBER, "only the proxies that changed after this index"),
        *READ,
    ),
    "GET /history/commits": _get(
        "The newest commits with their changed fields, without insights",
        obj({"items": array(_COMMIT), "older": _INDEX_OR_NULL}),
        query("automatic", FLAG, "false: without what the control plane and proxies wrote"),
        *(each for each in PAGES if each["name"] == "size"),
        *_EVENTS,
        *READ,
    ),
    "GET /history/summary": _get(
        "The retained range of the history, and where in it users made changes",
        obj({"firstIndex": NUMBER, "lastIndex": NUMBER, "events": NUMBER, "changes": array(NUMBER)}),
        *READ,
    ),
    "GET /history/diff": _get(
        "The differences between two moments",
        obj(_RESULTS),
        query("from", MOMENT, "the moment to compare `at` with") | {"required": True},
        *_EVENTS,
        *READ,
    ),
    "GET /history/rollback": _get(
        "The transaction that would restore an earlier state",
        obj({"operations": array(ANYTHING), "warnings": array(TEXT)}),
        query("to", MOMENT, "the moment to restore"),
        query("labels", TEXT, "only resources with these labels: a=1,b=2"),
        *_SELECTION,
        query("undo", NUMBER, "instead of the above: the index of one commit to undo"),
        *READ[1:],
    ),
    "GET /_inventory": _get(
        "The resources of a mesh and those of global scope, except proxies",
        obj({"total": NUMBER, "items": array(obj(_NAMED))}),
        query("mesh", TEXT, "the mesh; without it: default"),
        *READ,
    ),
    "GET /_schemas/{kind}": _get("The JSON Schema of a kind", ANYTHING),
    "GET /cluster/progress": _get("The index of the view of each replica", obj({"indexes": ANYTHING})),
    "GET /_rights": _get("The rights of the request's user", obj({"user": TEXT, "rights": array(TEXT)})),
    "GET /config/defaults": _get("The default settings", ANYTHING),
    "GET /meshes/{mesh}/dataplanes/{name}/_values": _get(
        "The policy values in force, each with its origin and what it overrules",
        obj(
            {
                "sections": array(
                    obj({"kind": TEXT, "direction": TEXT, "scope": TEXT, "values": array(_VALUE)})
                )
            }
        ),
        query("to", TEXT, "only for calls of this service"),
        query("toType", one_of(*SELECTORS), "the kind of `to`, unless it is a tag"),
        query("port", NUMBER, "with toType: the port that is called"),
        *READ,
    ),
}
