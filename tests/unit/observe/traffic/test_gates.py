"""A connection that a check's gate refuses is not counted as a rate-limited call."""

import pytest

from chaos.builders import policy
from chaos.stored_resources import view_of
from observe.traffic.counting.series import Reader
from observe.traffic.edges import Source
from observe.traffic.names import NamesCache
from tests.support.mesh.analysis.documents import MESH
from tests.support.mesh.analysis.roles import member
from xds.envoy.messages.traffic_stats import INBOUND
from xds.types import STAT_SCOPE

LIMIT = {"default": {"local": {"tcp": {"connectionRate": {"num": 1, "interval": "1s"}}}}}


@pytest.mark.parametrize(
    ("policies", "reasons"),
    [
        ([], set()),
        ([policy("MeshRateLimit", "few", targetRef={"kind": "Dataplane"}, rules=[LIMIT])], {"rate-limited"}),
    ],
)
def test_a_refusal_counts_only_at_a_proxy_with_a_rate_limit(policies, reasons):
    view = view_of([MESH, *member(1), *policies], "east")
    names = NamesCache(lambda: view, "east")
    proxy = view.get("Dataplane", "default", "pg-1")
    reader = Reader(proxy, Source("default", "pg"), "east", names.target, names)
    keys = reader.keys(f"{STAT_SCOPE}.cx.k.{INBOUND};80;-;-;-;0;-;URX;0;-".encode())
    assert {key.outcome.failure.reason for key in keys} == reasons
