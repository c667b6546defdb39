"""Enforces the cluster version (raftstore/state/cluster_version.py) on one replica."""

import logging

from raftstore import build
from raftstore.log.data_directory import DataDir
from raftstore.net.transport import Transport
from raftstore.state.cluster_version import version_of
from raftstore.state.records import State

log = logging.getLogger(__name__)


class Versions:
    """Propagates the cluster version to the data directory and the transport, so that both reject older builds."""

    def __init__(self, directory: DataDir, transport: Transport | None) -> None:
        self._directory = directory
        self._transport = transport
        self._version = directory.meta.format
        if transport is not None:
            transport.require(self._version)

    def follow(self, state: State) -> None:
        """Enforce the cluster version that a new state records, before any reader sees that state. Raises TooOld.

        Blocks for one sync, once per upgrade. If the directory cannot be written, the next call tries again.
        """
        version = version_of(state)
        if version <= self._directory.meta.format:
            return
        build.check_supported(version, "the log")
        is_new, self._version = version > self._version, version
        if is_new:
            log.info("the cluster version is %d; builds that do not support it are refused", version)
            if self._transport is not None:
                self._transport.require(version)
        try:
            self._directory.require(version)
        except OSError as error:
            if is_new:
                log.warning("cannot record the cluster version in %s yet: %s", self._directory.path, error)
