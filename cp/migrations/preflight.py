"""Checks a data directory before a start writes to it, so that the release that wrote it can still run with it."""

import asyncio
import contextlib
from pathlib import Path

from cp.runtime.settings.schema import Config
from raftstore.build import OLDEST_VERSION
from raftstore.errors import Corrupt, WrongDataDir
from raftstore.log.data_directory import Meta, check_owner, read_meta
from raftstore.net.certificates import check_node
from raftstore.replica.offline_recovery import read_state


def check_data_directory(config: Config, *, may_rebuild: bool) -> None:
    """Raise StoreError if the directory is of a newer release, or has a former format and would not open. Blocks.

    Args:
        may_rebuild: Whether damaged data is to be set aside, and fetched from the other replicas.
    """
    path, meta = Path(config.raft.data_dir), None
    # The store reports these faults itself, before it writes.
    with contextlib.suppress(Corrupt, OSError):
        meta = read_meta(path)
    if meta is None or meta.format >= OLDEST_VERSION or meta.recovering or may_rebuild:
        return
    # A directory without a log has the first format until it gets one.
    if any(path.glob("wal/*")):
        _check_former_format(config, path, meta)


def _check_former_format(config: Config, path: Path, meta: Meta) -> None:
    # These import an HTTP client, which every other start of a supervisor does without.
    from cp.pki.encryption.envelope import KeyProblem
    from cp.pki.encryption.keyring import KEYRING, DataKeys, read_keyring

    raft = config.raft
    certified = check_node(raft.tls_dir, raft.node_id).cluster_id if raft.tls_dir else raft.node_id
    check_owner(path, meta, raft.cluster_id or certified, raft.node_id)
    keyring = read_state(path).get(KEYRING)
    if keyring is not None:
        try:
            asyncio.run(DataKeys(config.encryption).unlock(read_keyring(keyring.value)))
        except KeyProblem as error:
            raise WrongDataDir(f"{path} is encrypted: {error}") from None
