"""Endpoints that describe the control plane: `/`, `/config`, health, metrics, kinds."""

from __future__ import annotations

import time
from typing import Any

from aiohttp import web

from cp.api.administration.zone_links import known_links
from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.requests.consistency import view_for
from cp.net.answers import json_answer
from cp.runtime.metrics import CONTENT_TYPE
from cp.runtime.settings.loader import redacted
from cp.version import BASED_ON_KUMA, PRODUCT, version
from kds.rules.outgoing import CLUSTER_ID
from mesh.documents.codec import rfc3339
from mesh.features import cluster_version
from mesh.kinds.base import Kind
from mesh.registry import KINDS
from raftstore.errors import StoreError
from raftstore.port import Member, Status


def routes(context: Context) -> list[web.RouteDef]:
    """The routes of this module."""
    meta = _Meta(context)
    return [
        web.get("/", meta.index),
        web.get("/config", meta.config),
        *health_routes(context),
        web.get("/policies", meta.policies),
        web.get("/_resources", meta.resources),
        web.get("/global-insights", meta.global_insights),
    ]


def health_routes(context: Context) -> list[web.RouteDef]:
    """The routes that the diagnostics port serves, too."""
    meta = _Meta(context)
    return [
        web.get("/healthy", meta.healthy),
        web.get("/ready", meta.ready),
        web.get("/consistent", meta.consistent),
        web.get("/metrics", meta.metrics),
    ]


async def current_metrics(context: Context) -> bytes:
    """The metrics of one worker, in the text format of Prometheus."""
    context.metrics.observe_replica(await _status(context), context.live.index)
    view = context.live.view
    context.metrics.observe_links(known_links(context.config, view))
    for kind in KINDS.values():
        context.metrics.resources_count.labels(kind.name).set(view.count(kind.name))
    context.metrics.cluster_version.set(cluster_version(view))
    context.metrics.unreadable_records.set(len(context.live.unreadable))
    context.metrics.dataplanes.clear()
    for mesh in view.list("Mesh"):
        context.metrics.dataplanes.labels(mesh.name).set(view.count("Dataplane", mesh.name))
    return context.metrics.expose()


class _Meta:
    def __init__(self, context: Context) -> None:
        self._context = context

    async def index(self, request: web.Request) -> web.Response:
        context = self._context
        gui = context.config.api_server.gui
        status = await _status(self._context)
        shared = context.live.view.get(
            "Config", "", CLUSTER_ID
        )  # with all zones; see GET /cluster for the replicas'
        own = status.cluster_id if status else ""
        return json_answer(
            {
                "hostname": context.hostname,
                "product": PRODUCT,
                "tagline": PRODUCT,  # what kumactl before 2.9 reads
                "version": BASED_ON_KUMA,
                "instanceId": context.instance,
                "clusterId": shared.spec.config if shared is not None else own,
                "gui": (gui.root_url or gui.base_path) if gui.enabled else "",
                "basedOnKuma": BASED_ON_KUMA,
                "raftmesh": {"version": version(), "nodeId": context.config.raft.node_id},
            }
        )

    async def config(self, request: web.Request) -> web.Response:
        self._context.access.authorize_settings(user_of(request, self._context))
        return json_answer(redacted(self._context.config))

    async def healthy(self, request: web.Request) -> web.Response:
        """Liveness: this process responds. `/ready` tells whether it can serve."""
        return json_answer({"status": "healthy"})

    async def ready(self, request: web.Request) -> web.Response:
        """Readiness: whether clients and proxies should be sent to this replica.

        Not ready are a replica that was removed, one that has had no quorum since its start, and one that is cut off
        (cp/runtime/view/catch_up.py); `reason` says which. They still answer reads from their view. During an election
        a replica stays ready, but is not `writable`.
        """
        live = self._context.live
        status = None if live.cut_off else await _status(self._context)
        reason = (
            "no quorum confirms this replica's view; see `raftmesh cluster members`" if live.cut_off else ""
        )
        if status is not None and any(member.role == "removed" for member in status.members):
            reason = "this replica was removed from the cluster"
        elif not (reason or (live.ready and live.informed and live.was_current)):
            reason = "no quorum has confirmed this replica's view yet"
        ready = not reason
        body = {
            "status": "ready" if ready else "not ready",
            "index": live.index,
            "current": not live.stale_reason,
            "writable": bool(status and status.has_quorum and status.leader and not status.read_only_reason),
        }
        return json_answer(body) if ready else json_answer(body | {"reason": reason}, 503)

    async def consistent(self, request: web.Request) -> web.Response:
        """Compare this worker's view with the store. Differences are logged, and repaired before the response."""
        view_check = self._context.view_check
        try:
            report = await view_check.check()
        except StoreError as error:
            return json_answer(
                {"status": "unknown", "detail": f"cannot compare the view with the store: {error}"}, 503
            )
        return json_answer(
            {
                "status": "consistent" if report.consistent else "repaired",
                "index": report.index,
                "differences": len(report.differences),
                "differencesSinceStart": view_check.repaired,
            }
        )

    async def metrics(self, request: web.Request) -> web.Response:
        return web.Response(body=await current_metrics(self._context), headers={"Content-Type": CONTENT_TYPE})

    async def policies(self, request: web.Request) -> web.Response:
        return json_answer({"policies": [_policy(kind) for kind in KINDS.values() if kind.is_policy]})

    async def resources(self, request: web.Request) -> web.Response:
        """The kinds of a Kuma under `resources`; those that a real kumactl does not know beside them.

        kumactl reads each kind of the first list when it exports, and fails at one that it does not know.
        """
        kinds = sorted((kind for kind in KINDS.values() if kind.path), key=lambda kind: kind.name)
        return json_answer(
            {
                "resources": [_resource(kind) for kind in kinds if kind.in_kumactl],
                "raftmesh": {"resources": [_resource(kind) for kind in kinds if not kind.in_kumactl]},
            }
        )

    async def global_insights(self, request: web.Request) -> web.Response:
        view = await view_for(request, self._context)
        totals = {kind.name: {"total": view.count(kind.name)} for kind in KINDS.values() if kind.path}
        return json_answer(
            {
                "type": "GlobalInsights",
                "creationTime": rfc3339(time.time_ns() // 1_000_000),
                "resources": totals,
            }
        )


async def _status(context: Context) -> Status | None:
    try:
        return await context.store.status()
    except StoreError:  # the store process restarts: respond without its status
        return None


def status_body(status: Status, stale_reason: str = "") -> dict[str, Any]:
    """The JSON of `/cluster`. stale_reason: why new proxies are not served yet, see cp/runtime/view/catch_up.py."""
    return {
        "id": status.id,
        "clusterId": status.cluster_id,
        "role": status.role,
        "leader": status.leader,
        "term": status.term,
        "commitIndex": status.commit_index,
        "appliedIndex": status.applied_index,
        "durableIndex": status.durable_index,
        "hasQuorum": status.has_quorum,
        "readOnlyReason": status.read_only_reason,
        "staleReason": stale_reason,
        "members": [_member(member) for member in status.members],
    }


def _member(member: Member) -> dict[str, Any]:
    return {
        "id": member.id,
        "address": member.address,
        "role": member.role,
        "connected": member.connected,
        "matchIndex": member.match_index,
        "wanted": member.wanted,
        "release": member.release or None,
        "version": member.version or None,
    }


def _policy(kind: Kind) -> dict[str, Any]:
    return {
        "name": kind.name,
        "readOnly": kind.read_only,
        "path": kind.path,
        "singularDisplayName": kind.singular,
        "pluralDisplayName": kind.plural,
        "isExperimental": False,
        "isTargetRefBased": True,
        "isInbound": kind.has_from or kind.has_rules,
        "isOutbound": kind.has_to,
    }


def _resource(kind: Kind) -> dict[str, Any]:
    body: dict[str, Any] = {
        "name": kind.name,
        "path": kind.path,
        "scope": kind.scope.capitalize(),
        "shortName": kind.short,
        "readOnly": kind.read_only,
        "includeInFederation": kind.in_federation,
        "singularDisplayName": kind.singular,
        "pluralDisplayName": kind.plural,
    }
    if kind.is_policy:
        body["policy"] = {
            "isTargetRef": True,
            "hasToTargetRef": kind.has_to,
            "hasFromTargetRef": kind.has_from,
            "hasRulesTargetRef": kind.has_rules,
            "isFromAsRules": kind.from_is_rules,
        }
    return body
