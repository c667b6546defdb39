"""From the results of health checks to the stored states of inbounds; pure: time is an argument.

    checking(key, checks, now)     Envoy was told to run these checks
    report(key, statuses, now)     Envoy has reported their results
    ended(key)                     the stream has ended: the states stay as they are

A state is written when it changes, by the worker that got the newest report. Nothing is concluded from silence: a
proxy that cannot reach a control plane keeps its place, and one that has ended is removed like all others
(cp/proxies/lifecycle/departures.py).

Envoy reports an endpoint as unhealthy while its first check is still running. Each time that a proxy connected to
another replica, or started, its services would lose their traffic for some seconds. So a bad result counts only after
a good one on the same stream, or once the first check must have ended.

kuma-dp does not deregister, but makes Envoy report that it drains. A check of its own finds that, and the result is
written to the insight (mesh/proxies/serving.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from msgspec.structs import replace as changed

from cp.proxies.lifecycle.presence import insight_key, newest, newest_replaced, ownership_kept
from cp.runtime.reconciliation.reconciler import Reconciler, Result, Writes
from mesh.documents.codec import encode_value
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.pods import is_pod
from mesh.proxies.service_checks import with_results
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftstore.types import Key, Put, VersionIs

CAUSE = "health of services"
# Envoy.HealthStatus: the others mean that a check failed.
_GOOD = frozenset({"HEALTHY", "UNKNOWN", "DEGRADED"})
_TIMEOUT = "TIMEOUT"
# A starting Envoy is not ready, and starts within this time. Until then its proxy keeps its place.
ENVOY_START_S = 30.0
# A result is not used after this many report intervals: another replica may have newer ones.
INTERVALS_VALID = 3


@dataclass(frozen=True, slots=True)
class Check:
    """A check that Envoy runs. identity: what it checks, and how; a changed one begins again.

    first_result_s: the time that the first result may take. is_envoy: Envoy checks itself. finds_drain: it passes
    while Envoy drains.
    """

    identity: object
    first_result_s: float
    is_envoy: bool = False
    finds_drain: bool = False


@dataclass(slots=True)
class _Proxy:
    """The results of one stream. since: when each check began. passed: checks with a good result.

    stream_id: of the proxy's newest xDS stream at the last report.
    """

    checks: dict[str, Check] = field(default_factory=dict)
    since: dict[str, float] = field(default_factory=dict)
    passed: set[str] = field(default_factory=set)
    services: dict[str, bool] = field(default_factory=dict)
    envoy: bool | None = None
    is_draining: bool | None = None
    stream_id: str = ""
    reported_at: float = float("-inf")


class InboundHealth:
    """The health of the inbounds of one worker's proxies. report_interval_s: how often Envoy reports."""

    def __init__(self, report_interval_s: float) -> None:
        self.reconciler = Reconciler("inbound-health", self.reconcile)
        self._valid_s = INTERVALS_VALID * report_interval_s
        self._proxies: dict[ResourceKey, _Proxy] = {}

    def checking(self, key: ResourceKey, checks: Mapping[str, Check], now: float) -> None:
        """Record which checks a proxy runs from now on."""
        proxy = self._proxies.setdefault(key, _Proxy())
        for name in [name for name, check in proxy.checks.items() if checks.get(name) != check]:
            del proxy.since[name]
            proxy.passed.discard(name)
            proxy.services.pop(name, None)
        proxy.checks = dict(checks)
        for name in checks:
            proxy.since.setdefault(name, now)

    def report(self, key: ResourceKey, statuses: Mapping[str, str], now: float, stream_id: str = "") -> None:
        """Record the reported results of a proxy; those of unknown checks are ignored. stream_id: of its newest xDS
        stream in the log."""
        proxy = self._proxies.get(key)
        if proxy is None:
            return
        for name, status in statuses.items():
            check = proxy.checks.get(name)
            if check is not None:
                self._record(proxy, name, check, status, now)
        proxy.reported_at, proxy.stream_id = now, stream_id
        self.reconciler.enqueue(key)

    @staticmethod
    def _record(proxy: _Proxy, name: str, check: Check, status: str, now: float) -> None:
        is_good = status == "HEALTHY" if check.finds_drain else status in _GOOD
        if is_good:
            proxy.passed.add(name)
        elif name not in proxy.passed and now < proxy.since[name] + check.first_result_s:
            return
        if check.finds_drain:
            proxy.is_draining = None if status == _TIMEOUT else is_good
        elif not check.is_envoy:
            proxy.services[name] = is_good
        elif status != _TIMEOUT:  # a draining Envoy says so; one that does not answer is only busy
            proxy.envoy = is_good

    def ended(self, key: ResourceKey) -> None:
        """Forget a proxy whose stream has ended."""
        self._proxies.pop(key, None)

    def reconcile(self, key: ResourceKey, view: View, now: float) -> Result:
        """Return what the log lacks for one proxy."""
        proxy, dataplane = self._proxies.get(key), view.get(*key)
        if proxy is None or dataplane is None or now > proxy.reported_at + self._valid_s:
            return None
        drain = _drain_change(proxy, view.get(*insight_key(key)))
        if drain is not None or key.kind != "Dataplane":
            return drain
        if is_pod(dataplane):
            return None  # Kubernetes decides whether a pod is ready, however healthy its Envoy is
        networking = with_results(dataplane.spec.networking, proxy.services, proxy.envoy)
        if networking is dataplane.spec.networking:
            return None
        return _state_change(dataplane, networking, view.get(*insight_key(key)))


def _drain_change(proxy: _Proxy, insight: Resource | None) -> Writes | None:
    """The write of an insight whose Envoy has begun or ceased to drain. A report says nothing about a later stream,
    which may be that of the next Envoy."""
    last = newest(insight)
    if insight is None or last is None or last.id != proxy.stream_id or last.run_id:
        return None
    if proxy.is_draining is None or proxy.is_draining == (last.state == "draining"):
        return None
    write, precondition = newest_replaced(
        insight, changed(last, state="draining" if proxy.is_draining else None)
    )
    return Writes((write,), (precondition,), "proxies drain")


def _state_change(dataplane: Resource[Dataplane], networking: object, insight: Resource | None) -> Writes:
    """The write of a Dataplane with other states. A Dataplane that belongs to its proxy still does so afterwards."""
    updated = replace(dataplane, spec=changed(dataplane.spec, networking=networking))
    write, precondition = (
        Put(Key(*dataplane.key), encode_value(updated)),
        VersionIs(Key(*dataplane.key), dataplane.version),
    )
    more, unchanged = ownership_kept(dataplane, insight)
    return Writes((write, *more), (precondition, *unchanged), CAUSE)
