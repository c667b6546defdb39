"""The installed version, and the version of Kuma with which this one is compatible."""

from __future__ import annotations

from raftstore import build

# kumactl refuses a control plane whose `/` names another product, and warns if the minor versions differ. So `/`
# reports Kuma's name and version, with ours in further fields.
PRODUCT = "Kuma"
BASED_ON_KUMA = "2.14.3"


def version() -> str:
    """The release of this build, such as "0.2.0"."""
    return build.RELEASE
