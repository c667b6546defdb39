"""The host conditions that runners report. It imports no resource kind, because the runner needs only the names."""

from __future__ import annotations

from enum import StrEnum


class Condition(StrEnum):
    """The types of the host conditions that a runner reports (ADR 252)."""

    STORAGE = "StorageFailing"
    REDIRECTION = "RedirectionBroken"
    UNKNOWN_NAME = "UnknownName"
    OPA = "OpaBroken"
    CRASH_LOOP = "CrashLoop"
    RESOLVER = "ResolverFailing"
    LOCAL_PORTS = "LocalPortsExhausted"
    OPEN_FILES = "OpenFilesExhausted"
    CONNTRACK = "ConntrackFull"
