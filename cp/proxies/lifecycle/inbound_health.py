"""Turn the results of Envoy's health checks into the stored states of a Dataplane's inbounds. This module does no I/O.

    checking(key, checks, now)     Envoy was told to run these checks
    report(key, statuses, now)     Envoy has reported their results
    ended(key)                     the stream has ended: the states stay as they are

A state is written when it changes, by the worker that got the newest report. Missing reports change nothing: a proxy
that cannot reach a control plane remains an endpoint, and one that has stopped is removed like all others
(cp/proxies/lifecycle/departures.py).

Envoy reports an endpoint as unhealthy while its first check is still running. If that counted, a proxy's services would
lose their traffic for some seconds whenever it started or moved to another replica. So a failure counts only after a
success on the same stream, or once the first check must have ended.

kuma-dp does not deregister, but makes Envoy report that it is draining. A separate check detects that, and the result
is written to the insight (mesh/proxies/readiness.py).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from msgspec.structs import replace as changed

from cp.proxies.lifecycle.presence import newest, newest_replaced, ownership_kept
from cp.runtime.reconciliation.reconciler import Reconciler, Result, Writes
from mesh.kinds.proxies.dataplane import Dataplane
from mesh.kinds.proxies.pods import is_pod
from mesh.proxies.insights import insight_key
from mesh.proxies.service_checks import with_results
from mesh.resource import Resource, ResourceKey
from mesh.transactions import put_of
from mesh.view import View
from raftstore.types import Key, VersionIs

CAUSE = "health of services"
# The values of Envoy's HealthStatus that count as a success. All others mean that a check failed.
_GOOD = frozenset({"HEALTHY", "UNKNOWN", "DEGRADED"})
_TIMEOUT = "TIMEOUT"
# A starting Envoy reports itself as not ready. That counts as a failure only after this time.
ENVOY_START_S = 30.0
# A result is not used after this many report intervals: another replica may have newer ones.
INTERVALS_VALID = 3


@dataclass(frozen=True, slots=True)
class Check:
    """A health check that Envoy runs.

    Attributes:
        identity: A value that describes what is checked, and how. When it changes, earlier results are discarded.
        first_result_s: The seconds that the first result may take. Until then, failures count only after a success.
        is_envoy: Whether this checks Envoy's own readiness, and not an application.
        finds_drain: Whether this check detects draining. It passes while Envoy drains.
    """

    identity: object
    first_result_s: float
    is_envoy: bool = False
    finds_drain: bool = False


@dataclass(slots=True)
class _Proxy:
    """The health checks on one proxy's HDS stream, and their results. Times are monotonic seconds.

    Attributes:
        checks: The checks that Envoy runs, by name.
        since: The time at which each check began.
        passed: The names of the checks that have succeeded at least once.
        services: Whether the application is healthy, by the name of its check.
        envoy: Whether Envoy itself is ready; None if that is unknown.
        is_draining: Whether Envoy is draining; None if that is unknown.
        stream_id: The ID of the proxy's newest xDS stream at the time of the last report.
        reported_at: The time of the last report.
    """

    checks: dict[str, Check] = field(default_factory=dict)
    since: dict[str, float] = field(default_factory=dict)
    passed: set[str] = field(default_factory=set)
    services: dict[str, bool] = field(default_factory=dict)
    envoy: bool | None = None
    is_draining: bool | None = None
    stream_id: str = ""
    reported_at: float = float("-inf")

    def results(self) -> object:
        """Return a comparable copy of the results."""
        return dict(self.services), self.envoy, self.is_draining


class InboundHealth:
    """Collects the health check results of one worker's proxies, and decides which writes they require.

    Args:
        report_interval_s: The seconds between two reports of an Envoy.
    """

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

    def report(self, key: ResourceKey, statuses: Mapping[str, str], view: View, now: float) -> bool:
        """Record the results that a proxy has reported. Results of unknown checks are ignored.

        Args:
            statuses: The name of Envoy's HealthStatus for each check.

        Returns:
            Whether the reconciler has work. Nearly all reports only confirm what is stored.
        """
        proxy = self._proxies.get(key)
        if proxy is None:
            return False
        before = proxy.results()
        for name, status in statuses.items():
            check = proxy.checks.get(name)
            if check is not None:
                self._record(proxy, name, check, status, now)
        last = newest(view.get(*insight_key(key)))
        proxy.reported_at, proxy.stream_id = now, last.id if last is not None else ""
        # A changed result may have to undo a write that is not in the view yet.
        has_work = proxy.results() != before or self.reconcile(key, view, now) is not None
        if has_work:
            self.reconciler.enqueue(key)
        return has_work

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
        """Return the writes that update a proxy's inbound health or draining state; None if none are needed."""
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
    """Return the write that records in the insight that Envoy has started or stopped draining; None if it is current.

    A report says nothing about a later xDS stream, which may be that of the next Envoy. Proxies with a run ID are
    skipped, because their runners deregister them.
    """
    last = newest(insight)
    if insight is None or last is None or last.id != proxy.stream_id or last.run_id:
        return None
    if proxy.is_draining is None or proxy.is_draining == (last.state == "draining"):
        return None
    return newest_replaced(
        insight, changed(last, state="draining" if proxy.is_draining else None), "proxies drain"
    )


def _state_change(dataplane: Resource[Dataplane], networking: object, insight: Resource | None) -> Writes:
    """Return the writes that store new inbound states, without changing whether the proxy owns its Dataplane."""
    updated = replace(dataplane, spec=changed(dataplane.spec, networking=networking))
    precondition = VersionIs(Key(*dataplane.key), dataplane.version)
    more, unchanged = ownership_kept(dataplane, insight)
    return Writes((put_of(updated), *more), (precondition, *unchanged), CAUSE)
