"""`…/dataplanes/{dp}/_explain`: which policies and resources determine a proxy's configuration.

    ?type=cluster&resource=NAME&path=connectTimeout

Without a resource: the proxy's Envoy resources, which policies select it, and why the others do not. With one:
the policies (and which of their rules) and other resources without which it, or the value at `path`, would
differ; who wrote them, when and why, as far as the history reaches; since which commit the value is set; and
which policies do not apply. `?at=` explains a past state.
"""

import asyncio
import contextlib
import difflib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any

from aiohttp import web

from cp.api.context import Context
from cp.api.encoding.events import event_body
from cp.api.inspection.proxy_config import find_configured
from cp.api.requests.parameters import flag
from cp.api.requests.redaction import Scrub, envoy_redaction_for
from cp.api.requests.scope import in_scope
from cp.api.routing import JsonReply, route
from cp.api.schemas import READ, SHADOW, TEXT, one_of, query
from cp.auth.rights import Right, Scope
from cp.http_errors import Problem, bad_parameter, not_allowed, not_found
from cp.runtime.settings.federation import zone_name
from cp.runtime.view.history import History
from mesh.documents.codec import rfc3339
from mesh.kinds.observability.insights import DATAPLANE_INSIGHT
from mesh.policy.matching.proxy import item_of, proxy_of
from mesh.proxies.insights import recorded_metadata
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.inspection import EXPLAIN_PROXY, Explanation
from raftmesh_base.json_types import Json
from raftstore.types import Event
from xds.config_source import NodeInfo
from xds.engine import DerivationFailed, Engine, Query
from xds.envoy.explain.causes import Probe
from xds.envoy.explain.dependencies import item_names
from xds.envoy.explain.explanation import Cause, Undone, Why, why
from xds.envoy.explain.json_paths import ABSENT, Path, parse, pointer
from xds.envoy.explain.unused_policies import PassedOver, verdicts
from xds.envoy.limits import COMMITS_TRIED_MAX
from xds.envoy.proxies.node_metadata import client_of
from xds.envoy.proxies.plan_queries import plan_of
from xds.types import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET

TYPES = {"cluster": CLUSTER, "endpoint": ENDPOINT, "listener": LISTENER, "route": ROUTE, "secret": SECRET}
# Explanations use a processor that serves proxies, too, so they run one after the other, and the queue is short.
EXPLANATIONS_AT_ONCE = 1
EXPLANATIONS_WAITING_MAX = 8


class _Commits:
    """The retained commits. Each is searched only once, although it may have written a thousand of the policies."""

    def __init__(self, history: History) -> None:
        self._by_index = {entry.commit.index: entry.commit for entry in history.newest_first()}
        self._by_key: dict[int, dict[tuple[str, str, str], Event]] = {}

    def events_at(self, index: int) -> Sequence[Event]:
        commit = self._by_index.get(index)
        return commit.events if commit else ()

    def event_of(self, resource: Resource) -> Event | None:
        """Return the event that wrote a resource, if it is retained."""
        index = resource.version
        if index not in self._by_key:
            self._by_key[index] = {event.key: event for event in reversed(self.events_at(index))}
        return self._by_key[index].get(resource.key)


@dataclass(frozen=True, slots=True)
class _ExplainRequest:
    """A parsed `_explain` request, with the view and the commits needed to answer it."""

    view: View
    plan: Query
    dataplane: Resource
    type_url: str
    name: str
    path: Path
    shadow: bool
    past: Sequence[Undone]
    commits: _Commits
    redact: Scrub | None


@route(
    EXPLAIN_PROXY,
    right=Right.VIEW_CONFIG_DUMP,
    scope=Scope.MESH,
    tag="inspection",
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
)
async def explain_proxy(
    request: web.Request, context: Context, mesh: str, name: str
) -> JsonReply[Explanation]:
    """Which policies and resources determine a proxy's configuration."""
    view, dataplane = await find_configured(request, context, mesh, name)
    question = _question(request, context, view, dataplane, await envoy_redaction_for(request, context))
    async with context.services.get_or_create(Queue).next():
        body = await asyncio.to_thread(_build_response, question)
    # A commit may span meshes, and a policy in the wrong mesh is listed as passed over.
    for parent, field in ((body, "from"), (body, "passedOver"), (body.get("since"), "events")):
        if parent is not None:
            parent[field] = [
                item
                for item in parent[field]
                if in_scope(request, (item["type"], item["mesh"], item["name"]))
            ]
    return JsonReply(body)


class Queue:
    """A bounded queue that runs `_explain` requests one at a time."""

    def __init__(self) -> None:
        self._running = asyncio.Semaphore(EXPLANATIONS_AT_ONCE)
        self._waiting = 0

    @contextlib.asynccontextmanager
    async def next(self) -> AsyncIterator[None]:
        """Wait for this request's turn. Raises Problem (503) if the queue is full."""
        if self._waiting >= EXPLANATIONS_WAITING_MAX:
            detail = f"{self._waiting} explanations are queued on this replica; retry, or use another replica"
            raise Problem(503, "Service unavailable", detail, headers={"Retry-After": "1"})
        self._waiting += 1
        try:
            async with self._running:
                yield
        finally:
            self._waiting -= 1


# --- the question -------------------------------------------------------------------------------------


def _question(
    request: web.Request, context: Context, view: View, dataplane: Resource, redact: Scrub | None
) -> _ExplainRequest:
    mesh, name = dataplane.mesh, dataplane.name
    shadow = flag(request, "shadow", otherwise=False)
    query = request.query
    if not query.get("resource"):
        for needs_resource in ("type", "path"):
            if query.get(needs_resource):
                raise bad_parameter("resource", f"must be given with {needs_resource}")
    insight = DATAPLANE_INSIGHT.get(view, mesh, name)
    node = NodeInfo(f"{mesh}.{name}", metadata=recorded_metadata(insight))
    config = context.config
    client = client_of(
        node,
        zone=zone_name(config, view),
        shadow=shadow,
        restrict_outbound=config.defaults.restrict_outbound,
        log_dirs=config.defaults.access_log_dirs,
    )
    past = _past(context.live.history, view) if query.get("resource") else []
    return _ExplainRequest(
        view,
        plan_of(node)(mesh, name, client),
        dataplane,
        _type(query.get("type", "")),
        query.get("resource", ""),
        _path(query.get("path", "")),
        shadow,
        past,
        _Commits(context.live.history),
        redact,
    )


def _type(text: str) -> str:
    if text and text not in TYPES and text not in TYPES.values():
        raise not_allowed("type", text, TYPES)
    return TYPES.get(text, text)


def _path(text: str) -> Path:
    try:
        return parse(text)
    except ValueError as error:
        raise bad_parameter("path", str(error)) from None


def _past(history: History, view: View) -> list[Undone]:
    """The newest commits up to a view that could affect a proxy, with the state before each."""
    undone: list[Undone] = []
    for entry in history.newest_first():
        index = entry.commit.index
        keys = [ResourceKey(*event.key) for event in entry.commit.events]
        if index > view.index or all(key.kind.endswith("Insight") for key in keys):
            continue
        before = history.at(index - 1)
        undone.append(Undone(index, [(key, before.get(*key)) for key in keys]))
        if len(undone) == COMMITS_TRIED_MAX:
            break
    return undone


# --- the response ---------------------------------------------------------------------------------------


def _build_response(question: _ExplainRequest) -> Json:
    """Build the `_explain` response, deriving the configuration repeatedly. Raises Problem for an unknown resource."""
    head = {"mesh": question.dataplane.mesh, "name": question.dataplane.name, "index": question.view.index}
    try:
        if not question.name:
            return head | _overview(question)
        return head | _explained(question)
    except DerivationFailed as failed:
        raise Problem(500, "Could not derive the configuration", failed.summary) from failed


def _overview(question: _ExplainRequest) -> Json:
    view, dataplane = question.view, question.dataplane
    decided = verdicts(view, proxy_of(view, item_of(dataplane)), shadow=question.shadow)
    applied = []
    for policy, verdict in reversed(decided.chosen):
        inbounds = [endpoint.section for endpoint in verdict.endpoints]
        applied.append(_resource(policy, question.commits) | {"inbounds": inbounds})
    names: dict[str, list[str]] = {}
    for type_url, name in sorted(item_names(Engine(view), question.plan)):
        names.setdefault(type_url, []).append(name)
    # A patch names the resources that it adds.
    shown = question.redact(names) if question.redact else names
    return {"resources": shown, "from": applied, "passedOver": list(map(_passed, decided.passed))}


def _explained(question: _ExplainRequest) -> Json:
    view, name = question.view, question.name
    type_url = question.type_url or _likely_type(question)
    probe = Probe(view, question.plan, type_url, name, question.path, question.redact)
    if not probe.exists:
        raise not_found(f"The proxy has no resource {name[:200]!r} of type {type_url.rpartition('.')[2]}")
    proxy = proxy_of(view, item_of(question.dataplane))
    explanation = why(view, probe, proxy, question.past, shadow=question.shadow)
    return {"type": type_url, "resource": name} | _why(explanation, question.commits)


def _likely_type(question: _ExplainRequest) -> str:
    """Infer the type URL of the requested Envoy resource from its name.

    If several types have the name, as a cluster and its endpoints do, the first in TYPES with a value at the path wins.
    """
    items = list(item_names(Engine(question.view), question.plan))
    having = {url for url, name in items if name == question.name}
    if not having:
        close = difflib.get_close_matches(question.name[:200], [name for _, name in items], n=1)
        hint = f"; did you mean {close[0]!r}?" if close else ""
        raise not_found(f"The proxy has no resource {question.name[:200]!r}{hint}")
    ordered = [url for url in TYPES.values() if url in having] or sorted(having)
    for type_url in ordered if question.path and len(ordered) > 1 else ():
        probe = Probe(question.view, question.plan, type_url, question.name, question.path, question.redact)
        if probe.value is not ABSENT:
            return type_url
    return ordered[0]


def _why(found: Why, commits: _Commits) -> Json:
    return {
        "path": pointer(found.path),
        "present": found.value is not ABSENT,
        "value": _value(found.value),
        "since": {
            "index": found.since.index,
            "exact": found.since.exact,
            "events": list(map(_event, commits.events_at(found.since.index))) if found.since.exact else [],
        },
        "from": [_cause(cause, commits, whole=not found.path) for cause in found.causes],
        "complete": found.complete,
        "passedOver": list(map(_passed, found.not_selected)),
        "derivations": list(found.derivations),
    }


def _cause(cause: Cause, commits: _Commits, *, whole: bool) -> Json:
    body = _resource(cause.resource, commits) | {"rules": list(cause.rules)}
    if whole:
        return body | {"changes": list(cause.paths), "needed": cause.without is ABSENT}
    return body | {"without": _value(cause.without)}


def _value(value: Any) -> Any:
    return None if value is ABSENT else value


def _resource(resource: Resource, commits: _Commits) -> Json:
    """A resource, the index that wrote it, and the event if it is retained."""
    event = commits.event_of(resource)
    return {
        "type": resource.kind,
        "mesh": resource.mesh,
        "name": resource.name,
        "index": resource.version,
        "modificationTime": rfc3339(resource.modified_ms),
        "event": _event(event) if event else None,
    }


def _event(event: Event) -> Json:
    return event_body(event, with_resource=False)


def _passed(passed: PassedOver) -> Json:
    policy = passed.policy
    body = {"type": policy.kind, "mesh": policy.mesh, "name": policy.name, "reason": passed.reason}
    return body | ({"rule": passed.rule} if passed.rule else {})
