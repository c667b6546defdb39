"""A zone keeps what its proxies need when Global has lost its state, or is another one."""

from __future__ import annotations

from dataclasses import replace

import pytest

from kds.received_copies import Message, ReceivedCopies
from kds.rules.held_changes import LinkHold
from kds.rules.incoming import FromGlobal
from mesh.documents.codec import decode
from mesh.resource import ORIGIN, Resource
from mesh.view import View
from tests.support.kds.rules.known_global import DATAPLANE, KEY, MESH, resource

TO = {"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": "1s"}}
TIMEOUT = resource("MeshTimeout", "t1", spec={"targetRef": {"kind": "Mesh"}, "to": [TO]})
VIEW = View.of([MESH, KEY, TIMEOUT, DATAPLANE])


def complete(kind: str, *copies: Resource) -> Message:
    return Message(kind, copies, is_complete=True)


def of_global(*, is_known: bool) -> tuple[ReceivedCopies, LinkHold]:
    hold = LinkHold(from_global=True)
    if not is_known:
        hold.meet_other_global()
    return ReceivedCopies(FromGlobal(), hold=hold), hold


@pytest.mark.parametrize("known", [True, False])
def test_a_fresh_mesh_and_new_keys_of_an_unknown_global_wait(known: bool) -> None:
    for stored, sent in (
        (MESH, resource("Mesh", "default")),
        (KEY, resource("Secret", KEY.name, data="AQ==")),
    ):
        copies, hold = of_global(is_known=known)
        judgement = copies.judge(VIEW, complete(sent.kind, sent))
        assert bool(hold.summary()) is not known
        assert (stored.key in {change.key for change in judgement.changes}) is known


def test_an_unknown_global_deletes_nothing_but_adds() -> None:
    new = replace(TIMEOUT, name="t2")
    copies, _ = of_global(is_known=False)
    judgement = copies.judge(VIEW, complete("MeshTimeout", new))
    assert [change.key for change in judgement.changes] == [new.key]
    assert judgement.held is not None and judgement.held.names == ("default/t1",)
    allowed = copies.retry(VIEW, "MeshTimeout", allowed=1)
    assert (allowed.changes[-1].key, allowed.changes[-1].new) == (TIMEOUT.key, None)


def test_a_mesh_with_proxies_is_not_deleted_without_a_question() -> None:
    """It may be the only one, so that its number is not suspicious."""
    held = ReceivedCopies(FromGlobal()).judge(VIEW, complete("Mesh"))
    assert held.held is not None and not held.changes
    unused, copies = View.of([MESH]), ReceivedCopies(FromGlobal())
    copies.judge(unused, complete("Mesh"))
    copies.settle()
    assert copies.retry(unused, "Mesh").changes


def test_the_removal_of_a_mesh_with_proxies_waits_for_the_operator() -> None:
    copies = ReceivedCopies(FromGlobal())
    copies.settle()
    judged = copies.judge(VIEW, Message("Mesh", (), (MESH.key,)))
    assert judged.held is not None and not judged.changes
    assert [change.key for change in copies.retry(VIEW, "Mesh", allowed=1).changes] == [MESH.key]


def test_running_proxies_switch_mtls_in_steps() -> None:
    changes = ReceivedCopies(FromGlobal()).judge(VIEW, complete("Mesh", resource("Mesh", "default"))).changes
    assert [change.key.name for change in changes] == ["mtls-rollout.default", "default"]
    assert (
        len(
            ReceivedCopies(FromGlobal())
            .judge(View.of([MESH]), complete("Mesh", resource("Mesh", "default")))
            .changes
        )
        == 1
    )


def test_a_kind_that_the_new_release_of_global_lacks_is_kept() -> None:
    """Kuma 3.0 answers for a removed kind as if all of its resources had been deleted."""
    gateway = resource("MeshGateway", "edge", selectors=[{"match": {"kuma.io/service": "edge"}}])
    rules, stored = FromGlobal(), View.of([MESH, gateway])
    assert list(rules.owned("MeshGateway", stored)) == [gateway]
    rules.version = (3, 0, 1)
    assert not list(rules.owned("MeshGateway", stored))
    assert list(rules.owned("Mesh", stored)) == [MESH]


def test_keys_for_tokens_of_zone_proxies_are_kept() -> None:
    """Kuma 3.0 does not send them any more, and ingresses and egresses still use such tokens."""
    key = replace(
        decode({"type": "GlobalSecret", "name": "zone-token-signing-public-key-1", "data": "AA=="}),
        labels={ORIGIN: "global"},
    )
    rules = FromGlobal()
    assert list(rules.owned("GlobalSecret", View.of([key])))
    rules.version = (3, 0, 1)
    assert not list(rules.owned("GlobalSecret", View.of([key])))
