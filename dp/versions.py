"""The versions of installed packages."""

from __future__ import annotations

import re
from functools import cache


@cache
def installed_version(package: str) -> str:
    """Return the version of a distribution, e.g. "0.1.0"; "" if it is not installed."""
    from importlib import metadata  # most commands do not need it

    try:
        return metadata.version(package)
    except metadata.PackageNotFoundError:
        return ""


def release_of(version: str) -> tuple[int, int]:
    """Return (1, 40) for "1.40.2", and (0, 0) for a text that is no version."""
    match = re.match(r"(\d{1,4})\.(\d{1,4})", version)
    return (int(match[1]), int(match[2])) if match else (0, 0)
