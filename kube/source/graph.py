"""What each object yields, and what that depends on. No I/O.

    objects ──translate──> translations ──claims──> the resources that the log should have

The keys of dependencies are those that `Inputs` records: of the log as in `mesh.view.Changes`, of objects as in
`affected_by`.
"""

from __future__ import annotations

import logging
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from cp.runtime.settings.schema import Config
from kube.api.cache import Objects
from kube.api.objects import Meta, Ref, Watch
from kube.source.translation import Inputs, NotListed, Patch, Translation, Translator
from mesh.documents.ownership import SOURCE_KIND, SOURCE_NAMESPACE
from mesh.reader import Reader
from mesh.resource import Resource, ResourceKey

log = logging.getLogger(__name__)

NOTHING = Translation()
_FAILED = "internal error; see the log of the control plane"


class Source(NamedTuple):
    """An object that is translated."""

    translator: Translator[Any]
    ref: Ref

    @property
    def kind(self) -> str:
        return self.translator.watch.kind.kind

    def __str__(self) -> str:
        return f"{self.kind} {self.ref}"


class Report(NamedTuple):
    """The status of an object."""

    source: Source

    def __str__(self) -> str:
        return f"status of {self.source}"


Dependent = Source | Report


class Graph:
    """See the module.

    Attributes:
        objects: Of all watches that have started.
        outdated: Sources that wait to be translated.
        undecided: Sources that could not be translated, with the reason, which is "" while an input is not listed.
        refusals: Why sources yield nothing.
    """

    def __init__(self, config: Config) -> None:
        self.objects: dict[Watch[Any], Objects[Any]] = {}
        self.outdated: set[Source] = set()
        self.undecided: dict[Source, str] = {}
        self.refusals: dict[Source, str] = {}
        self._config = config
        self._translations: dict[Source, Translation] = {}
        self._claims: dict[ResourceKey, tuple[Source, ...]] = {}
        self._dependents: dict[Hashable, set[Dependent]] = {}
        self._dependencies: dict[Dependent, tuple[Hashable, ...]] = {}

    def translation(self, source: Source) -> Translation:
        """Return what an object yields."""
        return self._translations.get(source, NOTHING)

    def meta(self, source: Source) -> Meta:
        """Return what identifies an object."""
        ref = source.ref
        return Meta(ref.name, ref.namespace, self.objects[source.translator.watch].uid(ref))

    def claimants(self, key: ResourceKey) -> tuple[Source, ...]:
        """Return the objects that yield or keep a resource, by kind, namespace and name."""
        return self._claims.get(key, ())

    def yielded(self, source: Source, key: ResourceKey) -> Resource | None:
        """Return the resource with that key that an object yields."""
        return next((each for each in self.translation(source).resources if each.key == key), None)

    def wanted(self, key: ResourceKey) -> tuple[Source, Resource] | None:
        """Return the first object that yields a resource, and that resource."""
        found = ((source, self.yielded(source, key)) for source in self.claimants(key))
        return next(((source, resource) for source, resource in found if resource is not None), None)

    def share_memory(self, source: Source, stored: Resource) -> None:
        """Let a yielded resource use the equal parts of the stored one."""
        translation = self._translations[source]
        resources = tuple(
            stored if (each.key, each.labels, each.spec, each.status) == _content(stored) else each
            for each in translation.resources
        )
        self._translations[source] = translation._replace(resources=resources)

    # --- changes -------------------------------------------------------------------------------

    def dependents(self, dependencies: Iterable[Hashable]) -> set[Dependent]:
        """Return what has read any of these."""
        return {each for dependency in dependencies for each in self._dependents.get(dependency, ())}

    def affected_by(self, watch: Watch[Any], ref: Ref, old: object, new: object) -> set[Dependent]:
        """Return what has read an object that has changed, or would have found it."""
        objects = self.objects[watch]
        entries = objects.index_entries(old) | objects.index_entries(new)
        lookups = ((watch, ref.namespace, *entry) for entry in entries)
        return self.dependents(((watch, *ref), (watch, ref.namespace), (watch, None), *lookups))

    def translate(self, source: Source, view: Reader) -> set[ResourceKey]:
        """Translate an object again. Returns the keys of the resources that it yields or keeps differently now."""
        self.outdated.discard(source)
        self.undecided.pop(source, None)
        obj, inputs = self._object(source), Inputs(self._config, view, self.objects)
        old = new = self.translation(source)
        try:
            new = NOTHING if obj is None else _labelled(source.translator.translate(obj, inputs), source)
        except NotListed:
            self.undecided[source] = ""
        except Exception:  # the object keeps what it has, until it or an input changes
            log.exception("cannot translate %s", source)
            self.undecided[source] = _FAILED
        self._depend(source, inputs.dependencies)
        if refusal := self.undecided.get(source) or new.refusal:
            self.refusals[source] = refusal
        else:
            self.refusals.pop(source, None)
        return self._replace(source, old, new)

    def report(self, source: Source, refusals: Mapping[ResourceKey, str], view: Reader) -> Patch | None:
        """Return what an object lacks."""
        obj, inputs = self._object(source), Inputs(self._config, view, self.objects)
        inputs.translation = self.translation(source)
        try:
            if obj is None or source.translator.report is None or source in self.undecided:
                return None
            return source.translator.report(obj, refusals, inputs)
        except NotListed:
            return None
        finally:
            self._depend(Report(source), inputs.dependencies)

    def _object(self, source: Source) -> object:
        return self.objects[source.translator.watch].get(*source.ref)

    def _replace(self, source: Source, old: Translation, new: Translation) -> set[ResourceKey]:
        if new == NOTHING:
            self._translations.pop(source, None)
        else:
            self._translations[source] = new
        before, after = dict(_claims_of(old)), dict(_claims_of(new))
        for key in before.keys() - after.keys():
            self._claims[key] = tuple(each for each in self._claims[key] if each != source)
            if not self._claims[key]:
                del self._claims[key]
        for key in after.keys() - before.keys():
            self._claims[key] = tuple(
                sorted((*self.claimants(key), source), key=lambda each: (each.kind, each.ref))
            )
        return {key for key in before.keys() | after.keys() if before.get(key) != after.get(key)}

    def _depend(self, dependent: Dependent, dependencies: set[Hashable]) -> None:
        before = self._dependencies.pop(dependent, ())
        for dependency in before:
            if dependency not in dependencies:
                self._dependents[dependency].discard(dependent)
                if not self._dependents[dependency]:
                    del self._dependents[dependency]
        for dependency in dependencies.difference(before):
            self._dependents.setdefault(dependency, set()).add(dependent)
        if dependencies:
            self._dependencies[dependent] = tuple(dependencies)


def _content(resource: Resource) -> tuple[object, ...]:
    return resource.key, resource.labels, resource.spec, resource.status


def _claims_of(translation: Translation) -> Iterator[tuple[ResourceKey, object]]:
    yield from ((key, translation.hands_over) for key in translation.kept)
    yield from ((each.key, _content(each)) for each in translation.resources)


def _labelled(translation: Translation, source: Source) -> Translation:
    """The translation with the labels that tell where its resources come from (mesh/documents/ownership.py)."""

    def labelled(resource: Resource) -> Resource:
        labels = {**resource.labels, SOURCE_KIND: source.kind, SOURCE_NAMESPACE: source.ref.namespace}
        if resource.namespace == source.ref.namespace:
            del labels[SOURCE_NAMESPACE]
        return replace(resource, labels=labels)

    return translation._replace(resources=tuple(map(labelled, translation.resources)))
