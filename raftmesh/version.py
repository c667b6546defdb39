"""The installed version, and the version of Kuma with which this one is compatible."""

from __future__ import annotations

from functools import cache

from dp.versions import installed_version

# kumactl refuses a control plane whose `/` names another product, and warns if the minor versions differ. So `/`
# reports Kuma's name and version, with ours in further fields.
PRODUCT = "Kuma"
BASED_ON_KUMA = "2.14.3"


@cache
def version() -> str:
    """Return the installed version; `dev` if the package is not installed."""
    return installed_version("raftmesh") or "dev"
