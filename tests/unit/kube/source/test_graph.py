"""A translation runs again when an object that it looked up changes, such as a revoked ReferenceGrant."""

from __future__ import annotations

from cp.runtime.settings.schema import Config
from kube.api.cache import Objects
from kube.api.objects import NAMESPACE, Ref, Watch
from kube.source.graph import Graph, Source
from kube.source.translation import Inputs, Translation, Translator
from mesh.view import View

TEAMS: Watch[str] = Watch(NAMESPACE, dict, indexes={"team": lambda team: (team,)})


def translate(team: str, inputs: Inputs) -> Translation:
    inputs.lookup(TEAMS, "", "team", team)
    return Translation()


def test_a_deletion_reaches_the_translations_that_still_depend_on_it() -> None:
    graph = Graph(Config())
    objects = graph.objects[TEAMS] = Objects(TEAMS)
    translator = Translator(watch=TEAMS, translate=translate)
    kept, deleted = (Source(translator, Ref("", name)) for name in ("kept", "deleted"))
    objects.replace("", {kept.ref: ("1", "blue"), deleted.ref: ("2", "blue")})
    graph.translate(kept, View.empty())
    graph.translate(deleted, View.empty())
    objects.put(deleted.ref, "2", None)
    graph.translate(deleted, View.empty())
    assert graph.affected_by(TEAMS, deleted.ref, "blue", None) == {kept}
