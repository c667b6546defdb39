"""The declaration of an extension, and the list of those that a worker loads.

The core imports no extension. It loads a module by name, which declares what it adds to a worker:

    EXTENSION: Extension[Worker] = Extension(
        routes=("greetings.api",),
        components={Stage.CLUSTER_JOINED: (Component(_start_greeting),)},
    )

The types are generic in the worker's class, because worker.py imports this module.
"""

import enum
import importlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from cp.api.context import Context
from cp.runtime.queries import WorkerQueryServer
from cp.runtime.reconciliation.controller import Mode, Placement
from cp.runtime.settings.schema import Config
from cp.zones.queries.serving import ZoneQueryServer

# The settings are tested here, so that a worker does not pay for importing an extension that it does not use.
EXTENSIONS: Mapping[str, Callable[[Config], bool]] = {
    "observe.extension": lambda config: True,
    "kube.extension": lambda config: config.on_kubernetes,
    # A replica in a StatefulSet needs this part of `kube` in either environment.
    "kube.replicas.readiness_probe": lambda config: bool(config.raft.stateful_set.name),
}


class Stage(enum.Enum):
    """A point in the start of a worker at which the components of extensions start."""

    VIEW_LOADED = enum.auto()  # no port is open yet
    API_SERVED = enum.auto()  # the replica may still lack a quorum
    CLUSTER_JOINED = enum.auto()  # proxies and zones are not served yet


class Component[WorkerT](NamedTuple):
    """A part of a worker.

    Attributes:
        start: Starts it. The next component starts once this has returned, or its coroutine has.
        mode: The mode of the control planes that run it.
        runs_on: With LEADER, it starts in the first worker, and has to follow the worker's Leadership.
        enabled: Returns a true value if the worker needs it.
    """

    start: Callable[[WorkerT], Awaitable[None] | None]
    mode: Mode = "any"
    runs_on: Placement = Placement.EVERY_WORKER
    enabled: Callable[[WorkerT], object] = lambda worker: True


@dataclass(frozen=True, kw_only=True)
class Extension[WorkerT]:
    """The parts that an extension adds to each worker.

    Attributes:
        add_services: Adds to `worker.services` when the worker is created, before any component starts. A service
            is also found by its base classes, such as Reviewer.
        components: The components that start at each stage.
        controllers: The packages whose modules may declare a CONTROLLER.
        routes: The packages whose modules may declare routes of the API.
        worker_queries: Registers its handlers for queries from other workers.
        zone_queries: Registers a zone's handlers for queries from Global.
    """

    add_services: Callable[[WorkerT], None] = lambda worker: None
    components: Mapping[Stage, Sequence[Component[WorkerT]]] = field(default_factory=dict)
    controllers: Sequence[str] = ()
    routes: Sequence[str] = ()
    worker_queries: Callable[[Context, WorkerQueryServer], None] = lambda context, server: None
    zone_queries: Callable[[Context, ZoneQueryServer], None] = lambda context, server: None


def load_extensions(config: Config) -> list[Extension[Any]]:
    """Import the extensions that these settings enable, and return their declarations."""
    return [
        importlib.import_module(name).EXTENSION
        for name, is_enabled in EXTENSIONS.items()
        if is_enabled(config)
    ]


def route_packages(extensions: Iterable[Extension[Any]]) -> tuple[str, ...]:
    """Return the packages that declare the routes of the core and of these extensions."""
    return ("cp.api", *(package for extension in extensions for package in extension.routes))
