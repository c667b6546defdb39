"""The requests that are timed: those of all routes, of the Python client, and of the web UI's pages.

A GET route is timed without being named here. Any other route needs an entry, or `undecided` reports it.
"""

import inspect
import re
from collections.abc import Callable, Iterator, Mapping

from chaos import builders
from cp.api.routing import PARAMETER, Route, routes_in
from mesh.registry import KINDS
from raftmesh.client.client import Client
from raftmesh.client.session import Session
from raftmesh_api.transactions import Put

_NAMES = {
    "meshes": "default",
    "mesh-insights": "default",
    "dataplanes": "dp-0",
    "meshservices": "s0",
    "meshtimeouts": "timeout-0",
}
# The values in braces are filled in when the request is sent (commands.py).
_VARIABLES = {
    "mesh": "default",
    "service": "s0",
    "kind": "MeshTimeout",
    "kri": "kri_dp_default_default__dp-0_",
    "inbound": "kri_dp_default_default__dp-0_8080",
    "outbound": "kri_msvc_default_default__s1_8080",
    "id": "{guard}",
    "path": "main.js",
}
_QUERIES = {
    "/history/diff": "?from={index}",
    "/traffic/suggestions": "?type=permissions&mesh=default",
    "/history/rollback": "?to={index}&mesh=default&type=MeshTimeout&name=timeout-0",
}

# The routes that write, by the command that sends them.
THROUGH_COMMANDS = {
    "POST /transactions": "apply",
    "POST /guards": "apply",
    "POST /guards/{id}/abort": "guard abort",
    "POST /canaries": "canary",
    "DELETE /canaries/{mesh}/{service}": "canary",
    "POST /silences": "silence add",
    "DELETE /silences/{id}": "silence expire",
    "POST /tokens/dataplane": "generate dataplane-token",
    "POST /tokens/join": "generate join-token",
    "POST /tokens/user": "generate user-token",
    "POST /tokens/zone": "generate zone-token",
    "POST /tokens/revocations": "revoke user-token",
    "POST /tokens/readmissions": "readmit expired-tokens",
    "POST /meshes/{mesh}/revoked-instances": "revoke dataplane",
    "DELETE /meshes/{mesh}/revoked-instances/{name}": "readmit dataplane",
    "GET /cluster/backup": "backup",
}
_SPARE_POLICY = "/meshes/default/meshtimeouts/spare"
# For each of the other routes that write: the path and the body, in the order in which they are sent.
WRITES: Mapping[str, tuple[str, object]] = {
    "PUT /meshes/{mesh}/{plural}/{name}": (_SPARE_POLICY, builders.mesh_timeout("spare")),
    "DELETE /meshes/{mesh}/{plural}/{name}": (_SPARE_POLICY, None),
    "PUT /{plural}/{name}": ("/meshes/spare", builders.mesh("spare")),
    "DELETE /{plural}/{name}": ("/meshes/spare", None),
}
# Each reason with a pattern for the routes, or the methods of the client, to which it applies.
UNTIMED = {
    "needs a connected proxy; see `peers`": r"/(xds|stats|clusters|_diagnostics|_drain|_config|tap)$",
    "waits for connected proxies; see `certificates`": (
        r"POST .*/(rollout|mtls-steps)|/rollouts/|^Client\.(\w*rollout|skip_proxies)$"
    ),
    "needs another control plane; see `zone_load`": (
        r"^(PUT|POST|DELETE) /(global-link|zone-|tokens/\w+-join|cluster/id)"
        r"|/zone-links/|/missing-trusts|[/:]zone[\w-]*(es|views)\b|:zones\b"
    ),
    "needs Kubernetes; see `kubernetes`": r"/pods|/namespaces/",
    "needs a gateway, or a route": r"/meshgateways/|/_routes/",
    "changes the cluster's members or keys; see `cluster`": r"^(POST|DELETE) /cluster/|/cluster/members/",
    "reads no resources": r"/log(in|out)|^GET /gui$",
    "needs changes that a restore or a zone has held": r"^POST /confirmations|^Client\.confirm$",
    "waits for the end of a guard": r"^Client\.follow_guard$",
}

_SPARE = builders.mesh_timeout("spare")
CLIENT: Mapping[str, Callable[[Client, Mapping[str, str]], object]] = {
    "get": lambda client, _: client.get("Dataplane", "dp-0"),
    "list": lambda client, _: client.list("Dataplane", mesh=None),
    "index": lambda client, _: client.index(),
    "problems": lambda client, _: client.problems(advice=True),
    "traffic": lambda client, _: client.traffic(),
    "held_changes": lambda client, _: client.held_changes(),
    "rollouts": lambda client, _: client.rollouts(),
    "history": lambda client, _: list(client.history()),
    "history_beginning": lambda client, _: client.history_beginning(),
    "watch": lambda client, _: next(client.watch("Dataplane")),
    "plan": lambda client, _: client.plan([Put(_SPARE)]),
    "transact": lambda client, _: client.transact([Put(_SPARE)]),
    "apply": lambda client, _: client.apply(_SPARE),
    "guards": lambda client, _: client.guards(),
    "canary": lambda client, _: client.canary("s0", "version=v2"),
    "abort_guard": lambda client, ids: client.abort_guard(ids["guard"]),
    "reset_canary": lambda client, _: client.reset_canary("s0"),
    "delete": lambda client, _: client.delete("MeshTimeout", "spare"),
    "silence": lambda client, ids: client.silence(ids["problem"], duration_s=60, comment="test"),
    "silences": lambda client, _: client.silences(),
    "expire_silence": lambda client, ids: client.expire_silence(ids["silence"]),
}

_PROXY = "/meshes/default/dataplanes/dp-0"
# The requests with which each page of cp/ui loads. `gui` measures the browser.
PAGES: Mapping[str, tuple[str, ...]] = {
    "every page": ("/_rights", "/_resources", "/cluster", "/topology", "/problems", "/history/summary"),
    "overview": (
        "/traffic?include=graph&mesh=default",
        "/cluster/checks",
        "/history/commits?size=5",
        "/guards?mesh=default",
    ),
    "resources": ("/_inventory?mesh=default", "/statuses?mesh=default"),
    "policy": (
        "/meshes/default/meshtimeouts/timeout-0",
        "/statuses?mesh=default&type=MeshTimeout&name=timeout-0",
        "/history/commits?mesh=default&type=MeshTimeout&name=timeout-0&size=5",
    ),
    "service": (
        "/_inventory?mesh=default",
        "/problems?mesh=default&service=s0",
        "/traffic/calls?mesh=default&service=s0",
    ),
    "proxy": tuple(f"{_PROXY}/{part}" for part in ("_overview", "_loading", "_values", "_explain")),
    "timeline": ("/history/commits?mesh=default&automatic=false", "/history/diff?mesh=default&from={index}"),
}


def _routes() -> tuple[Route, ...]:
    return routes_in(("cp.api", "observe.api"))


def _methods() -> list[str]:
    functions = inspect.getmembers(Client, inspect.isfunction)
    return [name for name, _ in functions if not name.startswith("_") and not hasattr(Session, name)]


def reason_for(name: str) -> str:
    """Return why a route or a method of the client is not timed; "" if there is no reason."""
    return next((reason for reason, pattern in UNTIMED.items() if re.search(pattern, name)), "")


def declared() -> list[str]:
    """Return the names of all routes, and of all methods of the client."""
    return [
        *(f"{route.method} {route.path}" for route in _routes()),
        *(f"Client.{name}" for name in _methods()),
    ]


def undecided() -> list[str]:
    """Return the routes and the methods of the client that are neither timed nor have a reason."""
    timed = {*THROUGH_COMMANDS, *WRITES, *(f"Client.{name}" for name in CLIENT)}
    timed |= {f"GET {route.path}" for route in _routes() if any(_paths_of(route))}
    return [name for name in declared() if name not in timed and not reason_for(name)]


def reads() -> Iterator[str]:
    """Yield the paths, with their queries, of all GET routes that are timed."""
    for route in _routes():
        name = f"{route.method} {route.path}"
        if route.method == "GET" and name not in THROUGH_COMMANDS and not reason_for(name):
            yield from _paths_of(route)


def _paths_of(route: Route) -> Iterator[str]:
    """Yield a route's path for each kind of the benchmark that it serves; none if a variable has no value."""
    patterns = dict(PARAMETER.findall(route.path))
    for plural in _plurals_of(route, patterns):
        values = _VARIABLES | {"plural": plural, "name": _NAMES.get(plural, "")}
        if all(values.get(variable) for variable in patterns):
            yield route.template.format_map(values) + _QUERIES.get(route.path, "")


def _plurals_of(route: Route, patterns: Mapping[str, str]) -> list[str]:
    if "plural" not in patterns:
        return [next((plural for plural in _NAMES if f"/{plural}/{{name}}" in route.path), "")]
    if patterns["plural"]:
        return [plural for plural in _NAMES if re.fullmatch(patterns["plural"], plural)]
    scope = "mesh" if "mesh" in patterns else "global"
    kinds = [kind for kind in KINDS.values() if kind.path in _NAMES and kind.scope == scope]
    return [kind.path for kind in kinds if route.for_kind is None or route.for_kind(kind)]
