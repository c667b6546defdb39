"""Descriptions of the API's operations other than those on resources: one entry per method and path.

A test checks that every route has an entry.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cp.api.schemas import (
    ANYTHING,
    FLAG,
    LABELS,
    MOMENT,
    NUMBER,
    PAGES,
    READ,
    SHADOW,
    TEXT,
    TIME,
    WATCH,
    WRITE,
    Spec,
    array,
    header,
    json,
    obj,
    one_of,
    other,
    page,
    query,
    ref,
)
from cp.api.summaries.descriptions import SUMMARIES
from mesh.proxies.types import KIND_OF_TYPE, ZONE_PROXY_TYPES

DATAPLANE = "/meshes/{mesh}/dataplanes/{name}"
OUTBOUND = DATAPLANE + "/_outbounds/{outbound}"


def _op(
    tag: str,
    summary: str,
    answers: Mapping[str, Spec] | Spec,
    *,
    parameters: Sequence[Spec] = (),
    body: Spec | None = None,
) -> Spec:
    """answers: responses by status, or only the one for 200."""
    responses = {"200": answers} if "description" in answers else dict(answers)
    found: Spec = {"tags": [tag], "summary": summary, "parameters": list(parameters), "responses": responses}
    if body is not None:
        found["requestBody"] = {"required": True, "content": {"application/json": {"schema": body}}}
    return found


def _policies(items: Spec | None = None) -> Spec:
    return json(obj({"policies": array(items or obj({"kind": TEXT}))}))


_RULES = json(
    obj({"resource": ref("Meta"), "httpMatches": array(ANYTHING), "rules": array(obj({"type": TEXT}))})
)
_TOKEN = other("text/plain", "the signed token")
_DURATION: Spec = {"type": "string", "pattern": r"^([0-9]{1,5}(\.[0-9]{1,3})?(ms|s|m|h)){1,3}$"}
_STATS = obj({"total": NUMBER})
_CHANGED = {
    "200": json(ref("Cluster")),
    "202": json(ref("Cluster"), "accepted; `pending` describes what is not complete"),
}
_OPERATION = obj(
    {"op": one_of("put", "delete")},
    {
        "resource": ANYTHING,
        "type": TEXT,
        "mesh": TEXT,
        "name": TEXT,
        "ifVersion": {"type": "integer", "minimum": 0},
        "initialPolicies": {"type": "boolean"},
        "addLabels": {"type": "boolean"},
    },
)
_RESULT = obj({"type": TEXT, "mesh": TEXT, "name": TEXT, "outcome": TEXT}, {"warnings": array(TEXT)})
_SERVICE = obj(
    {"type": TEXT, "mesh": TEXT, "name": TEXT}, {"status": TEXT, "serviceType": TEXT, "addressPort": TEXT}
)
_SERVICES = (
    *READ,
    *PAGES,
    query("name", TEXT, "a part of the name"),
    query("type", TEXT, "internal, external, gateway_delegated, gateway_builtin; several with commas"),
)
_EDGE = obj({"mesh": TEXT, "source": ANYTHING, "destination": ANYTHING, "protocol": TEXT, "lastSeen": TIME})
_COVERAGE = obj({"requestedSeconds": NUMBER, "observedSeconds": NUMBER})
_WARNED = {"warnings": array(TEXT)}
_OF_SERVICE = (query("mesh", TEXT, "only this mesh"), query("service", TEXT, "only calls from and to it"))
_SINCE = query("since", TEXT, "how far to look back, at most 31d (default: 7d)")
_INCLUDE_CHANGES = query("include", one_of("changes"), "list the changed fields")

OPERATIONS: dict[str, Spec] = {
    # --- the control plane ------------------------------------------------------------
    "GET /": _op(
        "control plane",
        "Product, version and replica",
        json(
            obj(
                {
                    "hostname": TEXT,
                    "product": TEXT,
                    "version": TEXT,
                    "instanceId": TEXT,
                    "clusterId": TEXT,
                    "gui": TEXT,
                }
            )
        ),
    ),
    "GET /config": _op("control plane", "The settings in effect, without secrets", json(ANYTHING)),
    "GET /healthy": _op("control plane", "Liveness", json(obj({"status": TEXT}))),
    "GET /ready": _op(
        "control plane",
        "Readiness: whether this replica has a quorum, and should get clients and proxies",
        {
            str(status): json(obj({"status": TEXT, "index": NUMBER, "writable": FLAG}))
            for status in (200, 503)
        },
    ),
    "GET /consistent": _op(
        "control plane",
        "Compare the worker's view with the store, and repair differences",
        json(obj({"status": TEXT, "index": NUMBER, "differences": NUMBER, "differencesSinceStart": NUMBER})),
    ),
    "GET /metrics": _op(
        "control plane", "Metrics for Prometheus", other("text/plain", "the exposition format")
    ),
    "GET /policies": _op(
        "control plane",
        "The kinds of policies",
        json(obj({"policies": array(obj({"name": TEXT, "path": TEXT}))})),
    ),
    "GET /_resources": _op(
        "control plane",
        "The kinds of resources",
        json(
            obj(
                {
                    "resources": array(
                        obj({"name": TEXT, "path": TEXT, "scope": one_of("Global", "Mesh"), "readOnly": FLAG})
                    )
                }
            )
        ),
    ),
    "GET /who-am-i": _op(
        "control plane", "The user of the request", json(obj({"name": TEXT, "groups": array(TEXT)}))
    ),
    "GET /openapi.json": _op(
        "control plane", "This description", json(obj({"openapi": TEXT, "paths": ANYTHING}))
    ),
    "GET /docs": _op("control plane", "A page to browse it", other("text/html", "the page")),
    "GET /gui": _op("control plane", "The GUI", other("text/html", "the page")),
    "GET /gui/{path}": _op("control plane", "The GUI, at any of its paths", other("text/html", "the page")),
    "GET /global-insight": _op(
        "control plane",
        "Counts of resources, proxies and services",
        json(
            obj(
                {
                    "createdAt": TIME,
                    "meshes": _STATS,
                    "zones": ANYTHING,
                    "dataplanes": ANYTHING,
                    "services": ANYTHING,
                    "policies": _STATS,
                    "resources": ANYTHING,
                }
            )
        ),
        parameters=READ,
    ),
    "GET /global-insights": _op(
        "control plane",
        "Counts of resources by kind",
        json(
            obj(
                {
                    "type": TEXT,
                    "creationTime": TIME,
                    "resources": {"type": "object", "additionalProperties": _STATS},
                }
            )
        ),
        parameters=READ,
    ),
    # --- tokens -----------------------------------------------------------------------
    "POST /tokens/dataplane": _op(
        "tokens",
        "A token for proxies",
        _TOKEN,
        body=obj(
            {},
            {
                "dataplane": {"type": "object", "description": "Binds the token to this Dataplane."},
                "anyName": FLAG,
                "unbound": FLAG,
                "mesh": TEXT,
                "name": TEXT,
                "tags": {"type": "object", "additionalProperties": array(TEXT)},
                "type": one_of(*KIND_OF_TYPE, "gateway"),
                "workload": TEXT,
                "zone": TEXT,
                "validFor": _DURATION,
            },
        ),
    ),
    "POST /tokens/join": _op(
        "tokens",
        "A join token, with which machines of a service obtain dataplane tokens of their own",
        _TOKEN,
        body=obj(
            {},
            {
                "dataplane": {"type": "object", "description": "Binds the tokens to it, except its name."},
                "mesh": TEXT,
                "tags": {"type": "object", "additionalProperties": array(TEXT)},
                "workload": TEXT,
                "uses": {
                    "type": "integer",
                    "minimum": 1,
                    "description": "The number of machines; 1 by default.",
                },
                "namePrefix": TEXT,
                "validFor": _DURATION,
                "tokenValidFor": _DURATION,
            },
        ),
    ),
    "POST /tokens/zone": _op(
        "tokens",
        "A token for zone proxies, or for a zone's control plane",
        _TOKEN,
        body=obj({}, {"scope": array(one_of(*ZONE_PROXY_TYPES, "cp")), "zone": TEXT, "validFor": _DURATION}),
    ),
    "POST /tokens/user": _op(
        "tokens",
        "A token for a user of this API",
        _TOKEN,
        body=obj({"name": TEXT, "validFor": _DURATION}, {"groups": array(TEXT)}),
    ),
    "POST /tokens/revocations": _op(
        "tokens",
        "Revoke the token with an id, or all that were issued for a name so far",
        json(obj({"warnings": array(TEXT)})),
        body=obj({"type": one_of("user", "dataplane", "zone")}, {"mesh": TEXT, "id": TEXT, "name": TEXT}),
    ),
    "POST /login/device": _op(
        "tokens",
        "Begin a login at the OpenID Connect provider",
        json(
            obj(
                {"deviceCode": TEXT, "userCode": TEXT, "verificationUri": TEXT}
                | {"expiresInSeconds": NUMBER, "intervalSeconds": NUMBER}
            )
        ),
    ),
    "POST /login/token": _op(
        "tokens",
        "A short-lived token for the person who has confirmed a login",
        {
            "200": json(
                obj({"token": TEXT, "name": TEXT, "groups": array(TEXT), "expiresInSeconds": NUMBER})
            ),
            "202": json(obj({"slowDown": FLAG}), "not confirmed yet; ask again after the interval"),
        },
        body=obj({"deviceCode": TEXT}),
    ),
    "GET /login/local": _op(
        "tokens",
        "The path of the local token, for clients on the replica's machine, and proof that the server knows it",
        json(obj({"path": TEXT, "proof": TEXT})),
        parameters=[query("nonce", TEXT, "32 random hexadecimal digits")],
    ),
    "POST /login/links": _op(
        "tokens",
        "A link that signs a browser in as this request's user",
        json(obj({"path": TEXT, "expiresInSeconds": NUMBER})),
        parameters=[
            query("reusable", FLAG, "valid repeatedly for 12 hours, instead of once within 2 minutes")
        ],
    ),
    "POST /login/session": _op(
        "tokens",
        "The token for the code of a sign-in link",
        json(obj({"token": TEXT})),
        body=obj({"code": TEXT}),
    ),
    "POST /logout": _op(
        "tokens", "Revoke this request's token of a login", json(obj({"warnings": array(TEXT)}))
    ),
    **SUMMARIES,
    # --- history and transactions -----------------------------------------------------
    "GET /history": _op(
        "history",
        "Who changed what, when and why; newest first, or as a stream or JSON lines",
        {
            "200": json(
                page(ref("Event"))
                | {"description": "with `oldestIndex`, before which changes were compacted"}
            )
            | {
                "content": {
                    "application/json": {"schema": page(ref("Event"))},
                    "application/x-ndjson": {"schema": TEXT},
                    "text/event-stream": {"schema": TEXT},
                }
            }
        },
        parameters=(
            query("type", TEXT, "only resources of this kind"),
            query("mesh", TEXT, "only resources of this mesh"),
            query("name", TEXT, "only resources with this name"),
            query("actor", TEXT, "only changes by this user"),
            query("until", MOMENT, "only changes up to this index or time"),
            query("format", one_of("json", "jsonl"), "jsonl: one event per line, oldest first"),
            _INCLUDE_CHANGES,
            *WATCH,
            *PAGES,
            *READ[1:],
        ),
    ),
    "POST /transactions": _op(
        "history",
        "Many writes, all or none",
        json(obj({"index": NUMBER, "results": array(_RESULT)})),
        parameters=(
            query("dryRun", FLAG, "return what would change, without writing"),
            query("ifUnchangedSince", MOMENT, "fail with 412 if one of the resources has changed since"),
            query("proxies", FLAG, "with dryRun: include the proxies whose configuration would change"),
            *WRITE[2:],
        ),
        body={"anyOf": [obj({"operations": array(_OPERATION)}), array(ANYTHING)]},
    ),
    # --- the cluster ------------------------------------------------------------------
    "GET /cluster": _op(
        "cluster", "The members of the cluster, as this replica sees them", json(ref("Cluster"))
    ),
    "GET /cluster/checks": _op(
        "cluster",
        "The state of this replica: settings, certificates, disk, open access, connections",
        json(
            obj(
                {
                    "version": TEXT,
                    "settings": ANYTHING,
                    "id": TEXT,
                    "time": TEXT,
                    "checks": array(
                        obj({"name": TEXT, "status": one_of("ok", "warning", "error"), "message": TEXT})
                    ),
                }
            )
        ),
    ),
    "POST /cluster/transfer-leader": _op(
        "cluster", "Make another replica the leader", json(ref("Cluster")), body=obj({"to": TEXT})
    ),
    "POST /cluster/members": _op(
        "cluster",
        "Add a replica",
        _CHANGED,
        body=obj({"id": TEXT, "address": TEXT}, {"role": one_of("voter", "observer"), "replaces": TEXT}),
    ),
    "POST /cluster/members/{id}/promote": _op("cluster", "Make an observer a voter", _CHANGED),
    "DELETE /cluster/members/{id}": _op("cluster", "Remove a replica", _CHANGED),
    "POST /cluster/tokens": _op(
        "cluster",
        "Create a join token",
        json(obj({"token": TEXT})),
        body=obj(
            None, {"role": one_of("voter", "observer"), "node": TEXT, "replaces": TEXT, "validFor": _DURATION}
        ),
    ),
    "POST /cluster/join": _op(
        "cluster", "Get the certificates of a new replica, with a join token", json(ANYTHING), body=ANYTHING
    ),
    "POST /cluster/snapshot": _op("cluster", "Take a snapshot of the log now", json(obj({"index": NUMBER}))),
    "POST /cluster/finish-upgrade": _op(
        "cluster",
        "Raise the cluster version, once all replicas support it; older releases are refused afterwards",
        json(obj({"previousVersion": NUMBER, "version": NUMBER})),
    ),
    "POST /cluster/discard-unreadable": _op(
        "cluster",
        "Delete the records that no replica can read",
        json(obj({"deleted": array(TEXT), "remaining": NUMBER})),
    ),
    "GET /cluster/held": _op(
        "cluster", "Show the changes that proxies are not sent after a restore", json(ANYTHING)
    ),
    "POST /cluster/held/confirm": _op(
        "cluster", "Send held changes, by their tokens", json(ANYTHING), body=ANYTHING
    ),
    "GET /cluster/mtls-steps/{mesh}": _op(
        "cluster", "Show the proxies that a switch of mTLS waits for", json(ANYTHING)
    ),
    "POST /cluster/mtls-steps/{mesh}/skip": _op(
        "cluster", "Switch mTLS without some proxies", json(ANYTHING), body=ANYTHING
    ),
    "GET /cluster/encryption": _op("cluster", "Show the state of the encryption at rest", json(ANYTHING)),
    "POST /cluster/encryption/rotate": _op("cluster", "Rotate its keys", json(ANYTHING), body=ANYTHING),
    "GET /cluster/backup": _op(
        "cluster",
        "Download a backup of the whole state, secrets included",
        other("application/octet-stream", "the backup"),
    ),
    # --- zones ------------------------------------------------------------------------
    "GET /zone-links": _op(
        "zones",
        "The links between zones and Global: state, positions, and what is not copied",
        json(page(ref("ZoneLink"))),
        parameters=READ,
    ),
    "GET /zone-links/{zone}": _op("zones", "The link of one zone", json(ref("ZoneLink")), parameters=READ),
    **{
        f"PUT /zone-links/{{zone}}/{last}": _op(
            "zones", text, json(ANYTHING), body=obj(None, {"plan": TEXT, "kinds": array(TEXT)})
        )
        for last, text in (
            ("confirmation", "Confirm the differences that are held; without `kinds`, all of them"),
            ("allowed-deletions", "The former name of `confirmation`"),
        )
    },
    "PUT /zone-links/{zone}/permissions": _op(
        "zones",
        "Change what a zone may do; fields that are left out stay as they are",
        json(ref("ZonePermissions")),
        body=ref("ZonePermissions"),
    ),
    "PUT /zone-links/{zone}/takeover": _op(
        "zones", "Let Global serve a zone that waits, or give its name to another cluster", json(ANYTHING)
    ),
    "GET /global-link": _op("zones", "The link of this zone to Global", json(ref("GlobalLink"))),
    "POST /global-link/check": _op(
        "zones",
        "Check whether this zone could join Global",
        json(ANYTHING),
        body=ref("GlobalLinkRequest"),
    ),
    "PUT /global-link": _op(
        "zones", "Join Global, without a restart", json(ANYTHING), body=ref("GlobalLinkRequest")
    ),
    "DELETE /global-link": _op("zones", "Leave Global, and keep all resources", json(ANYTHING)),
    "PUT /zone-links/{zone}/copies": _op(
        "zones",
        "Store what a previous Global has of a zone that is not connected here yet",
        json(obj({"changed": NUMBER, "refused": array(ANYTHING)})),
        body=obj({"kind": TEXT}, {"resources": array(ANYTHING), "removed": array(ANYTHING)}),
    ),
    "PUT /cluster/id": _op(
        "zones",
        "Set the id that Global shares with its zones, as `GET /` returns it",
        json(obj({"id": TEXT})),
        body=obj({"id": TEXT}),
    ),
    # --- proxies ----------------------------------------------------------------------
    "GET /traffic": _op(
        "inspection",
        "Requests, errors and connections per second between services, from all replicas",
        json(
            obj(
                {"time": TIME, "proxies": NUMBER, "edges": array(_EDGE), "inbounds": array(ANYTHING)}
                | _WARNED
            )
        ),
        parameters=(
            *_OF_SERVICE,
            query(
                "window", _DURATION, "of the means, at most 1h (default: 1m); below 1m: the newest reports"
            ),
            query("at", TIME, "the end of the window, within the last hour"),
            query("series", FLAG, "add the rates of each minute of the last hour"),
            query("live", FLAG, "make proxies report more often for a minute"),
        ),
    ),
    "GET /traffic/calls": _op(
        "inspection",
        "Which services called which in the last days",
        json(obj({"calls": array(_EDGE), "coverage": _COVERAGE} | _WARNED)),
        parameters=(*_OF_SERVICE, _SINCE),
    ),
    "GET /traffic/suggestions": _op(
        "inspection",
        "Documents that allow the calls of the last days, and no others",
        json(obj({"items": array(ANYTHING), "notes": array(TEXT), "coverage": _COVERAGE} | _WARNED)),
        parameters=(
            query("type", one_of("reachable-backends", "permissions"), "what to suggest")
            | {"required": True},
            query("mesh", TEXT, "the mesh (default: default)"),
            _SINCE,
        ),
    ),
    "GET /xds/streams": _op(
        "inspection",
        "The proxies connected to this worker",
        json(array(obj({"proxy": TEXT, "rejections": array(ANYTHING)}))),
    ),
    f"GET {DATAPLANE}/_rules": _op(
        "inspection", "The rules that apply to a proxy", _RULES, parameters=(*READ, SHADOW)
    ),
    f"GET {DATAPLANE}/_layout": _op(
        "inspection",
        "The inbounds and outbounds of a proxy",
        json(obj({"kri": TEXT, "labels": LABELS, "inbounds": array(ANYTHING), "outbounds": array(ANYTHING)})),
        parameters=READ,
    ),
    f"GET {DATAPLANE}/_policies": _op(
        "inspection", "Policies of the whole proxy", _policies(), parameters=READ
    ),
    f"GET {DATAPLANE}/_inbounds/{{inbound}}/_policies": _op(
        "inspection", "Policies of an inbound", _policies(), parameters=READ
    ),
    f"GET {OUTBOUND}/_policies": _op("inspection", "Policies of an outbound", _policies(), parameters=READ),
    f"GET {OUTBOUND}/_routes": _op(
        "inspection",
        "Routes of an outbound",
        json(obj({"routes": array(obj({"kind": TEXT}))})),
        parameters=READ,
    ),
    f"GET {OUTBOUND}/_routes/{{route}}/_policies": _op(
        "inspection", "Policies of a route", _policies(), parameters=READ
    ),
    f"GET {DATAPLANE}/_config": _op(
        "inspection",
        "The Envoy configuration of a proxy",
        json(obj({"xds": ANYTHING}, {"diff": array(obj({"op": TEXT, "path": TEXT}))})),
        parameters=(
            *READ,
            SHADOW,
            query("include", one_of("diff"), "what policies in shadow mode would change"),
        ),
    ),
    f"GET {DATAPLANE}/_explain": _op(
        "inspection",
        "Which policies and resources determine a proxy's configuration",
        json(obj({"mesh": TEXT, "name": TEXT, "index": NUMBER})),
        parameters=(
            *READ,
            SHADOW,
            query(
                "type",
                one_of("cluster", "endpoint", "listener", "route", "secret"),
                "the type of the Envoy resource",
            ),
            query("resource", TEXT, "the name of the Envoy resource"),
            query("path", TEXT, "a field of the resource, as a JSON pointer"),
        ),
    ),
    **{
        f"GET {path}/{aspect}": _op(
            "inspection",
            f"From the proxy's Envoy: {subject}",
            {"200": {"description": "Envoy's response, unchanged"}},
            parameters=(*READ, *parameters),
        )
        for path in (DATAPLANE, "/zoneingresses/{name}", "/zoneegresses/{name}")
        for aspect, subject, parameters in (
            ("xds", "its configuration", (query("include_eds", FLAG, "include endpoints"),)),
            (
                "stats",
                "its statistics",
                (
                    query("format", one_of("text", "json", "prometheus"), "(default: text)"),
                    query("usedonly", FLAG, "only statistics that were ever updated (default: true)"),
                ),
            ),
            ("clusters", "its clusters", (query("format", one_of("text", "json"), "(default: text)"),)),
        )
    },
    "GET /meshes/{mesh}/meshgateways/{name}/_rules": _op(
        "inspection", "The rules that apply to a gateway", _RULES, parameters=(*READ, SHADOW)
    ),
    "GET /meshes/{mesh}/meshgateways/{name}/dataplanes": _op(
        "inspection",
        "The proxies that serve a gateway (older format)",
        json(obj({"total": NUMBER, "items": array(obj({"dataplane": ANYTHING}))})),
        parameters=READ,
    ),
    f"GET {DATAPLANE}/policies": _op(
        "inspection",
        "The policies of a proxy by where they attach (older format)",
        json(obj({"kind": TEXT, "total": NUMBER, "items": array(obj({"type": TEXT}))})),
        parameters=READ,
    ),
    f"GET {DATAPLANE}/rules": _op(
        "inspection",
        "The merged rules of a proxy in one list (older format)",
        json(obj({"total": NUMBER, "items": array(obj({"type": TEXT, "policyType": TEXT}))})),
        parameters=READ,
    ),
    "GET /meshes/{mesh}/meshservices/{name}/_dataplanes": _op(
        "inspection",
        "The proxies behind a MeshService",
        json(page(ref("Meta"), next_always=False)),
        parameters=(*READ, *PAGES),
    ),
    "GET /service-insights": _op(
        "inspection", "The services of all meshes", json(page(_SERVICE)), parameters=_SERVICES
    ),
    "GET /meshes/{mesh}/service-insights": _op(
        "inspection", "The services of a mesh", json(page(_SERVICE)), parameters=_SERVICES
    ),
    "GET /meshes/{mesh}/service-insights/{service}": _op(
        "inspection", "One service", json(_SERVICE), parameters=READ
    ),
    "GET /_kri/{kri}": _op(
        "inspection",
        "A resource by its identifier",
        {
            "200": json(obj({"type": TEXT, "name": TEXT})),
            "304": {"description": "not modified since the version in If-None-Match"},
        },
        parameters=(*READ, header("If-None-Match", "the version that the client has cached")),
    ),
}
