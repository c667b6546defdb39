"""The versions of installed packages, without `importlib.metadata`, which takes long to import."""

from __future__ import annotations

import os
import sys


def installed(package: str) -> str:
    """The version of a package, as its name in the import system is written, e.g. "0.1.0"; "" if it is not known."""
    for directory in filter(None, sys.path):
        for name in os.listdir(directory) if os.access(f"{directory}/", os.R_OK) else ():
            if name.startswith(f"{package}-") and name.endswith(".dist-info"):
                return name.removeprefix(f"{package}-").removesuffix(".dist-info")
    return ""
