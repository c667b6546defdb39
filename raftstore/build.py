"""This build's release number, and the cluster versions that it supports (raftstore/state/cluster_version.py)."""

from __future__ import annotations

from raftstore.errors import WrongDataDir

# The same as `version` in pyproject.toml.
RELEASE = "0.6.0"
# The newest and the oldest cluster version that this build supports (ADR 272).
VERSION = 7
OLDEST_VERSION = 5
# How an older cluster gets to that version.
UPGRADE_PATH = (
    "run that cluster with raftmesh 0.5.0, run `raftmesh cluster finish-upgrade`, "
    "and then upgrade to this release"
)


class TooOld(WrongDataDir):
    """The cluster, a data directory or a backup has a newer cluster version than this build supports."""


def check_supported(version: int, what: str) -> None:
    """Raise TooOld if a cluster version is newer than this build supports.

    Args:
        what: Names the cluster, directory or backup in the error message.
    """
    if version > VERSION:
        raise TooOld(
            f"{what} is at cluster version {version}, and raftmesh {RELEASE} supports versions up to {VERSION}: "
            "run a newer release; to go back, restore a backup from before `raftmesh cluster finish-upgrade`"
        )


def check_not_obsolete(version: int, what: str) -> None:
    """Raise WrongDataDir if a cluster version is older than this build supports.

    Args:
        what: Names the cluster, directory or backup in the error message.
    """
    if version < OLDEST_VERSION:
        raise WrongDataDir(
            f"{what} is at cluster version {version}, and this build needs at least version "
            f"{OLDEST_VERSION}: {UPGRADE_PATH}"
        )
