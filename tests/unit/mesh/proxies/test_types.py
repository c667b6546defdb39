"""The names of proxy types, which do without the registry of kinds."""

from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS


def test_insight_kind_of_each_proxy_type_matches_the_kind_registry() -> None:
    assert dict(INSIGHT_OF_KIND) == {kind: KINDS[kind].has_insight for kind in INSIGHT_OF_KIND}
