"""`raftmesh cp run`: one replica of the control plane."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import resource
import sys
from pathlib import Path

import click
import uvloop

from cp.pki.certificates.server_tls import server_files
from cp.process.garbage_collection import configure_worker_gc, pause_collection
from cp.process.logs import configure
from cp.process.store import unusable_store
from cp.process.supervisor import supervise
from cp.runtime.settings.loader import load
from cp.runtime.settings.ports import StoreUnusable, Unusable, check_free, listeners
from cp.runtime.settings.schema import Config
from mesh.formats.settings import SettingsError
from raftmesh.cli.command import group
from raftmesh.cli.parameters import PATH
from raftstore.errors import Corrupt, StoreError
from raftstore.log.data_directory import read_meta
from raftstore.net.certificates import check_node
from raftstore.replica.offline_recovery import prepare_rebuild

log = logging.getLogger(__name__)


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
def run(config: Path | None, log_level: str | None, recover_from_peers: bool) -> int:
    """Run one replica of the control plane."""
    environ = dict(os.environ)
    if log_level:
        environ["RAFTMESH_LOG_LEVEL"] = log_level
    try:
        loaded = load(config, environ)
        configure(loaded.config.log, "cp")
        for warning in loaded.warnings:
            log.warning("%s", warning)
        _check_cluster_version(loaded.config)
        if recover_from_peers:
            _prepare_rebuild(loaded.config)
        _run(loaded.config)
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


def _prepare_rebuild(config: Config) -> None:
    """Set the data aside. Not done by the store, which may start several times: it must happen once."""
    raft = config.raft
    if not raft.peers or not raft.tls_dir:
        raise Unusable(
            "--recover-from-peers: requires raft.peers and raft.tlsDir, to reach the other replicas"
        )
    cluster = check_node(raft.tls_dir, raft.node_id).cluster_id
    log.warning("%s", prepare_rebuild(raft.data_dir, cluster_id=cluster, node_id=raft.node_id))


def _raise_descriptor_limit() -> None:
    """Raise the soft limit of file descriptors to the hard one, as Go's programs do: a proxy takes three, and the
    usual soft limit is 1,024. Children inherit it."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):  # macOS reports a higher hard limit than it accepts
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _run(config: Config) -> None:
    _raise_descriptor_limit()
    check_free(listeners(config))
    if not config.raft.stateful_set.name:
        server_files(config)  # made once here, not by each worker at the same time
    uvloop.run(_main(config))


async def _main(config: Config) -> None:
    shape = (
        "store and worker in one process" if config.embedded else f"a store and {config.workers} worker(s)"
    )
    log.info("replica %s, mode %s: %s", config.raft.node_id, config.mode, shape)
    if config.embedded:
        configure_worker_gc(asyncio.get_running_loop())
        with pause_collection():  # imports all of a worker; the supervisor needs none of it
            from cp.process.single_process import run_embedded

        await run_embedded(config)
    elif config.raft.stateful_set.name:
        from kube.replicas.lifecycle import run_in_pod

        await run_in_pod(config)
    else:
        await supervise(config)
    log.info("replica %s stopped", config.raft.node_id)
