"""Trusting one more domain, as when a zone joins, keeps connections open. Distrusting one closes them."""

import pytest

from chaos.builders import dataplane, mesh, policy
from chaos.proxy_nodes import KUMA_DP_2, OWN
from chaos.stored_resources import unvalidated, view_of
from tests.support.xds.envoy.worlds import derive_snapshot
from xds.ecds.drains import DrainReason, drain_reason
from xds.engine import Engine
from xds.model.inputs.client import Client
from xds.types import LISTENER, Encoded


def inbound(protocol: str, *domains: str) -> Encoded:
    identity = policy("MeshIdentity", "main", selector={"dataplane": {}}, provider={"type": "Bundled"})
    documents = [
        mesh(),
        dataplane("web", protocol=protocol, labels={"kuma.io/workload": "web"}),
        identity | {"status": {"trustDomain": "east"}},
        *(
            policy(
                "MeshTrust",
                domain,
                trustDomain=domain,
                caBundles=[{"type": "Pem", "pem": {"value": "unused"}}],
            )
            for domain in domains
        ),
    ]
    snapshot = derive_snapshot(
        Engine(view_of(map(unvalidated, documents))), "default", "web", Client(OWN.capabilities)
    )
    assert snapshot is not None
    return snapshot[LISTENER]["inbound:192.168.0.1:80"]


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_removing_a_trust_domain_drains_the_inbound_but_adding_one_does_not(protocol: str) -> None:
    alone = inbound(protocol, "east")
    federated = inbound(protocol, "east", "west")
    assert drain_reason(alone, federated, KUMA_DP_2.with_our_envoy().capabilities) is None
    assert drain_reason(federated, alone, KUMA_DP_2.with_our_envoy().capabilities) is DrainReason.ACCESS
