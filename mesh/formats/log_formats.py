"""The files to which a proxy may write logs (ADR 61)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

STREAMS = ("/dev/stdout", "/dev/stderr", "/dev/null")
# The key in the metadata of a node for the directory that its runner names.
LOG_DIR = "accessLogDir"


def log_dirs_of(metadata: Mapping[str, Any], default_dirs: Iterable[str]) -> tuple[str, ...]:
    """Return the directories in which a node may write logs: that of its runner, or else those of the settings."""
    named = metadata.get(LOG_DIR)
    return (named,) if named and isinstance(named, str) else tuple(default_dirs)


def may_write_log(path: str, directories: Iterable[str]) -> bool:
    """Whether a proxy may write a log to this file: a standard stream, or a file beneath one of the directories."""
    if path in STREAMS:
        return True
    roots = [each.rstrip("/") + "/" for each in directories if each]
    return "/" in roots or (".." not in path.split("/") and path.startswith(tuple(roots)))
