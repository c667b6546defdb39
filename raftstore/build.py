"""What this build calls itself, and which cluster versions it supports (raftstore/state/cluster_version.py)."""

from __future__ import annotations

from raftstore.errors import WrongDataDir

# The same as `version` in pyproject.toml.
RELEASE = "0.2.0"
# The newest cluster version that this build supports. It supports all older ones.
VERSION = 2
# The release that states neither its name nor its version, and the version that it supports.
FIRST_RELEASE, FIRST_VERSION = "0.1.0", 1


class TooOld(WrongDataDir):
    """The cluster, a data directory or a backup has a newer cluster version than this build supports."""


def check_supported(version: int, what: str) -> None:
    """Raise TooOld if `what` has a cluster version that this build does not support."""
    if version > VERSION:
        raise TooOld(
            f"{what} is at cluster version {version}, and raftmesh {RELEASE} supports versions up to {VERSION}: "
            "run a newer release; to go back, restore a backup from before `raftmesh cluster finish-upgrade`"
        )
