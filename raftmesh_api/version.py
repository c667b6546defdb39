"""The installed versions of raftmesh and other packages, and the Kuma version with which raftmesh is compatible."""

from __future__ import annotations

from functools import cache

# kumactl refuses a control plane whose `/` names another product, and warns if the minor versions differ. So `/`
# reports Kuma's name and version, with ours in further fields.
PRODUCT = "Kuma"
BASED_ON_KUMA = "2.14.3"


@cache
def installed_version(package: str) -> str:
    """Return the version of a distribution, e.g. "0.1.0"; "" if it is not installed."""
    from importlib import metadata  # most commands do not need it

    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return ""


@cache
def version() -> str:
    """Return the installed version; `dev` if the package is not installed."""
    return installed_version("raftmesh") or "dev"
