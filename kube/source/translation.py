"""How objects of the API server become resources of the log: the declaration of a translator (ADR 106). Pure.

    def translate(service: Service, inputs: Inputs) -> Translation:
        namespace = inputs.get(NAMESPACES, "", service.metadata.namespace)
        return Translation(resources=(mesh_service_of(service, namespace),))

    TRANSLATOR = Translator(watch=SERVICES, translate=translate, reads=(NAMESPACES,))

Add it to TRANSLATORS in kube/components.py. Every read through `inputs` is recorded, and an object is translated again
exactly when it, or something that it has read, changes. A resource exists as long as some object yields it.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Literal, NamedTuple, TypeVar

from cp.runtime.settings.schema import Config
from kube.api.cache import Objects
from kube.api.objects import Event, Json, T, Watch
from mesh.documents.json_form import rfc3339
from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey
from mesh.view import KIND

U = TypeVar("U")
MESSAGE_CHARS_MAX = 4_096


class Translation(NamedTuple):
    """What one object yields.

    Attributes:
        resources: Complete, with their final names and labels.
        kept: Keys whose stored resources stay as they are, because the object is invalid at the moment.
        hands_over: The `kept` resources belong to the log from now on.
        events: About the object; each is written when it first appears.
        author: Who has changed the object, for the history; "" for the control plane.
        refusal: Why the object has no effect, for the list of problems.
        initial: Written together with a resource that is created, unless they exist. They belong to the log.
        detail: Anything that `report` needs; see `Inputs.translation`.
    """

    resources: Sequence[Resource] = ()
    kept: Sequence[ResourceKey] = ()
    events: Sequence[Event] = ()
    author: str = ""
    refusal: str = ""
    initial: Sequence[Resource] = ()
    hands_over: bool = False
    detail: Any = None


class Patch(NamedTuple):
    """A JSON merge patch of an object. subresource: "" for the object itself."""

    body: Json
    subresource: str = "status"


class NotListed(Exception):
    """An input has not been listed yet. The object keeps what it has, and is translated when the list has come."""


class Inputs:
    """What a translator may read. namespace: "" for kinds of the cluster. Methods raise NotListed.

    Attributes:
        reader: Reads the log.
        translation: For `report`, what the object has yielded.
        dependencies: What has been read; kube/source/graph.py has the same keys for changes.
    """

    def __init__(self, config: Config, view: Reader, objects: Mapping[Watch[Any], Objects[Any]]) -> None:
        self.config = config
        self.translation = Translation()
        self.dependencies: set[Hashable] = set()
        self.reader: Reader = _RecordingReader(view, self.dependencies)
        self._objects = objects

    def get(self, watch: Watch[U], namespace: str, name: str) -> U | None:
        """Return an object, or None."""
        self.dependencies.add((watch, namespace, name))
        return self._listed(watch, namespace).get(namespace, name)

    def lookup(self, watch: Watch[U], namespace: str, index: str, value: Hashable) -> list[U]:
        """Return the objects of a namespace that an index has under a value, sorted by name."""
        self.dependencies.add((watch, namespace, index, value))
        return self._listed(watch, namespace).lookup(namespace, index, value)

    def values(self, watch: Watch[U], namespace: str | None = None) -> list[U]:
        """Return the objects of a namespace, or of all, sorted. The caller runs again whenever any of them changes."""
        self.dependencies.add((watch, namespace))
        return self._listed(watch, namespace).values(namespace)

    def _listed(self, watch: Watch[U], namespace: str | None) -> Objects[U]:
        objects = self._objects[watch]
        if not objects.is_listed(namespace):
            self.dependencies.add(watch)
            raise NotListed(watch.kind.full_name)
        return objects


class _RecordingReader:
    """Implements Reader, and notes the keys of `mesh.view.Changes` on which its results depend."""

    def __init__(self, view: Reader, dependencies: set[Hashable]) -> None:
        self._view, self._dependencies = view, dependencies

    def get(self, kind: str, mesh: str, name: str) -> Resource | None:
        self._dependencies.add(ResourceKey(kind, mesh, name))
        return self._view.get(kind, mesh, name)

    def list(self, kind: str, mesh: str | None = None) -> Sequence[Resource]:
        self._dependencies.add((KIND, kind, mesh))
        return self._view.list(kind, mesh)

    def lookup(self, index: str, *parts: str) -> tuple[ResourceKey, ...]:
        self._dependencies.add((index, *parts))
        return self._view.lookup(index, *parts)


@dataclass(frozen=True, kw_only=True, eq=False)
class Translator(Generic[T]):
    """Turns the objects of one watch into resources. Its functions are pure.

    Attributes:
        translate: (object, inputs) -> what it yields.
        reads: The other watches that `translate` and `report` read.
        merge: (yielded resource, the stored one or None) -> the resource to store, with the fields that controllers
            write. By default, it has the stored status, the services of a ZoneIngress, and the label `serving`.
        report: (object, why resources of it are not stored, inputs) -> what the object lacks, or None. It is called
            when all of its resources are stored or refused.
        holds_deletions: Users write these objects, so resources that a list lacks may be held for the operator
            (kds/apply/deletions.py). What comes and goes with workloads is never held.
    """

    watch: Watch[T]
    translate: Callable[[T, Inputs], Translation]
    reads: Sequence[Watch[Any]] = ()
    merge: Callable[[Resource, Resource | None], Resource] | None = None
    report: Callable[[T, Mapping[ResourceKey, str], Inputs], Patch | None] | None = None
    mode: Literal["zone", "global", "any"] = "zone"
    holds_deletions: bool = False


class Condition(NamedTuple):
    """An item of `status.conditions`. ok: None for Unknown. reason: one word in UpperCamelCase."""

    type: str
    ok: bool | None
    reason: str
    message: str = ""


def with_conditions(old: object, conditions: Iterable[Condition], generation: int) -> list[Json]:
    """Return `status.conditions` with exactly these conditions. It equals the old list if nothing has changed."""
    before = (
        {each.get("type"): each for each in old if isinstance(each, dict)} if isinstance(old, list) else {}
    )
    result = []
    for condition in conditions:
        status = "Unknown" if condition.ok is None else str(condition.ok)
        was = before.get(condition.type, {})
        since = was.get("lastTransitionTime") if was.get("status") == status else None
        result.append(
            {
                "type": condition.type,
                "status": status,
                "reason": condition.reason,
                "message": condition.message[:MESSAGE_CHARS_MAX],
                "observedGeneration": generation,
                "lastTransitionTime": since or rfc3339(int(time.time()) * 1000),
            }
        )
    return result
