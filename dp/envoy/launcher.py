"""Starts Envoy with its bootstrap, or takes over the one that a former runner left."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Protocol

from dp.control_plane import Bootstrap, bootstrap_request, fetch_bootstrap, fetch_or_cached, redirection_of
from dp.envoy import log_file
from dp.envoy.adoption import Adopted, left_running, record, request_id
from dp.envoy.process import STANDARD_INPUT, Envoy, command_line, envoy_version, find_envoy
from dp.envoy.reconnection import add_retry_policy
from dp.envoy.stats_tags import faster
from dp.envoy.token_file import can_read_token, reading_token
from dp.errors import BootstrapRefused
from dp.options import Options, check_resource
from dp.reports import with_new_run_id
from dp.workdir import write_bootstrap

log = logging.getLogger("raftmesh.dp")


# A control plane that responds later has a problem, and the Dataplane may have one, too.
PROMPT_S = 1.0

Declare = Callable[[Mapping[str, Any] | None], Options]


def _overrides(options: Options) -> object:
    """What a bootstrap request says about the ports for redirected traffic."""
    return redirection_of(options) if options.redirection and options.overrides_dataplane else None


class Process(Protocol):
    """An Envoy, started by this runner or by a former one."""

    @property
    def pid(self) -> int: ...

    async def wait(self) -> int: ...

    async def stop(self) -> None: ...


class Launcher:
    """output: descriptors for Envoy's standard output and error."""

    def __init__(self, options: Options, directory: Path, output: tuple[int, int]) -> None:
        self._options = options
        self._directory = directory
        self._output = output
        self._binary = find_envoy(options.envoy_path)
        self._version = ""
        self._request = ""
        self._adopted: Adopted | None = None
        self._bootstrap: Bootstrap | None = None
        self._loaded: Envoy | None = None

    async def __aenter__(self) -> Launcher:
        """Let Envoy load, which is half of its start, while the control plane is asked. Raises EnvoyFailed."""
        if left_running(self._directory) is None:
            self._loaded = await self._load()
        return self

    async def __aexit__(self, *error: object) -> None:
        if self._loaded is not None:
            await self._loaded.stop()

    async def bootstrap(self, declare: Declare, cached: Bootstrap | None = None) -> Bootstrap:
        """Return the bootstrap of a control plane, or that of the Envoy that goes on. Raises RunnerError.

        declare: returns the options for a Dataplane's networking. cached: for the case that no control plane answers.
        """
        self._version = envoy_version(self._binary)
        running = left_running(self._directory)
        known = running or cached
        self._use(declare(known.networking if known else None))
        if running is not None and self._options.keep_envoy and running.request == self._request:
            log.info("envoy: adopting process %d, which a previous runner started", running.pid)
            self._adopted = Adopted(running.pid)
            self._bootstrap = running.bootstrap(self._directory)
            return self._bootstrap
        fetched = await fetch_or_cached(self._options, self._version, cached) if cached else None
        fetched, asked = fetched or await self._fetched(), self._options
        self._use(declare(fetched.networking))
        if fetched is not cached and _overrides(self._options) != _overrides(asked):
            fetched = await self._fetched()  # the stored Dataplane was not known before
        self._bootstrap = fetched._replace(config=faster(fetched.config))
        if running is not None:
            await Adopted(running.pid).stop()
        write_bootstrap(self._directory, self._bootstrap.config)
        return self._bootstrap

    def _use(self, options: Options) -> None:
        self._options = options
        if options.keep_envoy:
            relayed = {"relayed": True} if options.cache_dir else {}
            self._request = request_id(bootstrap_request(options, "", self._version) | relayed)

    async def _fetched(self) -> Bootstrap:
        """The control plane's response. If there is none, the error may be in the Dataplane: BadInput names it."""
        fetching = asyncio.ensure_future(fetch_bootstrap(self._options, self._version, time.monotonic))
        try:
            await asyncio.wait({fetching}, timeout=PROMPT_S)
            is_refused = fetching.done() and isinstance(fetching.exception(), BootstrapRefused)
            if self._options.resource is not None and (is_refused or not fetching.done()):
                await asyncio.to_thread(check_resource, self._options.resource)
            return await fetching
        finally:
            fetching.cancel()

    async def start(self, config: Mapping[str, Any]) -> Process:
        """Start Envoy, except the first time if it runs. config: its bootstrap. Raises EnvoyFailed."""
        assert self._bootstrap is not None
        if self._adopted is not None:
            envoy, self._adopted = self._adopted, None
            return envoy
        prepared, self._loaded = self._loaded or await self._load(), None
        if self._options.keep_envoy:  # before it serves: without a bootstrap, it ends with this runner
            record(self._directory, prepared.pid, self._request, self._bootstrap)
        if can_read_token(self._version):
            config = reading_token(add_retry_policy(config), str(self._options.current_token_path))
        elif self._options.cache_dir is None:
            log.warning(
                "envoy: version %s keeps using the token that it started with; to use a renewed one, upgrade it or "
                "set --cache-dir",
                self._version,
            )
        prepared.configure(with_new_run_id(config, self._directory))
        return prepared

    async def _load(self) -> Envoy:
        command = command_line(self._binary, STANDARD_INPUT, self._options)
        # This also shows in `ps` which proxy it is.
        command += ["--admin-address-path", str(self._directory / "admin-address")]
        command += log_file.arguments(self._directory / log_file.NAME)
        return await Envoy.start(command, output=self._output, outlives_runner=self._options.keep_envoy)
