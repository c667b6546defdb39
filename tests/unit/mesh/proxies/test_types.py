"""The names of proxy types, which do without the registry of kinds."""

from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS


def test_the_insights_are_those_of_the_registry() -> None:
    assert dict(INSIGHT_OF_KIND) == {kind: KINDS[kind].has_insight for kind in INSIGHT_OF_KIND}
