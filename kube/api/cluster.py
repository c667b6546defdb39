"""One worker's access to Kubernetes: requests, shared watches and Events."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from cp.runtime.background_tasks import BackgroundTasks
from kube.api.cache import ALL_NAMESPACES, Failure, Objects
from kube.api.client import Api, ApiFailure
from kube.api.events import Events
from kube.api.objects import Watch
from kube.api.reflector import Reflector, revision_of
from mesh.tasks.concurrency import run_all

log = logging.getLogger(__name__)

PROBE_INTERVAL_S = 5.0
PROBE_TIMEOUT_S = 10.0
# `doctor` may ask repeatedly, and a slow list should be complete the next time.
LINGER_S = 60.0

type OnStop = Callable[[Callable[[], None]], object]


def linger(release: Callable[[], None]) -> None:
    """Release the watch of an API request after LINGER_S."""
    asyncio.get_running_loop().call_later(LINGER_S, release)


@dataclass
class _Shared:
    objects: Objects[Any]
    reflectors: list[Reflector[Any]]
    tasks: list[asyncio.Task[None]]
    users: int = 0


class Cluster:
    """One worker's Kubernetes client, shared watches and Event queue. `run` must be running.

    Args:
        namespaces: The namespaces to watch; empty for all.

    Attributes:
        failure: The failure of the last API server probe, if any.
    """

    def __init__(self, api: Api, system_namespace: str, namespaces: Iterable[str] = ()) -> None:
        self.api = api
        self.events = Events(api)
        self.failure: Failure | None = None
        self._listeners: list[Callable[[], object]] = []
        self._system_namespace = system_namespace
        self._scopes = {system_namespace, *listed} if (listed := set(namespaces)) else {ALL_NAMESPACES}
        self._shared: dict[Watch[Any], _Shared] = {}
        self._tasks = BackgroundTasks()

    def watch[T](self, watch: Watch[T], on_stop: OnStop) -> Objects[T]:
        """Return a shared watch's object cache.

        The watch starts with its first user, and stops when the last one has released it.

        Args:
            on_stop: Schedules the release, such as a controller's `Context.on_stop`, or `linger`.
        """
        shared = self._shared.get(watch) or self._start(watch)
        shared.users += 1

        def release() -> None:
            shared.users -= 1
            if not shared.users:
                del self._shared[watch]
                for task in shared.tasks:
                    task.cancel()
                self._notify()

        on_stop(release)
        return shared.objects

    def subscribe(self, listener: Callable[[], object]) -> Callable[[], None]:
        """Call `listener` when the API server's health or a watch's state changes. Returns an unsubscribe function."""
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    def watched(self) -> Iterator[Objects[Any]]:
        """Yield the object cache of each running watch."""
        return (shared.objects for shared in self._shared.values())

    def reflectors(self) -> list[Reflector[Any]]:
        """Return the reflectors of all active watches."""
        return [reflector for shared in self._shared.values() for reflector in shared.reflectors]

    async def run(self) -> None:
        """Write queued Events and probe the API server until cancelled; then stop the watches and close the client."""
        try:
            await run_all(self.events.run(), self._probe_regularly())
        except asyncio.CancelledError:
            await self._tasks.stop()
            await self.api.close()
            raise

    def _start(self, watch: Watch[Any]) -> _Shared:
        in_namespaces = {self._system_namespace} if watch.system_only else self._scopes
        objects = Objects(watch, in_namespaces if watch.kind.namespaced else {ALL_NAMESPACES})
        objects.subscribe_to_state(self._notify)
        reflectors = [Reflector(self.api, objects, scope) for scope in sorted(objects.scopes)]
        name = f"watch of {watch.kind.full_name}"
        tasks = [self._tasks.keep(name, reflector.run) for reflector in reflectors]
        shared = self._shared[watch] = _Shared(objects, reflectors, tasks)
        return shared

    def _notify(self) -> None:
        for listener in tuple(self._listeners):
            listener()

    async def _probe_regularly(self) -> None:
        """Probe the API server periodically: a watch merely looks idle if it hangs, has lost etcd, or was restored.

        A failure is only reported: watches may still work, and lists would burden a server that is slow.
        """
        while True:
            await asyncio.sleep(PROBE_INTERVAL_S)
            watching = [reflector for reflector in self.reflectors() if reflector.version]
            # Without selectors, the API server reads a single object.
            probed = min(watching, key=lambda candidate: bool(candidate.query), default=None)
            failure = await self._probe(probed) if probed else None
            if failure != self.failure:
                self.failure = failure
                self._notify()

    async def _probe(self, probed: Reflector[Any]) -> Failure | None:
        reached = revision_of(probed.version)
        try:
            version = await self.api.version(probed.path, probed.query, PROBE_TIMEOUT_S)
        except ApiFailure as error:
            if error.code in (403, 404):  # this concerns only that kind
                probed.interrupt(Failure("forbidden" if error.code == 403 else "absent", str(error)))
                return None
            return Failure("forbidden" if error.code == 401 else "unreachable", str(error))
        if (present := revision_of(version)) < reached:
            log.warning(
                "the API server has gone back from revision %d to %d; listing again", reached, present
            )
            for reflector in self.reflectors():
                reflector.interrupt(Failure("unreachable", "it has gone back to an earlier revision"))
        return None
