"""Stored Dataplanes share their equal parts, for as long as one of them exists."""

import weakref

from chaos.builders import dataplane
from chaos.stored_resources import resource, value_of
from mesh.documents.codec import decode_value
from mesh.resource import Resource


def stored(name: str, called: str) -> Resource:
    outbound = [{"port": 9000, "tags": {"kuma.io/service": called}}]
    sent = resource(dataplane(name, service="shared", networking={"outbound": outbound}))
    loaded = decode_value(sent.key, value_of(sent), 0, 0, 0)
    assert loaded == sent
    return loaded


def test_instances_have_the_same_inbounds_and_outbounds_only_if_these_are_equal() -> None:
    first, second, other = (
        stored(*given).spec.networking for given in (("a", "db"), ("b", "db"), ("c", "api"))
    )
    assert first.inbound is second.inbound is other.inbound
    assert first.outbound is second.outbound
    assert first.outbound != other.outbound


def test_a_part_is_freed_with_its_last_dataplane() -> None:
    last = stored("a", "called-once")
    networking = weakref.ref(last.spec.networking)
    del last
    assert networking() is None
