"""Join tokens: what each side believes, and what neither lets through."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from raftstore.errors import Unavailable
from raftstore.membership import join_protocol
from raftstore.membership.join_protocol import BadResponse, Grant, Token
from raftstore.net.certificate_parts import new_ec_key
from raftstore.net.certificates import BadCertificate, cluster_id, create_ca, save_node, sign_request
from raftstore.state.membership_record import Refused

NOW_MS = 1_000_000
VOTERS = {"n1": "10.0.0.1:5683"}


@pytest.fixture
def tls(tmp_path: Path) -> Path:
    create_ca(tmp_path / "tls")
    return tmp_path / "tls"


@pytest.fixture
def token(tls: Path) -> Token:
    return join_protocol.new_token(cluster_id(tls / "ca.pem"))


def grant_of(token: Token, **changed: Any) -> Grant:
    return replace(Grant(token.key, NOW_MS + 1, voter=False), **changed)


def test_a_token_survives_its_text(token: Token) -> None:
    assert join_protocol.parse_token(f" {token.text()}\n") == token
    assert token.secret not in grant_of(token).encode().decode()


@pytest.mark.parametrize(
    "text", ["", "rmj1", "rmj1.a.b.c", "rmj2." + "0" * 16 + "." + "0" * 64 + "." + "0" * 32]
)
def test_what_is_no_token_is_refused(text: str) -> None:
    with pytest.raises(Refused, match="raftmesh cluster token"):
        join_protocol.parse_token(text)


def test_the_whole_way(tls: Path, token: Token, tmp_path: Path) -> None:
    key, grant = new_ec_key(), grant_of(token)
    request = join_protocol.make_request(token, "n4", "10.0.0.4:5683", key)
    assert join_protocol.check_request(request, grant, NOW_MS)[:2] == ("n4", "10.0.0.4:5683")
    answer = join_protocol.make_response(grant, *join_protocol.sign(str(tls), request, "n4"), VOTERS)
    ca, certificate, voters = join_protocol.check_response(token, "n4", key, answer)
    assert ca == (tls / "ca.pem").read_bytes() and voters == VOTERS
    assert x509.load_pem_x509_certificate(certificate).public_key() == key.public_key()


def test_the_secret_is_in_nothing_that_travels(tls: Path, token: Token) -> None:
    assert token.secret not in str(join_protocol.make_request(token, "n4", "a:1", new_ec_key()))


def test_requests_that_are_refused(token: Token) -> None:
    request = join_protocol.make_request(token, "n4", "a:1", new_ec_key())
    other = join_protocol.new_token(token.cluster_id)
    for bad, grant, why in [
        (request, None, "unknown"),
        (request, grant_of(other), "not authenticated"),
        (request | {"node": "n5"}, grant_of(token), "not authenticated"),
        (request | {"mac": "ä"}, grant_of(token), "not authenticated"),
        ({}, grant_of(token), "not authenticated"),
        (request, grant_of(token, expires_ms=NOW_MS - 1), "expired"),
        (request, grant_of(token, node_id="n9"), "for n9, not for n4"),
        (request, grant_of(token, used_by="another"), "already used"),
    ]:
        with pytest.raises(Refused, match=why):
            join_protocol.check_request(bad, grant, NOW_MS)


def test_half_a_character_in_a_request(tls: Path, token: Token) -> None:
    request = join_protocol.make_request(token, "n4", "10.0.0.4:5683", new_ec_key())
    with pytest.raises(Refused, match="not authenticated"):
        join_protocol.check_request(request | {"mac": "\ud800"}, grant_of(token), NOW_MS)
    with pytest.raises(Refused, match="certificate request"):
        join_protocol.sign(str(tls), request | {"csr": "\ud800"}, "n4")
    with pytest.raises(Refused, match="address"):
        join_protocol.sign(str(tls), request | {"address": "m\u00fcller.test:5683"}, "n4")


def test_the_same_request_again_is_answered_again(token: Token) -> None:
    request, grant = join_protocol.make_request(token, "n4", "a:1", new_ec_key()), grant_of(token)
    mark = join_protocol.check_request(request, grant, NOW_MS)[2]
    assert join_protocol.check_request(request, join_protocol.used(grant, mark), NOW_MS + 10_000)[2] == mark


def test_answers_that_are_not_the_clusters(tls: Path, token: Token, tmp_path: Path) -> None:
    key, grant = new_ec_key(), grant_of(token)
    request = join_protocol.make_request(token, "n4", "a:1", key)
    ca, certificate = join_protocol.sign(str(tls), request, "n4")
    create_ca(tmp_path / "evil")
    evil_ca, evil = join_protocol.sign(str(tmp_path / "evil"), request, "n4")
    foreign = join_protocol.sign(
        str(tls), join_protocol.make_request(token, "n4", "a:1", new_ec_key()), "n4"
    )[1]
    for answer, why in [
        (
            join_protocol.make_response(grant, ca, certificate, VOTERS, "{}")
            | {"settings": '{"mode": "global"}'},
            "not from the join token",
        ),
        (
            join_protocol.make_response(grant, ca, certificate, VOTERS) | {"voters": {}},
            "not from the join token",
        ),
        (join_protocol.make_response(grant, evil_ca, evil, VOTERS), "CA .* not the join token"),
        (join_protocol.make_response(grant, ca, evil, VOTERS), "not issued by that CA"),
        (join_protocol.make_response(grant, ca, foreign, VOTERS), "not issued by that CA"),
        (join_protocol.make_response(grant, ca, "no pem", VOTERS), "cannot be read"),
        ({}, "not from the join token"),
    ]:
        with pytest.raises(BadResponse, match=why):
            join_protocol.check_response(token, "n4", key, answer)


def test_without_the_cas_key_another_replica_must_be_asked(tls: Path, token: Token) -> None:
    request = join_protocol.make_request(token, "n4", "a:1", new_ec_key())
    (tls / "ca.key").unlink()
    for directory in (str(tls), ""):
        with pytest.raises(Unavailable, match=r"no ca\.key"):
            join_protocol.sign(directory, request, "n4")


@pytest.mark.parametrize(
    "csr", [b"", b"-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----"]
)
def test_a_certificate_request_that_is_none(tls: Path, csr: bytes) -> None:
    with pytest.raises(BadCertificate, match="certificate request"):
        sign_request(tls, "n4", csr)


def test_another_clusters_ca_is_not_replaced(tls: Path, tmp_path: Path) -> None:
    save_node(tmp_path / "new", "n4", b"ca", b"cert", b"key")
    assert (tmp_path / "new" / "n4.key").stat().st_mode & 0o777 == 0o600
    with pytest.raises(BadCertificate, match="another cluster"):
        save_node(tls, "n4", b"ca", b"cert", b"key")
