"""A single replica becomes a member, and keeps its certificate valid."""

from __future__ import annotations

import datetime
from pathlib import Path

import pytest
from cryptography import x509

from cp.enrollment.addresses import own_url
from cp.membership.files import check_log_is_kept, found_cluster, renew_certificate
from cp.pki.certificates.server_tls import self_signed_files, server_files
from cp.pki.certificates.x509 import host_names, is_issued_by
from cp.runtime.settings.loader import load
from cp.runtime.settings.ports import StoreUnusable
from cp.runtime.settings.schema import Config


def settings(directory: Path, **environ: str) -> Config:
    return load(None, {"RAFTMESH_RAFT_DATA_DIR": str(directory), **environ}).config


def served(config: Config) -> x509.Certificate:
    return x509.load_pem_x509_certificate(server_files(config)[0].read_bytes())


@pytest.fixture
def member(tmp_path: Path) -> Config:
    single = settings(tmp_path, RAFTMESH_RAFT_LISTEN="0.0.0.0:0", RAFTMESH_RAFT_ADVERTISE="cp.test:5683")
    server_files(single)
    found_cluster(single)
    return settings(tmp_path)


def test_the_first_member_keeps_its_log_and_the_trust_of_its_clients(member: Config) -> None:
    self_signed = x509.load_pem_x509_certificate(self_signed_files(member)[0].read_bytes())
    assert is_issued_by(served(member), self_signed)
    assert set(host_names(served(member))) > set(host_names(self_signed))
    assert (member.raft.cluster_id, member.embedded) == ("cp-1", False)
    assert own_url(member, "api") == "https://cp.test:5682"


@pytest.mark.parametrize(("days", "is_renewed"), [(1, False), (61, True), (400, True)])
def test_a_certificate_is_renewed_when_it_is_due_or_expired(
    member: Config, days: int, is_renewed: bool
) -> None:
    before = served(member)
    renew_certificate(member, datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days))
    assert (served(member) != before) == is_renewed


def test_a_certificate_follows_the_advertised_address(member: Config, tmp_path: Path) -> None:
    moved = settings(tmp_path, RAFTMESH_RAFT_ADVERTISE="[2001:db8::7]:5683")
    renew_certificate(moved, datetime.datetime.now(datetime.UTC))
    assert own_url(moved, "proxies") == "https://[2001:db8::7]:5678"


def test_a_member_without_its_log_does_not_start(member: Config) -> None:
    with pytest.raises(StoreUnusable, match="but not its log"):
        check_log_is_kept(member)
