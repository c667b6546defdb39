"""Starts Envoy with its bootstrap, or adopts or replaces the one that a former runner left."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from dp.control_plane import bootstrap_request, fetch_bootstrap, fetch_or_cached, redirection_of
from dp.envoy import log_file, reauthorizer
from dp.envoy.activity import XdsActivity
from dp.envoy.admin import Admin, admin_address
from dp.envoy.admin_port import with_shared_admin_port
from dp.envoy.adoption import Adopted, Running, left_running, record, request_id
from dp.envoy.bootstrap import Bootstrap, with_naming_flag
from dp.envoy.crashes import CrashReporter
from dp.envoy.draining import drain
from dp.envoy.handover import POLL_S, Handovers
from dp.envoy.process import STANDARD_INPUT, Envoy, command_line, envoy_version, find_envoy, forbid_core_dump
from dp.envoy.reconnection import add_retry_policy
from dp.envoy.run_id import PREDECESSORS, current_run_id, with_metadata, with_new_run_id
from dp.envoy.runtime_flags import flags_for, with_disk_layer, with_runtime_flags
from dp.envoy.stats_tags import faster
from dp.envoy.token_file import can_poll_token, can_read_token, reading_token, token_secret
from dp.errors import BootstrapRefused, RunnerError, Unwritable
from dp.http.client import Failed
from dp.opa.left_agents import stop_agents
from dp.options import Options, check_resource
from dp.reports import Reports
from dp.versions import release_of
from dp.workdir import TOKEN_SECRET, write_bootstrap, write_private
from raftmesh_api.version import installed_version

log = logging.getLogger("raftmesh.dp")


# Without a bootstrap after this time, the runner validates the Dataplane itself, since it may be invalid.
PROMPT_S = 1.0
# How long a runner asks for a new bootstrap while an Envoy serves without its metrics and access logs.
REPLACEMENT_S = 10.0

type Declare = Callable[[Mapping[str, Any] | None], Options]
type Process = Envoy | Adopted


def _overrides(options: Options) -> object:
    """Return the redirection settings with which a bootstrap request overrides the Dataplane's, or None."""
    return redirection_of(options) if options.redirection and options.overrides_dataplane else None


class Launcher:
    """Provides the Envoy that the runner supervises.

    Args:
        output: Descriptors for Envoy's standard output and error.

    Attributes:
        failure: Why the Envoy of a former runner was not replaced although it should have been; otherwise "".
        node_metadata: Returns further metadata for an Envoy that is about to start.
        has_checks: Returns whether the runner checks the application.
        activity: The xDS messages of the serving Envoy, as far as the runner sees them.
    """

    def __init__(self, options: Options, directory: Path, output: tuple[int, int]) -> None:
        self.failure = ""
        self.activity = XdsActivity()
        self.node_metadata: Callable[[], Mapping[str, str]] = dict
        self.has_checks: Callable[[], bool] = bool
        self._crashes = CrashReporter(directory / log_file.NAME)
        self.handovers = Handovers(options, directory, self._crashes, self.activity)
        self._options = options
        self._directory = directory
        self._output = output
        self._binary = find_envoy(options.envoy_path)
        self._version = ""
        self._request = ""
        self._serving: Process | None = None
        self._serving_pid = 0
        self._to_replace: Running | None = None
        self._replaced_run_id = ""
        self._claiming: asyncio.Task[None] | None = None
        self._bootstrap: Bootstrap | None = None
        self._loaded: Envoy | None = None

    async def __aenter__(self) -> Launcher:
        """Let Envoy load, which is half of its start, while the control plane is asked. Raises EnvoyFailed."""
        await self.handovers.recover()
        if left_running(self._directory) is None:
            self._loaded = await self._load()
        return self

    async def __aexit__(self, *error: object) -> None:
        if self._loaded is not None:
            await self._loaded.stop()
        if self._claiming is not None:
            self._claiming.cancel()
        await self.handovers.close()
        self._crashes.report()
        if left_running(self._directory) is None:
            await stop_agents(self._directory)

    async def bootstrap(self, declare: Declare, cached: Bootstrap | None = None) -> Bootstrap:
        """Return a new bootstrap, or that of the adopted Envoy. Raises RunnerError.

        Args:
            declare: Returns the options for a Dataplane's `networking`.
            cached: The fallback if no control plane responds.
        """
        running = left_running(self._directory)
        known = running or cached
        options = declare(known.networking if known else None)
        is_serving = running is not None and await self._admin_of(running).is_live()
        timeout_s = options.bootstrap_timeout_s
        if is_serving:
            timeout_s = min(timeout_s, REPLACEMENT_S)
        try:
            self._version = envoy_version(self._binary)
            self._use(options)
            if running is not None and options.keep_envoy and self._can_adopt(running):
                return self._adopt(running)
            cached = cached and cached.with_readiness_port(options.readiness_port)
            self._bootstrap = await self._new_bootstrap(declare, cached, timeout_s)
        except RunnerError as error:
            if running is None or not is_serving or left_running(self._directory) is None:
                raise
            self._fail(running, error)
            self._options = declare(running.networking)
            return self._adopt(running)
        if running is not None and is_serving and self._can_run_beside(running, self._bootstrap):
            self._to_replace = running
            self._replaced_run_id = current_run_id(self._directory)
        else:
            await self.drain_left(options.drain_time_s)
            write_bootstrap(self._directory, self._bootstrap.config)
        return self._bootstrap

    @property
    def has_adopted(self) -> bool:
        """Whether the next `start` returns the Envoy of an earlier runner."""
        return isinstance(self._serving, Adopted)

    def _can_adopt(self, running: Running) -> bool:
        if running.request != self._request:
            return False
        known = running.bootstrap(self._directory)
        return not known.has_checks or known.readiness_port == self._options.readiness_port

    def _adopt(self, running: Running) -> Bootstrap:
        log.info("envoy: adopting process %d, which a previous runner started", running.pid)
        self._serving = Adopted(running.pid)
        self._request = running.request
        self._bootstrap = running.bootstrap(self._directory)
        return self._bootstrap

    async def _new_bootstrap(self, declare: Declare, cached: Bootstrap | None, timeout_s: float) -> Bootstrap:
        asked = self._options
        fetched = await fetch_or_cached(asked, self._version, cached) if cached else None
        fetched = fetched or await self._fetched(timeout_s)
        self._use(declare(fetched.networking))
        if fetched is not cached and _overrides(self._options) != _overrides(asked):
            fetched = await self._fetched(timeout_s)  # the stored Dataplane was not known before
        config = faster(fetched.config)
        if self._options.keep_envoy:
            config = with_shared_admin_port(config, self._directory)
        return fetched._replace(config=config)

    def _admin_of(self, running: Running) -> Admin:
        return Admin(admin_address(running.bootstrap(self._directory).config))

    def _can_run_beside(self, running: Running, bootstrap: Bootstrap) -> bool:
        address = admin_address(bootstrap.config)
        if address.path and address == admin_address(running.bootstrap(self._directory).config):
            return True
        log.warning(
            "envoy: two processes cannot share an admin interface on a TCP port, so the old one is drained before the "
            "new one starts; with --keep-envoy, later restarts replace it in place"
        )
        return False

    def _fail(self, running: Running, error: Exception) -> None:
        self.failure = f"Envoy was not replaced, and process {running.pid} keeps serving: {error}"
        log.error("%s", self.failure)

    async def drain_left(self, drain_time_s: float) -> None:
        """Drain and stop the Envoy that a former runner left, if there is one."""
        running = left_running(self._directory)
        if running is None:
            return
        envoy = Adopted(running.pid)
        forbid_core_dump(envoy.pid)
        exited = asyncio.ensure_future(envoy.wait())
        try:
            await drain(self._admin_of(running), exited, drain_time_s, Reports(self._options).deregister)
        finally:
            await envoy.stop()

    async def hand_over(self, config: Mapping[str, Any], stopping: asyncio.Future[float]) -> None:
        """Replace the Envoy of a former runner, if it has other settings or versions. Sets `failure` if that fails."""
        running = self._to_replace
        if running is None:
            return
        assert self._bootstrap is not None
        try:
            self.handovers.check_limit()
            envoy = await self._load()
            commit = partial(record, self._directory, envoy.pid, self._request, self._bootstrap)
            await self.handovers.replace(
                running, envoy, self._bootstrap, self._completed(config), commit, stopping
            )
            self._serving = envoy
        except (RunnerError, Failed, OSError) as error:
            # If the old Envoy has exited meanwhile, `start` makes an ordinary start.
            if left_running(self._directory) is not None:
                self._fail(running, error)
                self._serving = Adopted(running.pid)
        finally:
            self._to_replace = None

    def envoys(self) -> list[reauthorizer.Envoy]:
        """Return the Envoys that may have connections."""
        envoys = [
            reauthorizer.Envoy(old.state.pid, old.state.run_id, old.admin)
            for old in self.handovers.old_envoys()
        ]
        if self._serving_pid and self._bootstrap is not None:
            admin = Admin(admin_address(self._bootstrap.config))
            envoys.append(reauthorizer.Envoy(self._serving_pid, current_run_id(self._directory), admin))
        return envoys

    def pids(self) -> list[int]:
        """Return the processes of the Envoys that may have connections, also before a former runner's is adopted."""
        left = left_running(self._directory)
        pids = {old.state.pid for old in self.handovers.old_envoys()} | {
            self._serving_pid,
            left.pid if left else 0,
        }
        return sorted(pids - {0})

    def is_outgoing(self, run_id: str) -> bool:
        """Return whether an Envoy has been replaced, or is about to be."""
        if self._to_replace is not None and run_id == self._replaced_run_id:
            return True
        return run_id in self.handovers.draining_run_ids()

    async def is_initialized(self) -> bool:
        """Return whether the newest Envoy has got its first configuration. Raises Failed."""
        assert self._bootstrap is not None
        admin = self.handovers.successor or Admin(admin_address(self._bootstrap.config))
        return await admin.is_initialized()

    def _use(self, options: Options) -> None:
        self._options = options
        if options.keep_envoy:
            relayed = {"relayed": True} if options.cache_dir else {}
            command = {"command": command_line(self._binary, STANDARD_INPUT, options)}
            # A running Envoy cannot take other flags, so it is replaced even if the version number has stayed.
            flags = {"runtimeFlags": flags_for(release_of(self._version))}
            # A running Envoy follows a CA that the replicas have announced, so only the configured one counts.
            request = bootstrap_request(replace(options, replicas=None), "", self._version)
            if options.replicas is not None:
                # It also follows their addresses, which each new join token may list differently.
                del request["cpAddresses"]
            self._request = request_id(request | relayed | command | flags)

    async def _fetched(self, timeout_s: float) -> Bootstrap:
        """Fetch the bootstrap. If it is late or denied, validate the Dataplane locally, which may raise BadInput."""
        options = replace(self._options, bootstrap_timeout_s=timeout_s)
        fetching = asyncio.ensure_future(fetch_bootstrap(options, self._version, time.monotonic))
        try:
            await asyncio.wait({fetching}, timeout=PROMPT_S)
            is_refused = fetching.done() and isinstance(fetching.exception(), BootstrapRefused)
            if self._options.resource is not None and (is_refused or not fetching.done()):
                await asyncio.to_thread(check_resource, self._options.resource)
            return await fetching
        finally:
            fetching.cancel()

    async def start(self, config: Mapping[str, Any]) -> Process:
        """Start Envoy; the first call returns the one that already serves, if any. Raises EnvoyFailed.

        Args:
            config: Envoy's bootstrap.
        """
        assert self._bootstrap is not None
        self._crashes.report()
        if self._serving is not None:
            envoy, self._serving = self._serving, None
            self._serving_pid = envoy.pid
            return envoy
        prepared, self._loaded = self._loaded or await self._load(), None
        if self._options.keep_envoy:  # before it serves: without a bootstrap, it ends with this runner
            write_bootstrap(self._directory, self._bootstrap.config)  # a failed handover has left the old one
            record(self._directory, prepared.pid, self._request, self._bootstrap)
            self._claiming = asyncio.create_task(self._claim_when_live(prepared, self._bootstrap))
        config = self._completed(config)
        if predecessors := self.handovers.draining_run_ids():
            # Otherwise an old Envoy that reconnects would count as the serving one.
            config = with_metadata(config, {PREDECESSORS: predecessors})
        prepared.configure(with_new_run_id(config, self._directory))
        self._serving_pid = prepared.pid
        return prepared

    async def _claim_when_live(self, envoy: Envoy, bootstrap: Bootstrap) -> None:
        """Steer connections to an Envoy that has started, which may share its ports with an old one."""
        admin = Admin(admin_address(bootstrap.config))
        while not await admin.is_live():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await envoy.wait()
                return
        await self.handovers.claim_connections(envoy.pid, admin)

    def _completed(self, config: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the bootstrap with the changes that depend on the versions of the runner and Envoy."""
        # A cached bootstrap has the versions of the time before an upgrade.
        versions = dict(config.get("node", {}).get("metadata", {}).get("version", {}))
        for program, version in (("kumaDp", installed_version("raftmesh")), ("envoy", self._version)):
            versions[program] = {**versions.get(program, {}), "version": version}
        config = with_metadata(with_naming_flag(config), {"version": versions, **self.node_metadata()})
        config = with_runtime_flags(config, release_of(self._version))
        if self.has_checks():
            config = with_disk_layer(config, self._directory)
        if can_read_token(self._version):
            path = str(self._options.current_token_path)
            config = reading_token(add_retry_policy(config), path, secret_path=self._write_token_secret())
        elif self._options.cache_dir is None:
            log.warning(
                "envoy: version %s keeps using the token that it started with; to use a renewed one, upgrade it or "
                "set --cache-dir",
                self._version,
            )
        return config

    def _write_token_secret(self) -> str:
        """Return the path of the SDS file for the token; "" if Envoy cannot use one."""
        token_path = self._options.current_token_path
        if not (can_poll_token(self._version) and token_path.exists()):
            return ""
        path = self._directory / TOKEN_SECRET
        # Envoy must restart on a full disk, too. The file of an earlier start has the same content.
        with contextlib.suppress(Unwritable):
            write_private(path, token_secret(str(token_path)))
        return str(path) if path.exists() else ""

    async def _load(self) -> Envoy:
        command = command_line(self._binary, STANDARD_INPUT, self._options)
        # This also shows in `ps` which proxy it is.
        command += ["--admin-address-path", str(self._directory / "admin-address")]
        command += log_file.arguments(self._directory / log_file.NAME)
        reauthorizer.prepare_log(self._directory)
        return await Envoy.start(command, output=self._output, outlives_runner=self._options.keep_envoy)
