"""How a controller is declared, discovered and run.

A controller is one function and a declaration, in a module of any package that the worker
searches (CONTROLLER_PACKAGES in cp/process/worker.py, or `controllers` of an extension):

    from dataclasses import replace

    from cp.runtime.reconciliation.controller import Context, Controller, own_key
    from cp.runtime.reconciliation.reconciler import Result, Writes
    from mesh.resource import ResourceKey
    from mesh.view import View

    def reconcile(context: Context, key: ResourceKey, view: View, now: float) -> Result:
        stored = view.get(*key)
        if stored is None or "team" in stored.labels:
            return None
        labelled = replace(stored, labels={**stored.labels, "team": "unknown"})
        return Writes.of(view, {key: labelled}, "every Mesh has a team")

    CONTROLLER = Controller(name="team-labels", watches={"Mesh": own_key}, reconcile=reconcile)

The runtime subscribes to the view, queues the keys, submits the writes, retries with back-off, and starts and stops the
controller with the leadership. reconciler.py lists its guarantees.

Controllers are discovered in a list of packages. One folder for all of them would separate each from its subject, and
importing all of `cp` would load libraries that most workers never use.
"""

import asyncio
import enum
import importlib
import math
import pkgutil
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any, Literal

from cp.runtime.reconciliation.driver import ReconcilerDriver
from cp.runtime.reconciliation.leadership import Leadership
from cp.runtime.reconciliation.reconciler import Reconciler, Result, Writes
from cp.runtime.services import Services
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from mesh.records.record import Record
from mesh.resource import ResourceKey
from mesh.view import Changes, View
from raftstore.port import Store
from raftstore.types import Commit, Outcome

type Mode = Literal["zone", "global", "any"]


class Placement(enum.Enum):
    """The workers in which a controller, or another component, runs."""

    EVERY_WORKER = enum.auto()
    FIRST_WORKER = enum.auto()  # of each replica
    LEADER = enum.auto()  # the first worker, while its replica is the leader and has a quorum


@dataclass(frozen=True, kw_only=True)
class Controller[K: Hashable]:
    """The declaration of a controller with keys of type K. The first argument of each function is its state.

    Attributes:
        name: For the log and the metrics.
        reconcile: (state, key, view, now) -> the writes that are missing, the time at which to call it again, or None.
            Times are those of the event loop. It must not block; for slow work it may be, or return, a coroutine,
            during which other keys proceed. One key is never reconciled twice at the same time.
        watches: By kind: (state, key of a changed or deleted resource, view) -> the keys to reconcile.
        follow: (state, view, changes) -> the keys to reconcile; for controllers that need all changes together.
        resync: (state, view) -> all keys. It is called at the start, and every `resync_s` seconds. By default, all
            resources of the watched kinds count as changed.
        state: Creates the state at each start, which for the leader is each period of leadership. By default, the state
            is the Context itself.
        enabled: Whether it runs with these settings.
        needs_current_view: Start only once a quorum has confirmed that the view is current.
        timeout_s: After this time, a coroutine of `reconcile` is cancelled and retried; None for never.
    """

    name: str
    reconcile: Callable[[Any, K, View, float], Result | Awaitable[Result]]
    watches: Mapping[str, Callable[[Any, ResourceKey, View], Iterable[K]]] = field(default_factory=dict)
    follow: Callable[[Any, View, Changes], Iterable[K]] | None = None
    resync: Callable[[Any, View], Iterable[K]] | None = None
    resync_s: float = math.inf
    state: Callable[[Context], object] = lambda context: context
    mode: Mode = "any"
    runs_on: Placement = Placement.LEADER
    enabled: Callable[[Config], bool] = lambda config: True
    needs_current_view: bool = False
    timeout_s: float | None = 300.0

    async def run(self, environment: Environment) -> None:
        """Run until cancelled. Raises what `state` or `resync` raise; the worker then starts it again."""
        if self.runs_on is Placement.LEADER:
            environment.leader_controllers.add(self.name)
            await environment.leadership.while_leading(lambda: self._run(environment))
        else:
            await self._run(environment)

    async def _run(self, environment: Environment) -> None:
        if self.needs_current_view:
            await environment.live.become_current()
        await Context(self, environment).run()


def own_key(state: object, key: ResourceKey, view: View) -> Iterable[ResourceKey]:
    """Return the changed resource's own key. Use this as a watch that reconciles the resource itself."""
    return (key,)


def suffix_of(record: Record[Any]) -> Callable[[object, ResourceKey, View], Iterable[str]]:
    """Return a watch for RECORD_KIND that reconciles the suffix of each changed record of one type."""
    return lambda state, key, view: (record.suffix_of(key),) if record.matches(key) else ()


def single_key(state: object, view: View) -> Iterable[None]:
    """Return only the key None. Use this as the `resync` of a controller that reconciles everything together."""
    return (None,)


def discover(packages: Iterable[str]) -> Iterator[Controller[Any]]:
    """Import the modules of these packages, and yield the `CONTROLLER` of each module that has one."""
    for package in packages:
        for module in pkgutil.iter_modules(importlib.import_module(package).__path__, f"{package}."):
            if controller := getattr(importlib.import_module(module.name), "CONTROLLER", None):
                yield controller


@dataclass(frozen=True)
class Environment:
    """The parts of a worker that its controllers use.

    Attributes:
        number: The number of the worker in its replica, from 0.
        leader_controllers: The names of the controllers that this worker runs while it leads.
        running: The names of the controllers that are running now, each with the keys at which it fails.
    """

    config: Config
    store: Store
    live: LiveView
    leadership: Leadership
    services: Services = field(default_factory=Services)
    number: int = 0
    leader_controllers: set[str] = field(default_factory=set)
    running: dict[str, Mapping[object, str]] = field(default_factory=dict)


class Context:
    """One run of a controller: its access to the worker and to its own queue.

    Attributes:
        started_at: The event-loop time at which this run began.
    """

    def __init__(self, controller: Controller[Any], environment: Environment) -> None:
        self.config, self.live = environment.config, environment.live
        self.leadership, self.worker_number = environment.leadership, environment.number
        self.services = environment.services
        self.started_at = asyncio.get_running_loop().time()
        self._controller = controller
        self._environment = environment
        self._state: object = None
        self._cleanup = ExitStack()
        reconciler: Reconciler[object] = Reconciler(
            controller.name, lambda key, view, now: controller.reconcile(self._state, key, view, now)
        )
        self._failing = reconciler.failing
        self._driver = ReconcilerDriver(reconciler, environment.store, self.live, controller.timeout_s)

    def enqueue(self, key: object = None, at: float = 0.0) -> None:
        """Reconcile a key soon, or at a time of the event loop: for events from other sources than the view."""
        self._driver.enqueue(key, at)

    def resync(self) -> None:
        """Reconcile all keys."""
        controller, view = self._controller, self.live.view
        if controller.resync is None:
            self._enqueue_watched(
                (resource.key for kind in controller.watches for resource in view.list(kind)), view
            )
        else:
            self._enqueue_all(controller.resync(self._state, view))

    def on_stop(self, callback: Callable[[], object]) -> None:
        """Call a function when this run ends, for example to end a subscription."""
        self._cleanup.callback(callback)

    async def submit(self, writes: Writes) -> Outcome:
        """Submit writes once, for a coroutine that needs their outcome; the view includes it. Raises StoreError."""
        return await self._driver.submit(writes.transaction())

    async def run(self) -> None:
        """Run the controller until cancelled."""
        with self._cleanup:
            try:
                self._state = self._controller.state(self)
                self.on_stop(self.live.subscribe(self._follow))
                self._environment.running[self._controller.name] = self._failing
                while True:
                    self.resync()
                    await _sleep(self._controller.resync_s)
            finally:
                self._environment.running.pop(self._controller.name, None)
                await self._driver.stop()

    def _follow(self, view: View, changes: Changes, commit: Commit | None) -> None:
        if self._controller.watches:
            self._enqueue_watched(changes.keys, view)
        if self._controller.follow is not None:
            self._enqueue_all(self._controller.follow(self._state, view, changes))

    def _enqueue_watched(self, changed: Iterable[ResourceKey], view: View) -> None:
        for key in changed:
            if watch := self._controller.watches.get(key.kind):
                self._enqueue_all(watch(self._state, key, view))

    def _enqueue_all(self, keys: Iterable[object]) -> None:
        for key in keys:
            self.enqueue(key)


async def _sleep(seconds: float) -> None:
    await (asyncio.Event().wait() if math.isinf(seconds) else asyncio.sleep(seconds))
