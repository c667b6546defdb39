"""Which tokens admit a replica, and under which ID and address."""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from chaos.stored_resources import view_of
from cp.auth.issued.records import keys_of, record_of
from cp.auth.tokens import USER, InvalidToken, issue, key_document, new_key, user_claims, verify
from cp.membership.admission import KEYS, ReplicaGrant, obstacles, registration, verify_token
from mesh.documents.codec import decode_value
from mesh.resource import ResourceKey
from mesh.view import View
from raftmesh_api.cluster import JoinRequest
from raftstore.port import Member
from raftstore.types import Put

GRANT = ReplicaGrant("ca", uses=1, is_voter=True)
CLAIMS = GRANT.claims() | {"jti": "first", "exp": 100}
LEADER = Member("a", "a:1", "leader", True)
REQUEST = JoinRequest("", "b", "b:1", "secret", "")


def after_admission() -> View:
    writes = registration(View.empty(), [LEADER], CLAIMS, REQUEST, 0).writes
    return view_of(
        decode_value(ResourceKey(*put.key), put.value, 1, 0, 0) for put in writes if isinstance(put, Put)
    )


@pytest.mark.slow
def test_a_token_is_good_for_one_purpose_cluster_and_time() -> None:
    view = view_of([key_document(USER, new_key())])
    token = issue(view, KEYS, GRANT.claims(), 1000, 60)
    record = record_of(verify_token(view, token, "ca", 1000))
    assert (record.type, record.name, keys_of(record)) == ("replica", "", USER)
    with pytest.raises(InvalidToken, match="expired"):
        verify_token(view, token, "ca", 2000)
    with pytest.raises(InvalidToken, match="another cluster"):
        verify_token(view, token, "restored", 1000)
    with pytest.raises(InvalidToken, match="this is a join token"):
        verify(view, USER, token, 1000)
    with pytest.raises(InvalidToken, match="another type"):
        verify_token(view, issue(view, USER, user_claims("jane", []), 1000, 60), "ca", 1000)


def test_a_repeated_request_is_not_another_use() -> None:
    members = [LEADER, Member("b", "b:1", "observer", False)]
    assert not list(obstacles(after_admission(), members, CLAIMS, REQUEST))
    (reason,) = obstacles(after_admission(), members, CLAIMS, JoinRequest("", "c", "c:1", "other", ""))
    assert "limit of uses (1)" in reason


def test_no_id_is_given_twice() -> None:
    claims = CLAIMS | {"jti": "second"}
    for members, request in (
        ([LEADER], replace(REQUEST, node_id="a")),
        ([LEADER], replace(REQUEST, secret="other")),
        ([LEADER, Member("b", "b:1", "unknown", False)], REQUEST),
        ([LEADER, Member("b", "b:1", "observer", True)], REQUEST),
    ):
        (reason,) = obstacles(after_admission(), members, claims, request)
        assert "already a member" in reason


def test_only_a_new_voter_takes_the_address_of_a_lost_one() -> None:
    lost = Member("c", REQUEST.address, "unknown", False)
    of_observer = CLAIMS | replace(GRANT, is_voter=False).claims()
    assert not list(obstacles(View.empty(), [LEADER, lost], CLAIMS, REQUEST))
    assert list(obstacles(View.empty(), [LEADER, lost], of_observer, REQUEST))
    assert list(obstacles(View.empty(), [LEADER, dataclasses.replace(lost, connected=True)], CLAIMS, REQUEST))
