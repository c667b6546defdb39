"""`raftmesh cp run`: one replica of the control plane."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import logging
import os
import re
import resource
import signal
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import click
import uvloop

from cp.pki.certificates.server_tls import server_files
from cp.process.garbage_collection import configure_worker_gc, pause_collection
from cp.process.logs import configure
from cp.process.store import unusable_store
from cp.process.supervisor import start_again, supervise
from cp.runtime.background_tasks import BackgroundTasks
from cp.runtime.settings.loader import Loaded, load
from cp.runtime.settings.member import is_managed, member_dir, member_settings_file
from cp.runtime.settings.ports import (
    DATA_DIR_REMEDY,
    StoreUnusable,
    Unusable,
    check_free,
    listeners,
    raft_listener,
)
from cp.runtime.settings.schema import Config
from mesh.formats.settings import SettingsError
from raftmesh.cli.command import group
from raftmesh.cli.parameters import PATH, exclusive, flag, pass_flags
from raftstore.errors import Corrupt, StoreError
from raftstore.log.data_directory import read_meta
from raftstore.membership.addresses import is_anywhere
from raftstore.net.certificates import CA_CERT, check_node
from raftstore.replica.offline_recovery import prepare_rebuild

log = logging.getLogger(__name__)

TOKEN_VARIABLE = "RAFTMESH_JOIN_TOKEN"
FOUNDING_POLL_S = 1.0
RENEWAL_POLL_S = 3600.0
_ADVERTISED = re.compile(r"(\[[0-9a-fA-F:.]+\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?")


@dataclass(frozen=True)
class JoinFlags:
    """The cluster to join, and the address of this replica in it."""

    token: str | None = flag(
        "--join",
        metavar="TOKEN",
        help=f"join with the output of `raftmesh cluster token`, unless already a member; also {TOKEN_VARIABLE}",
    )
    token_file: Path | None = flag(
        "--join-token-file", type=PATH, help="like --join, with the token in a file"
    )
    advertise: str = flag(
        "--advertise",
        default="",
        metavar="HOST[:PORT]",
        help="the address at which other hosts reach this one; overrides raft.advertise (default: detected)",
    )

    def read_token(self, config: Config) -> str:
        """Return the join token, or "". A member needs it no longer, so its file may be gone. Raises SettingsError."""
        try:
            if self.token_file is not None:
                token: str | None = self.token_file.read_text(errors="replace")
            else:
                token = os.environ.get(TOKEN_VARIABLE) if self.token is None else self.token
        except OSError as error:
            if is_managed(config):
                return ""
            raise SettingsError([f"--join-token-file: cannot be read: {error.strerror}"]) from None
        # After a failed command in a script, this host would otherwise start a second cluster.
        if token is not None and not token.strip() and not is_managed(config):
            raise SettingsError(["the join token is empty; create one with `raftmesh cluster token`"])
        return (token or "").strip()

    def advertised_address(self, config: Config) -> str:
        """Return --advertise as HOST:PORT, by default with the port of `raft.listen`. Raises SettingsError."""
        match = _ADVERTISED.fullmatch(self.advertise)
        if match is None or is_anywhere(f"{match[1]}:"):
            raise SettingsError(
                ["--advertise: must be this host's DNS name or IP address (IPv6 in brackets)"]
            )
        return self.advertise if match[2] else f"{self.advertise}:{raft_listener(config).port}"


@group()
def cp() -> None:
    """Run the control plane."""


@cp.command()
@click.option("-c", "--config", "--config-file", "config", type=PATH, help="settings in YAML")
@click.option(
    "--log-level", type=click.Choice(("debug", "info", "warning", "error")), help="overrides log.level"
)
@click.option(
    "--recover-from-peers",
    is_flag=True,
    help="if the data is corrupt or missing, set it aside and rebuild it from the other replicas",
)
@pass_flags(JoinFlags)
def run(flags: JoinFlags, config: Path | None, log_level: str | None, recover_from_peers: bool) -> int:
    """Run one replica of the control plane."""
    exclusive({"--join": flags.token, "--join-token-file": flags.token_file})
    environ = dict(os.environ)
    if log_level:
        environ["RAFTMESH_LOG_LEVEL"] = log_level
    reload = partial(load, config, environ)
    try:
        loaded = reload()
        configure(loaded.config.log, "cp")
        for warning in loaded.warnings:
            log.warning("%s", warning)
        _check_cluster_version(loaded.config)
        if flags.advertise:
            environ["RAFTMESH_RAFT_ADVERTISE"] = flags.advertised_address(loaded.config)
            loaded = reload()
        settings = _prepare_member(loaded.config, flags.read_token(loaded.config), reload, recover_from_peers)
        if recover_from_peers:
            _prepare_rebuild(settings)
        _run(settings, reload)
    except SettingsError as error:
        for problem in error.problems:
            print(f"Error: {problem}", file=sys.stderr)
        return os.EX_CONFIG
    except StoreUnusable as error:
        print(f"Error: {error}", file=sys.stderr)
        return os.EX_CONFIG
    except (Unusable, StoreError) as error:
        print(f"Error: {error}", file=sys.stderr)
        return 1
    except Exception:
        log.exception("the control plane stopped on an internal error")
        return os.EX_SOFTWARE
    return 0


def _check_cluster_version(config: Config) -> None:
    """Refuse a data directory of an unsupported cluster version before anything is written to it."""
    # The store reports other faults of the directory, and may be able to repair them.
    with unusable_store(), contextlib.suppress(Corrupt, OSError):
        read_meta(config.raft.data_dir)


def _prepare_member(config: Config, token: str, reload: Callable[..., Loaded], is_rebuilt: bool) -> Config:
    """Join, or complete a founding, and renew the certificate. Return the settings with which the replica runs."""
    if not token and not os.access(member_dir(config), os.F_OK):
        return config
    # Other replicas start sooner without these imports.
    from cp.membership import files
    from raftmesh.cli.processes import cp_join

    try:
        if is_managed(config):
            if token:
                cp_join.check_same_cluster(config, token)
            if not is_rebuilt:
                files.check_log_is_kept(config)
            files.keep_advertised_address(config)
        elif token:
            asyncio.run(cp_join.join(config, token, lambda member: reload(member).config))
        elif cp_join.attempt_file(config).exists():
            raise StoreUnusable(
                f"a join was interrupted; repeat it with --join, or empty {config.raft.data_dir}"
            )
        elif not config.raft.tls_dir and (member_dir(config) / CA_CERT).exists():
            # The CA is from a restore, or from a founding that was interrupted.
            files.found_cluster(config)
        config = reload().config
        files.renew_certificate(config, datetime.datetime.now(datetime.UTC))
    except PermissionError as error:
        raise Unusable(f"raft.dataDir: {error}; {DATA_DIR_REMEDY}") from error
    except OSError as error:
        raise Unusable(f"raft.dataDir: {error}") from error
    return config


def _prepare_rebuild(config: Config) -> None:
    """Set the data aside. Not done by the store, which may start several times: it must happen once."""
    raft = config.raft
    if not raft.peers or not raft.tls_dir:
        raise Unusable(
            "--recover-from-peers: requires raft.peers and raft.tlsDir, to reach the other replicas; or empty "
            "the data directory, and join again with a token"
        )
    cluster = raft.cluster_id or check_node(raft.tls_dir, raft.node_id).cluster_id
    log.warning("%s", prepare_rebuild(raft.data_dir, cluster_id=cluster, node_id=raft.node_id))


def _raise_descriptor_limit() -> None:
    """Raise the soft limit of file descriptors to the hard one, as Go's programs do: a proxy takes three, and the
    usual soft limit is 1,024. Children inherit it."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):  # macOS reports a higher hard limit than it accepts
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _run(config: Config, reload: Callable[[], Loaded]) -> None:
    _raise_descriptor_limit()
    check_free(listeners(config))
    if not config.raft.stateful_set.name:
        server_files(config)  # made once here, not by each worker at the same time
    if uvloop.run(_main(config, reload)):
        start_again()


async def _main(config: Config, reload: Callable[[], Loaded]) -> bool:
    """Run the replica until SIGTERM or SIGINT. Return True if it has instead stopped to restart as a member."""
    stop = asyncio.Event()
    is_terminated = False

    def terminate() -> None:
        nonlocal is_terminated
        is_terminated = True
        stop.set()

    # A pod has its own handlers.
    for number in () if config.raft.stateful_set.name else (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, terminate)
    upkeep = BackgroundTasks()
    if not config.raft.tls_dir:
        upkeep.start("founding of the cluster", _stop_once_founded(config, reload, stop))
    elif is_managed(config):
        upkeep.keep("certificate renewal", lambda: _keep_renewing(config))
    try:
        await _serve(config, stop)
    finally:
        await upkeep.stop()
    return stop.is_set() and not is_terminated


async def _stop_once_founded(config: Config, reload: Callable[[], Loaded], stop: asyncio.Event) -> None:
    """Wait until a worker has written the files of a first member, for `raftmesh cluster token`."""
    while not member_settings_file(config).exists():
        await asyncio.sleep(FOUNDING_POLL_S)
    try:
        # The operator may have edited the settings since the start.
        is_member = is_managed(reload().config)
    except SettingsError as error:
        log.error("cannot accept other replicas; correct the settings, and restart: %s", error)
        return
    if is_member:
        log.info("restarting to accept other replicas")
        stop.set()
    else:
        log.error("cannot accept other replicas; remove raft.tlsDir from the settings, and restart")


async def _keep_renewing(config: Config) -> None:
    from cp.membership.files import renew_certificate

    while True:
        await asyncio.sleep(RENEWAL_POLL_S)
        try:
            await asyncio.to_thread(renew_certificate, config, datetime.datetime.now(datetime.UTC))
        except (StoreError, OSError, ValueError) as error:
            log.error("cannot renew the certificate of this replica: %s", error)


async def _serve(config: Config, stop: asyncio.Event) -> None:
    shape = (
        "store and worker in one process" if config.embedded else f"a store and {config.workers} worker(s)"
    )
    log.info("replica %s, mode %s: %s", config.raft.node_id, config.mode, shape)
    if config.embedded:
        configure_worker_gc(asyncio.get_running_loop())
        with pause_collection():  # imports all of a worker; the supervisor needs none of it
            from cp.process.single_process import run_embedded

        await run_embedded(config, stop)
    elif config.raft.stateful_set.name:
        from kube.replicas.lifecycle import run_in_pod

        await run_in_pod(config)
    else:
        await supervise(config, stop)
    log.info("replica %s stopped", config.raft.node_id)
