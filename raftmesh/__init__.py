"""raftmesh: a service-mesh control plane for Envoy that needs no database.

This package exports the Python client of its API (docs/interfaces/client.md):

    import raftmesh

    client = raftmesh.connect()
    print(client.get("Mesh", "default").document)

The client is imported when one of its names is first used, because every command and the runner import this package.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftmesh.api.confirmations import HeldChange
    from raftmesh.api.endpoint import Document
    from raftmesh.api.guards import Guard
    from raftmesh.api.history import Commit, Event, Snapshot
    from raftmesh.api.problems import Diagnosis, Diagnostic
    from raftmesh.api.rollouts import NewCA, RolloutStatus, StartRollout
    from raftmesh.api.traffic import Traffic
    from raftmesh.api.transactions import Delete, Plan, Put, Result, Written
    from raftmesh.client.client import Client, Stored, connect
    from raftmesh.client.contexts import ControlPlane
    from raftmesh.client.errors import (
        ApiError,
        Compacted,
        Conflict,
        Error,
        NotFound,
        UnknownOutcome,
        Unreachable,
    )
else:
    _MODULES = (
        "client.errors",
        "api.transactions",
        "api.history",
        "api.rollouts",
        "api.problems",
        "api.traffic",
        "client.contexts",
        "client.client",
    )

    def __getattr__(name):
        for module in _MODULES if name in __all__ else ():
            if value := getattr(import_module(f"raftmesh.{module}"), name, None):
                return value
        raise AttributeError(f"module 'raftmesh' has no attribute {name!r}")

    def __dir__():
        return __all__


__all__ = [
    "ApiError",
    "Client",
    "Commit",
    "Compacted",
    "Conflict",
    "ControlPlane",
    "Delete",
    "Diagnosis",
    "Diagnostic",
    "Document",
    "Error",
    "Event",
    "Guard",
    "HeldChange",
    "NewCA",
    "NotFound",
    "Plan",
    "Put",
    "Result",
    "RolloutStatus",
    "Snapshot",
    "StartRollout",
    "Stored",
    "Traffic",
    "UnknownOutcome",
    "Unreachable",
    "Written",
    "connect",
]
