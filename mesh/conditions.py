"""The faults of hosts. It imports no kind, because the data-plane runner needs only their names."""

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
