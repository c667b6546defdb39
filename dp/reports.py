"""The runner's reports to the control planes: deregistration, instance status and host conditions.

The response says whether the proxy gets traffic. cp/proxies/server/runner_reports.py has the protocol.
"""

import asyncio
import contextlib
import logging
import math
import re
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from typing import Any, Final

import msgspec

from dp.control_plane import post_json, tls_context
from dp.envoy import log_file
from dp.envoy.activity import XdsActivity
from dp.envoy.admin import LISTENER_ADDITIONS, REJECTED, STREAM_ENDS, Admin
from dp.envoy.run_id import SECRET_FILE, current_run_id
from dp.errors import RunnerError
from dp.http.client import Failed
from dp.instance.monitor import InstanceMonitor
from dp.options import Options
from dp.ticks import next_tick
from mesh.conditions import Condition
from mesh.proxies.reauthorization import Result
from mesh.tasks.backoff import Backoff
from mesh.tasks.concurrency import hedge, race

log = logging.getLogger("raftmesh.dp")

PATH: Final = "/runner/report"
# The next control plane is asked as well if one has not answered within this time.
HEDGE_S: Final = 0.3
RETRY_S: Final = 0.25
CHECK_S: Final = 1.0
ASK_S: Final = 3.0
ASK_PAUSE_S_MAX: Final = 10.0
PROBLEM_PAUSE_S_MAX: Final = 4.0
# After this many requests without a response, a proxy whose Envoy is live counts as ready.
FAILURES_MAX: Final = 3
# After this time without a configuration, the runner asks why.
START_S: Final = 5.0
# After this time, an Envoy that has not connected is no longer just starting slowly.
SLOW_START_S: Final = 60.0
# The number of zones for which an omitted server name is reported.
OMITTED_SNI_MAX: Final = 4
MESSAGE_CHARS_MAX: Final = 400
_NO_REPORTS: Final = "Kuma does not accept reports"
# The body of a 409 for a real conflict. Any other 409 means that Envoy's stream has not been registered.
NAME_IN_USE: Final = (
    "its name is in use by another machine; give this one its own name and token, or stop the other proxy"
)
_LISTENER_UPDATES: Final = "listener_manager.listener_modified"
# The runner asks this often whether the Dataplane has moved a stopped application to another port, or has other checks.
REFRESH_S: Final = 30.0


class Recorded(msgspec.Struct, frozen=True, rename="camel"):
    """This Envoy's serving state, as the control plane has recorded it (mesh/proxies/readiness.py).

    Attributes:
        applications: Those that the runner should watch.
        strict_services: If requested, the services that would reject calls if this host left the mesh.
        peers: If requested, the names of the workload's other instances by their addresses.
        checks: Those of the stored Dataplane.
    """

    state: str
    refused_ports: list[int]
    applications: Sequence[Mapping[str, Any]] = ()
    strict_services: Sequence[str] = ()
    peers: Mapping[str, str] = {}
    checks: Sequence[Mapping[str, Any]] = ()


class NotRecorded(Exception):
    """No control plane accepted a report.

    Attributes:
        may_succeed: Whether one responded in a way that may change soon.
        awaits_envoy: Whether a control plane works, and only lacks the stream of this Envoy, as during a start.
    """

    def __init__(self, reason: str, *, may_succeed: bool, awaits_envoy: bool = False) -> None:
        super().__init__(reason)
        self.may_succeed = may_succeed
        self.awaits_envoy = awaits_envoy


class Reports:
    """Sends one runner's reports to the control planes.

    Args:
        conditions: Returns the message of each host condition; an empty one does not hold.
        omitted_sni: Returns, by zone, a server name that a proxyless application does not send to endpoints there.
        instance: Has the status of the applications and the redirection; None if the runner does not watch these.
        activity: Tells when Envoy's counters of updates need not be read again.
    """

    def __init__(
        self,
        options: Options,
        conditions: Callable[[], Mapping[Condition, str]] = dict,
        omitted_sni: Callable[[], Mapping[str, str]] = dict,
        instance: InstanceMonitor | None = None,
        activity: XdsActivity | None = None,
    ) -> None:
        self._activity = activity or XdsActivity()
        self._instance = instance
        self._stream_ends = ""
        self._listener_updates = ""
        self._listener_additions = ""
        self._options = options
        self._conditions = conditions
        self._omitted_sni = omitted_sni
        self._last_address = ""

    async def deregister(self, timeout_s: float) -> bool:
        """Have the proxy taken out of the endpoints. Returns whether that was recorded; a failure is logged."""
        try:
            await _retry(partial(self._report, deregisters=True), timeout_s)
        except NotRecorded as error:
            log.warning("control plane: failed to deregister this proxy: %s", error)
            return False
        log.info("control plane: removed this proxy from the endpoints")
        return True

    async def plan_leaving(self, timeout_s: float) -> Recorded:
        """Send the current status, and ask what depends on this proxy. Raises NotRecorded."""
        if self._instance is not None:
            self._instance.check()
        return await _retry(partial(self._report, deregisters=False, plansToLeave=True), timeout_s)

    async def send_result(self, result: Result) -> None:
        """Report that the denied connections are closed, or which are not. The caller repeats this."""
        with contextlib.suppress(NotRecorded, TimeoutError):
            async with asyncio.timeout(ASK_S):
                await self._report(deregisters=False, reauthorized=result)

    def deferred_deregistration(self) -> dict[str, Any]:
        """Return the input of `dp.host.deregistration.deregister`, which includes the token. Raises NotRecorded."""
        options = self._options
        ca_cert = options.current_ca()
        return {
            "addresses": list(options.current_addresses()),
            "caCert": None if ca_cert is None else ca_cert.decode(),
            "token": options.current_token(),
            "report": self._body(deregisters=True),
        }

    async def change_drain(self, request: Mapping[str, Any], timeout_s: float) -> str:
        """Send a DrainRequest for this instance. Returns why it was not recorded, or ""."""
        try:
            await _retry(partial(self._report, deregisters=False, drain=request), timeout_s)
        except NotRecorded as error:
            return str(error)
        return ""

    async def watch(
        self, admin: Admin, on_problem: Callable[[str], None], *, is_adopted: bool = False
    ) -> None:
        """Report on the instance and its host, and query whether Envoy's NACKs affect its traffic, until cancelled.

        Args:
            on_problem: Called with the reason why the proxy is not ready, or with "", once that is known.
            is_adopted: Whether an earlier runner started this Envoy, and so may have reported conditions for it.
        """
        await self._explain_start(admin)
        watches = [self._watch_host(admin, on_problem, is_adopted=is_adopted)]
        if self._instance is not None:
            watches.append(self._watch_instance(self._instance))
            if self._instance.connections is not None:
                watches.append(self._instance.connections.run(admin))
        await race(*watches)

    async def _watch_host(self, admin: Admin, on_problem: Callable[[str], None], *, is_adopted: bool) -> None:
        told: object = ("", [], "")
        problem, failures, pause_s = "", 0, 0.0
        rejected: str | None = None
        read_at = -math.inf
        while True:
            await (next_tick(CHECK_S) if pause_s == CHECK_S else asyncio.sleep(pause_s))
            pause_s = max(pause_s, CHECK_S)
            # An Envoy without file descriptors does not respond, and just then its conditions matter.
            with contextlib.suppress(Failed):
                if self._activity.may_have_changed(read_at):
                    began_at = time.monotonic()
                    rejected = await self._read_rejections(admin)
                    read_at = began_at
            if rejected is None:
                continue
            try:
                conditions = self._listed_conditions()
                # The log keeps conditions for one Envoy, so its successor needs them again.
                run_id = current_run_id(self._options.work_dir) if conditions else ""
                news = (rejected.strip(), conditions, run_id)
                # A report that seemed to fail may have been recorded, so `told` is uncertain after a failure.
                if news != told or problem or failures:
                    async with asyncio.timeout(ASK_S):
                        recorded = await self._report(deregisters=False)
                    before, problem = problem, _problem(recorded) if news[0] else ""
                    if recorded.refused_ports and problem != before:
                        log.error("envoy: %s; `raftmesh doctor dataplane` shows why", problem)
                    pause_s = min(2 * pause_s, PROBLEM_PAUSE_S_MAX) if problem else CHECK_S
                    told, failures = news, 0
            except (NotRecorded, TimeoutError) as error:
                failures, pause_s = failures + 1, min(2 * pause_s, ASK_PAUSE_S_MAX)
                if failures < FAILURES_MAX and getattr(error, "may_succeed", True):
                    continue
            on_problem(problem)
            if is_adopted:
                # Only now, so that readiness does not wait for a control plane.
                told, is_adopted = None, False

    async def _read_rejections(self, admin: Admin) -> str:
        """Return Envoy's counters of rejections, and note a lost stream or an updated listener. Raises Failed."""
        counters = f"^{STREAM_ENDS}$|^{_LISTENER_UPDATES}$|^{LISTENER_ADDITIONS}$"
        _, text = await admin.request("GET", f"{REJECTED}|{counters}")
        stream_ends, text = _take_counter(text, STREAM_ENDS)
        listener_updates, text = _take_counter(text, _LISTENER_UPDATES)
        listener_additions, text = _take_counter(text, LISTENER_ADDITIONS)
        instance = self._instance
        if stream_ends != self._stream_ends and instance is not None:
            # The control plane may return with an older status, from a backup.
            instance.must_report.set()
        if listener_updates != self._listener_updates and instance and instance.connections:
            instance.connections.listeners_changed.set()
            # The response says whether a port has become strict.
            instance.must_report.set()
        if listener_additions != self._listener_additions:
            self._activity.listeners_added.set()
            if instance and instance.connections:
                instance.connections.listeners_added.set()
        self._listener_additions = listener_additions
        self._stream_ends = stream_ends
        self._listener_updates = listener_updates
        return text

    async def _watch_instance(self, instance: InstanceMonitor) -> None:
        """Report each new status of the instance, until cancelled. This does not wait for an Envoy that hangs."""
        backoff = Backoff(RETRY_S, PROBLEM_PAUSE_S_MAX)
        while True:
            await race(instance.must_report.wait(), timeout_s=REFRESH_S if instance.may_be_outdated else None)
            instance.must_report.clear()
            if instance.status.report is None and not instance.lacks_check:
                continue
            try:
                async with asyncio.timeout(ASK_S):
                    recorded = await self._report(deregisters=False)
            except (NotRecorded, TimeoutError) as error:
                if not str(error).endswith(_NO_REPORTS):
                    instance.must_report.set()
                    await asyncio.sleep(backoff.failed())
            else:
                backoff.succeeded()
                instance.watch(recorded.applications, recorded.checks)

    async def watch_proxyless(self) -> None:
        """Report storage errors and omitted server names, until cancelled. This is `watch` without an Envoy."""
        reported: object = ([], {})
        while True:
            await asyncio.sleep(CHECK_S)
            news = (self._listed_conditions(), self._omitted_sni())
            if news == reported:
                continue
            try:
                async with asyncio.timeout(ASK_S):
                    await self._report(deregisters=False)
            except NotRecorded, TimeoutError:
                await asyncio.sleep(ASK_PAUSE_S_MAX)
            else:
                reported = news

    def _listed_conditions(self) -> list[dict[str, str]]:
        return [
            {"type": condition, "message": re.sub("[^ -~]", "?", message)[:MESSAGE_CHARS_MAX]}
            for condition, message in sorted(self._conditions().items())
            if message
        ]

    async def _explain_start(self, admin: Admin) -> None:
        """Return once Envoy has a configuration. Meanwhile, warn once of each obstacle to its start."""
        clock = asyncio.get_running_loop().time
        started_at = clock()
        ask_at = started_at + START_S
        logged = ""
        while True:
            await asyncio.sleep(RETRY_S)
            with contextlib.suppress(Failed):
                if await admin.is_initialized():
                    return
            if clock() < ask_at:
                continue
            try:
                await self._report(deregisters=False)
            except NotRecorded as error:
                warning = self._start_warning(error, clock() - started_at)
                if warning and warning != logged:
                    log.warning("%s", warning)
                    logged = warning
            ask_at = clock() + ASK_PAUSE_S_MAX

    def _start_warning(self, error: NotRecorded, waited_s: float) -> str:
        """Return the warning for a report that failed during Envoy's start; "" if the start is normal."""
        if str(error).endswith(_NO_REPORTS):
            return ""
        if not error.awaits_envoy:
            return f"control plane: has not registered this proxy yet: {error}"
        if waited_s < SLOW_START_S:
            return ""
        return (
            f"envoy: has not connected to the control plane within {SLOW_START_S:g} s; "
            f"check the load of this host, and Envoy's log in {self._options.work_dir / log_file.NAME}"
        )

    def _body(self, *, deregisters: bool) -> dict[str, Any]:
        """Return a report of the current state. Raises NotRecorded."""
        options = self._options
        try:
            secret = (options.work_dir / SECRET_FILE).read_text()
        except OSError:
            raise NotRecorded("the secret of its Envoy's run cannot be read", may_succeed=False) from None
        body = {"proxyType": options.proxy_type, "mesh": options.mesh, "name": options.name, "secret": secret}
        report = {**body, "goodbye": deregisters, "conditions": self._listed_conditions()}
        omitted = list(self._omitted_sni().items())[:OMITTED_SNI_MAX]
        report["omittedSni"] = {_printable_name(zone): _printable_name(name) for zone, name in omitted}
        report["instance"] = msgspec.to_builtins(self._instance.status.report) if self._instance else None
        return report

    async def _report(self, *, deregisters: bool, **fields: Any) -> Recorded:
        """Send one report with further fields, in hedged requests to the control planes. Raises NotRecorded."""
        options = self._options
        report = self._body(deregisters=deregisters) | {"drain": None, "plansToLeave": False} | fields
        errors: list[NotRecorded] = []
        addresses = sorted(options.current_addresses(), key=lambda address: address != self._last_address)
        requests = (self._ask(address, report) for address in addresses)
        async with aclosing(hedge(requests, HEDGE_S)) as results:
            async for result in results:
                if isinstance(result, NotRecorded):
                    errors.append(result)
                else:
                    return result
        reasons = "; ".join(map(str, errors))
        raise NotRecorded(
            reasons,
            may_succeed=any(error.may_succeed for error in errors),
            # One working replica is enough for a start, but a lagging one may not know of a conflict yet.
            awaits_envoy=any(error.awaits_envoy for error in errors) and NAME_IN_USE not in reasons,
        )

    async def _ask(self, address: str, report: Mapping[str, Any]) -> Recorded | NotRecorded:
        try:
            headers = {"Authorization": self._options.current_token()}
            context = tls_context(self._options)
            response = await post_json(context, address, PATH, report, headers)
        except (Failed, RunnerError) as error:
            # Behind a Service, the next connection may reach another replica.
            return NotRecorded(f"{address}: {error}", may_succeed=self._options.in_pod)
        if response.status == 200:
            with contextlib.suppress(msgspec.DecodeError):
                recorded = msgspec.json.decode(response.body, type=Recorded)
                self._last_address = address
                return recorded
        text = " ".join(response.text.split())[:MESSAGE_CHARS_MAX]
        if response.status == 422 and report["drain"]:
            raise NotRecorded(text, may_succeed=False)  # all replicas would say the same
        if response.status in (404, 405):
            text = _NO_REPORTS
        return NotRecorded(
            f"{address}: {text}",
            may_succeed=response.status in (409, 429, 503),
            awaits_envoy=response.status == 409 and text != NAME_IN_USE,
        )


async def _retry(report: Callable[[], Awaitable[Recorded]], timeout_s: float) -> Recorded:
    """Repeat a report while it may succeed. Raises NotRecorded."""
    failure = NotRecorded(f"no response within {timeout_s:g} s", may_succeed=True)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    return await report()
                except NotRecorded as error:
                    if not error.may_succeed:
                        raise
                    failure = error
                await asyncio.sleep(RETRY_S)
    raise failure


def _take_counter(statistics: str, name: str) -> tuple[str, str]:
    """Return the rest of a counter's line in Envoy's statistics, and all other lines."""
    before, _, rest = statistics.partition(name)
    value, _, after = rest.partition("\n")
    return value, before + after


def _printable_name(name: str) -> str:
    return re.sub("[^!-~]", "?", name)[:253]


def _problem(recorded: Recorded) -> str:
    """Why a proxy whose Envoy has rejected something is not ready; "" if it is."""
    if recorded.refused_ports:
        ports = ", ".join(map(str, recorded.refused_ports))
        return f"port {ports} gets no traffic, because Envoy rejected its configuration"
    return "Envoy has not accepted its listeners yet" if recorded.state == "starting" else ""
