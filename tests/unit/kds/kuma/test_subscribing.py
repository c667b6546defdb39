import json

import pytest

from chaos.kds.simulated_link import at_once
from kds.kuma.encoding import encode, response
from kds.kuma.messages import DeltaRequest
from kds.kuma.node import make_node, receiver_of
from kds.kuma.responding import Send
from kds.kuma.subscribing import Received, SubscribingSession
from kds.port import CallRefused
from kds.rules.receiver import Receiver
from mesh.records.links import Held, Problem
from tests.support.kds.kuma.wire import resource

A, B = (resource("MeshTimeout", name) for name in "ab")
NODE = make_node(
    "east", instance="east-1", version="2.14.3", config=json.dumps({"store": {"type": "memory"}})
)


def session() -> SubscribingSession:
    return SubscribingSession(NODE, ["Mesh", "MeshTimeout"])


def received(side: SubscribingSession, data: bytes) -> Received:
    (effect,) = at_once(side.receive(data))
    assert isinstance(effect, Received)
    return effect


def request_of(effects: list[Send]) -> DeltaRequest:
    (effect,) = effects
    return DeltaRequest.FromString(effect.data)


def test_every_kind_is_requested_with_a_node_that_describes_the_zone() -> None:
    requests = [DeltaRequest.FromString(effect.data) for effect in session().begin()]
    assert [each.type_url for each in requests] == ["Mesh", "MeshTimeout"]
    for each in requests:
        assert list(each.resource_names_subscribe) == ["*"]
        assert not each.response_nonce and not each.initial_resource_versions
        assert each.node == NODE
    features = {
        "zone-token",
        "hash-suffix",
        "hg-mz-selector",
        "producer-policy-flow",
        "optional-top-level-target-ref",
    }
    assert receiver_of(requests[0].node, "east") == Receiver(
        name="east", version=(2, 14, 3), features=frozenset(features)
    )


def test_a_response_is_acknowledged_after_its_copies_are_stored() -> None:
    side = session()
    first = received(side, response("MeshTimeout", "4", "global", [encode(A)]))
    assert first.message.is_complete
    assert [copy.name for copy in first.message.copies] == ["a"]
    ack = request_of(side.stored(first))
    assert (ack.type_url, ack.response_nonce, ack.node.id) == ("MeshTimeout", "4", "east")
    assert not ack.HasField("error_detail")
    assert side.stored(first) == []
    second = received(side, response("MeshTimeout", "5", "global", [encode(B)], ["a.default"]))
    assert not second.message.is_complete
    assert second.message.removed == [A.key]


def test_refused_and_held_resources_are_named_in_the_nack() -> None:
    side = session()
    first = received(side, response("MeshTimeout", "1", "global", [encode(A)]))
    problem = Problem(*A.key, "the name belongs to another resource here")
    nack = request_of(side.stored(first, [problem], Held("MeshTimeout", 12, 12, ("default/x",))))
    assert list(nack.resource_names_subscribe) == ["*"]
    assert nack.response_nonce == "1"
    for part in ("MeshTimeout default/a: the name belongs", "12 of 12", "default/x"):
        assert part in nack.error_detail.message


def test_an_undecodable_resource_is_refused_and_the_others_are_handed_over() -> None:
    data = response("MeshTimeout", "1", "global", [encode(A), encode(B)])
    broken = data.replace(b'{"targetRef":{"kind":"Mesh"},"to"', b'{"targetRef":{"kind":"Nope"},"to"', 1)
    side = session()
    first = received(side, broken)
    assert [copy.name for copy in first.message.copies] == ["b"]
    assert first.message.unreadable == [A.key]
    nack = request_of(side.stored(first))
    assert "MeshTimeout default/a: spec.targetRef.kind" in nack.error_detail.message
    assert side.received == 2


def test_a_response_for_an_unrequested_kind_is_nacked_without_closing_the_stream() -> None:
    side = session()
    for kind in ("Secret", "Future"):
        nack = request_of(
            [e for e in at_once(side.receive(response(kind, "9", "global", []))) if isinstance(e, Send)]
        )
        assert nack.response_nonce == "9"
        assert kind in nack.error_detail.message
    assert received(side, response("Mesh", "10", "global", [])).message.is_complete
    assert side.waiting == {"MeshTimeout"}


def test_an_unparsable_discovery_response_fails_the_stream() -> None:
    with pytest.raises(CallRefused, match="DeltaDiscoveryResponse"):
        at_once(session().receive(b"\xff\xff"))
