"""`raftmesh dp run`: requests the bootstrap, starts Envoy, supervises and drains it.

The control plane registers the Dataplane when Envoy's first xDS request arrives. The runner ensures that Envoy starts
with the right bootstrap, deregisters when it stops, and lets it finish its requests.
"""

import asyncio
import contextlib
import logging
import signal
import socket
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from dp.conditions import HostMonitor
from dp.control_plane import with_admin_port
from dp.credentials.credential import Credential
from dp.credentials.state import state_file
from dp.drain_socket import serve_drains
from dp.envoy import log_file
from dp.envoy.admin import Admin, admin_address, parse_bootstrap
from dp.envoy.adoption import left_running
from dp.envoy.bootstrap import Bootstrap
from dp.envoy.draining import DEREGISTRATION_TIMEOUT_S, Deregister, drain, drain_inbounds
from dp.envoy.process import forbid_core_dump
from dp.envoy.reauthorizer import Reauthorizer
from dp.envoy.refusal import watch_refusals
from dp.errors import AddressChanged, BootstrapRefused, Busy, EnvoyFailed
from dp.host.address import next_address
from dp.http.server import serve_http, tcp_socket
from dp.instance.monitor import InstanceMonitor
from dp.launcher import Launcher, Process
from dp.logs import files as access_log_files
from dp.logs.streams import forward_output
from dp.options import Options
from dp.pod import Departure, Hooks, TrustedCa
from dp.ports import any_address
from dp.readiness_endpoint import Readiness
from dp.redirection import Redirection
from dp.reports import Reports
from dp.services import services
from dp.workdir import work_dir
from mesh.conditions import Condition
from mesh.tasks.backoff import Backoff
from mesh.tasks.concurrency import race
from mesh.tasks.memory import share_one_arena

if TYPE_CHECKING:
    from dp.cache.store import Cache

log = logging.getLogger("raftmesh.dp")

READINESS_PORT: Final = 9902
READY_POLL_S = 0.1
RESTARTS_MAX = 5
WINDOW_S = 60.0
BACKOFF_FIRST_S = 0.2
BACKOFF_MAX_S = 5.0


class Signals:
    """The shutdown and drain signals that the runner has received.

    Attributes:
        stopping: Resolves to the drain time in seconds when the runner must stop.
        rotated: Is set by the signals with which logrotate has log files reopened.
    """

    def __init__(self, options: Options) -> None:
        loop = asyncio.get_running_loop()
        self.stopping: asyncio.Future[float] = loop.create_future()
        self.ending = asyncio.Event()
        self.draining = asyncio.Event()
        self.departure = Departure()
        at_terminal_s = options.drain_time_s if options.drain_time_set else 0.0
        loop.add_signal_handler(signal.SIGTERM, self._stop, options.drain_time_s)
        loop.add_signal_handler(signal.SIGINT, self._stop, at_terminal_s)
        loop.add_signal_handler(signal.SIGUSR2, self.draining.set)
        self.rotated = asyncio.Event()
        for number in (signal.SIGHUP, signal.SIGUSR1):
            loop.add_signal_handler(number, self._rotate, number)

    def stop_at_once(self) -> None:
        """Stop without a drain, unless it stops already."""
        if not self.stopping.done():
            self.stopping.set_result(0.0)

    def _rotate(self, number: signal.Signals) -> None:
        log.info("%s: reopening the log files", number.name)  # a line reopens the runner's own
        self.rotated.set()

    def _stop(self, drain_s: float) -> None:
        if self.stopping.done():
            self.ending.set()
        else:
            self.stopping.set_result(0.0 if self.draining.is_set() else drain_s)


async def run(options: Options) -> None:
    """Run one proxy until SIGTERM or SIGINT. Raises RunnerError if it cannot continue.

    SIGTERM, from a supervisor, drains first; SIGINT, from a user at a terminal, only if a drain time was set.
    A second signal ends a drain. SIGUSR2 drains what comes in, and the proxy goes on; a later signal ends it at once.
    SIGHUP and SIGUSR1 reopen the log files.
    """
    share_one_arena()  # before requests and gRPC start their threads
    signals = Signals(options)
    await until_address_changes(race(_serve(options, signals), signals.ending.wait()), options, signals)


async def until_address_changes(serving: Awaitable[object], options: Options, signals: Signals) -> None:
    """Await a proxy. If its host gets another address, stop it and raise AddressChanged."""
    new_address = ""

    async def watch() -> None:
        nonlocal new_address
        address = await next_address(options)
        # A proxy that is leaving must not return to the endpoints.
        if not (signals.stopping.done() or signals.draining.is_set()):
            new_address = address
            # Its connections were lost with the address, so there is nothing to drain.
            signals.stop_at_once()
        await asyncio.Event().wait()

    await race(serving, watch())
    if new_address and not signals.ending.is_set():
        raise AddressChanged(new_address)


async def _serve(options: Options, signals: Signals) -> None:
    readiness, stopping = Readiness(), signals.stopping
    async with contextlib.AsyncExitStack() as stack:
        directory = stack.enter_context(work_dir(options.work_dir))
        cache = await _open_cache(options, stack)
        probed = probed_socket(options, _former_port(directory, cache))
        port = 0 if probed is None else probed.getsockname()[1]
        options = stack.enter_context(with_admin_port(replace(options, readiness_port=port)))
        if cache is None:
            options = replace(options, cache_dir=None)
        log_path = directory / log_file.NAME
        launcher = Launcher(options, directory, stack.enter_context(forward_output(directory)))
        await stack.enter_async_context(launcher)
        stack.callback(asyncio.ensure_future(_reopen_logs_when_told(launcher, signals)).cancel)
        redirection = await stack.enter_async_context(Redirection(options, directory, readiness))
        if probed is not None:
            log.info("readiness: http://127.0.0.1:%d/ready", port)
            hooks = Hooks(readiness, signals.departure, options.drain_time_s)
            respond = hooks.respond if options.in_pod else readiness.respond
            stack.enter_context(serve_http(probed, respond, has_one_client=not options.in_pod))
        credential = Credential(options, state_file(options, cache.key if cache else None))

        async def fetch() -> Bootstrap:
            await credential.start()
            stack.callback(asyncio.ensure_future(credential.run()).cancel)
            return await launcher.bootstrap(redirection.declare, cache.bootstrap if cache else None)

        bootstrap = await race(fetch(), stopping)
        if not isinstance(bootstrap, Bootstrap):
            await launcher.drain_left(stopping.result())
            return
        await redirection.confirm()
        address, config = admin_address(bootstrap.config), parse_bootstrap(bootstrap.config)
        if cache is not None:
            from dp.cache import relay

            config = await stack.enter_async_context(relay.run_relay(cache, bootstrap, options, launcher))
        elif options.ca_file:
            trusted = TrustedCa(options)
            config = trusted.attach(config)
            stack.callback(asyncio.ensure_future(trusted.follow()).cancel)
        config = await _follow_replicas(options, credential, config, stack)
        beside = services(options, directory, bootstrap, address, redirection, readiness, launcher.activity)
        async with beside as of_services:
            readiness.envoy = address
            stopping.add_done_callback(lambda _: setattr(readiness, "is_stopping", True))
            host = HostMonitor()
            instance = await _monitor_instance(redirection, host, launcher, bootstrap, readiness, stack)
            await launcher.hand_over(config, stopping)
            readiness.finish_handover(launcher.failure)
            admin, report = Admin(address), partial(setattr, readiness, "refusal")
            refusal = watch_refusals(
                log_path, admin, credential.remedy, report, yields_name=options.yields_name
            )
            stack.callback(asyncio.ensure_future(host.run()).cancel)
            conditions = partial(_conditions, host, credential, cache, redirection, of_services)
            reports = Reports(options, conditions, instance=instance, activity=launcher.activity)
            await _serve_requests(options, reports, launcher, stack)
            on_problem = partial(setattr, readiness, "problem")
            watching = reports.watch(admin, on_problem, is_adopted=launcher.has_adopted)
            stack.callback(asyncio.ensure_future(watching).cancel)
            start = partial(launcher.start, config)
            await _run_envoy(options, start, admin, refusal, signals, reports.deregister, host)
            await launcher.handovers.wait(stopping.result())


async def _open_cache(options: Options, stack: contextlib.AsyncExitStack) -> Cache | None:
    if options.cache_dir is None:
        return None
    from dp.cache import store

    if options.has_default_cache:
        return await store.open_default_cache(options, stack)
    return await stack.enter_async_context(store.open_cache(options))


async def _serve_requests(
    options: Options, reports: Reports, launcher: Launcher, stack: contextlib.AsyncExitStack
) -> None:
    """Carry out the drains of this host's commands and the denials of the control plane, until the stack is closed."""
    await stack.enter_async_context(serve_drains(options, reports, launcher.handovers))
    additions = launcher.activity.listeners_added
    reauthorizer = Reauthorizer(options.work_dir, launcher.envoys, additions, reports.send_result)
    stack.callback(asyncio.ensure_future(reauthorizer.run()).cancel)


async def _monitor_instance(
    redirection: Redirection,
    host: HostMonitor,
    launcher: Launcher,
    bootstrap: Bootstrap,
    readiness: Readiness,
    stack: contextlib.AsyncExitStack,
) -> InstanceMonitor | None:
    """Watch the instance until the stack is closed. Returns None in a pod, whose readiness Kubernetes decides."""
    options = redirection.options
    if options.in_pod:
        return None
    is_adopted = left_running(options.work_dir) is not None
    instance = InstanceMonitor(redirection, host.has_lost_rules, is_adopted=is_adopted)
    stack.callback(instance.close)
    networking = bootstrap.networking or {}
    instance.envoy_pids = launcher.pids
    instance.address = bootstrap.address
    instance.watch(networking.get("applications", ()), networking.get("checks", ()))
    readiness.gates = instance.respond_to_envoy
    launcher.has_checks = lambda: instance.checks is not None
    if instance.checks is not None:
        await instance.checks.wait_for_results()
    instance.old_envoys = lambda: [old.description for old in launcher.handovers.old_envoys()]
    launcher.handovers.on_change = instance.check
    instance.check()
    launcher.node_metadata = instance.node_metadata
    stack.callback(asyncio.ensure_future(instance.run()).cancel)
    return instance


def _conditions(
    host: HostMonitor,
    credential: Credential,
    cache: Cache | None,
    redirection: Redirection,
    of_services: Callable[[], Mapping[Condition, str]],
) -> dict[Condition, str]:
    known = {
        Condition.STORAGE: credential.storage_problem or (cache.error if cache else ""),
        Condition.REDIRECTION: redirection.problem,
        Condition.UNKNOWN_NAME: redirection.unknown_name(),
        Condition.RESOLVER: redirection.names.resolver_error() if redirection.names else "",
        **of_services(),
    }
    return host.conditions(time.monotonic()) | {name: text for name, text in known.items() if text}


async def _follow_replicas(
    options: Options, credential: Credential, config: Mapping[str, Any], stack: contextlib.AsyncExitStack
) -> Mapping[str, Any]:
    """Return Envoy's bootstrap; with discovery, one whose replicas are kept current until the stack is closed."""
    if options.replicas is None:
        return config
    # A runner without discovery, such as that of a pod, saves the memory of these modules.
    from dp.discovery.envoy_files import EnvoyFiles
    from dp.discovery.polling import ReplicaPoller

    files = EnvoyFiles(options)
    config = await files.attach(config)
    stack.callback(
        asyncio.ensure_future(ReplicaPoller(options, credential.renew_soon).run(files.update)).cancel
    )
    return config


async def _run_envoy(
    options: Options,
    start: Callable[[], Awaitable[Process]],
    admin: Admin,
    refusal: Awaitable[str],
    signals: Signals,
    deregister: Deregister,
    host: HostMonitor,
) -> None:
    log_path, refused = options.work_dir / log_file.NAME, asyncio.ensure_future(refusal)
    refused.add_done_callback(lambda _: signals.stop_at_once())
    beside: list[asyncio.Future[Any]] = [
        refused,
        asyncio.ensure_future(log_file.bound(log_path)),
        asyncio.ensure_future(_drain_when_told(admin, signals, deregister)),
    ]
    if options.in_pod:
        beside.append(asyncio.ensure_future(log_file.show(log_file.Tail(log_path))))
    try:
        await supervise(start, admin, signals.stopping, options.access_log_bytes, deregister, host)
        if refused.done():
            raise BootstrapRefused(f"{options.proxy_type} {options.name!r}: refused: {refused.result()}")
    except EnvoyFailed:
        log.error("%s ends with:\n%s", log_path, log_file.last_lines(log_path))
        await deregister(DEREGISTRATION_TIMEOUT_S)
        raise
    finally:
        for task in beside:
            task.cancel()


async def _reopen_logs_when_told(launcher: Launcher, signals: Signals) -> None:
    while await signals.rotated.wait():
        signals.rotated.clear()
        for envoy in launcher.envoys():
            await access_log_files.reopen(envoy.admin)


async def _drain_when_told(admin: Admin, signals: Signals, deregister: Deregister) -> None:
    await signals.draining.wait()
    signals.departure.is_announced = True
    _, is_recorded = await asyncio.gather(drain_inbounds(admin), deregister(DEREGISTRATION_TIMEOUT_S))
    if is_recorded:
        signals.departure.recorded_s = time.monotonic()


def _former_port(directory: Path, cache: Cache | None) -> int:
    """Return the port at which a running Envoy, or the cached configuration, looks for the runner; 0 for none."""
    if (running := left_running(directory)) is not None:
        return running.bootstrap(directory).readiness_port
    cached = cache.bootstrap if cache else None
    return cached.readiness_port if cached is not None and cached.has_checks else 0


def probed_socket(options: Options, former_port: int = 0) -> socket.socket | None:
    """Return the listening socket for /ready; None if it is disabled.

    On a host, it prefers the former port, then the default one, and then any that is free.
    """
    wanted = options.readiness_port
    if wanted == 0:
        return None
    if options.in_pod:
        return tcp_socket(any_address(), wanted or READINESS_PORT, "--readiness-port")
    for port in () if wanted else filter(None, (former_port, READINESS_PORT)):
        with contextlib.suppress(Busy):
            return tcp_socket("127.0.0.1", port, "--readiness-port")
    return tcp_socket("127.0.0.1", wanted or 0, "--readiness-port")


async def supervise(
    start: Callable[[], Awaitable[Process]],
    admin: Admin,
    stopping: asyncio.Future[float],
    access_log_bytes: int,
    deregister: Deregister,
    host: HostMonitor,
) -> None:
    """Keep one Envoy running until `stopping` is done; its result is the drain time in seconds.

    Args:
        access_log_bytes: The size limit of each access log file; 0 for none.
        host: Is notified of Envoy's starts and exits.
    """
    policy = RestartPolicy()
    while not stopping.done():
        envoy = await start()
        log.info("envoy: running as process %d", envoy.pid)
        host.envoy_pid = envoy.pid
        exited = asyncio.ensure_future(envoy.wait())
        beside = [
            asyncio.ensure_future(announce_ready(admin)),
            asyncio.ensure_future(access_log_files.bound(envoy.pid, admin, access_log_bytes)),
        ]
        try:
            await race(exited, stopping)
            if not exited.done():
                forbid_core_dump(envoy.pid)
                await drain(admin, exited, stopping.result(), deregister)
                return
            host.note_exit(exited.result(), time.monotonic())
            pause_s = policy.exited(time.monotonic())
            if pause_s is None:
                raise EnvoyFailed(
                    f"envoy: exited {RESTARTS_MAX + 1} times within {WINDOW_S:g} s, last with status "
                    f"{exited.result()}"
                )
            log.error("envoy: exited with status %d, restarting it in %.1f s", exited.result(), pause_s)
        finally:
            for task in beside:
                task.cancel()
            await envoy.stop()
        await asyncio.wait({stopping}, timeout=pause_s)
        if stopping.done():
            await deregister(DEREGISTRATION_TIMEOUT_S)


async def announce_ready(admin: Admin) -> None:
    """Log once that Envoy serves: scripts and people wait for this line."""
    while not await admin.is_live():
        await asyncio.sleep(READY_POLL_S)
    log.info("envoy is live")


@dataclass(slots=True)
class RestartPolicy:
    """Allows RESTARTS_MAX restarts in WINDOW_S seconds. The pause doubles each time until the window is empty."""

    _exits: deque[float] = field(default_factory=deque)
    _backoff: Backoff = field(default_factory=lambda: Backoff(BACKOFF_FIRST_S, BACKOFF_MAX_S))

    def exited(self, now: float) -> float | None:
        """Record an exit. Returns the seconds to wait before the restart; None if there were too many."""
        while self._exits and now - self._exits[0] > WINDOW_S:
            self._exits.popleft()
        if not self._exits:
            self._backoff.succeeded()
        self._exits.append(now)
        if len(self._exits) > RESTARTS_MAX:
            return None
        return self._backoff.failed()
