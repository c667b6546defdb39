"""The versions of installed packages."""

from __future__ import annotations

from functools import cache


@cache
def installed_version(package: str) -> str:
    """Return the version of a distribution, e.g. "0.1.0"; "" if it is not installed."""
    from importlib import metadata  # most commands do not need it

    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return ""
