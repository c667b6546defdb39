"""What peers tell each other beside Raft: what is refused, and what is only a cache."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from cryptography import x509

from raftstore.membership import join_protocol
from raftstore.net.certificate_parts import new_ec_key
from raftstore.net.certificates import create_ca, issue
from raftstore.replica.asyncio_replica import Replica
from raftstore.service.embedded import EmbeddedStore
from raftstore.settings import StoreConfig
from raftstore.state.membership_record import Refused


@pytest.fixture
async def replica(tmp_path: Path) -> AsyncIterator[Replica]:
    store = await EmbeddedStore.open(StoreConfig(node_id="n1", data_dir=str(tmp_path / "data")))
    yield store.replica
    await store.close()


@pytest.mark.parametrize(
    "known", [{"n2": "nowhere"}, {"n2": 5}, {"n2": "h" * 1000 + ":1"}, {"a b": "h:1"}, {"n" * 64: "h:1"}]
)
async def test_addresses_that_can_be_none_are_a_fault_of_the_peer(
    replica: Replica, known: dict[str, object]
) -> None:
    """ValueError is what the transport cuts a link for."""
    before = dict(replica.core.addresses.known)
    with pytest.raises(ValueError, match=r"HOST:PORT|characters|node id"):
        replica.core.admin.frame("n2", "addresses", ("addresses", known))  # type: ignore[arg-type]
    assert replica.core.addresses.known == before


async def test_addresses_are_learned_also_when_they_cannot_be_kept(replica: Replica, tmp_path: Path) -> None:
    (tmp_path / "data" / "addresses.tmp").mkdir()
    assert replica.core.admin.frame("n2", "addresses", ("addresses", {"n3": "h3:1"}))
    assert replica.core.addresses.known["n3"] == "h3:1"
    assert not (tmp_path / "data" / "addresses.json").exists()


@pytest.mark.parametrize("request_", ["[" * 60_000, "{", "[]", '"' + "x" * 70_000 + '"'])
async def test_a_request_to_join_that_is_none(replica: Replica, request_: str) -> None:
    with pytest.raises(Refused, match="JSON object"):
        await replica.admin.join(request_)


async def test_who_joins_gets_a_certificate_for_its_address_and_the_settings(tmp_path: Path) -> None:
    create_ca(tmp_path / "tls")
    issue(tmp_path / "tls", "n1")
    config = StoreConfig(
        node_id="n1",
        data_dir=str(tmp_path / "data"),
        listen="127.0.0.1:0",
        peers={"n1": "127.0.0.1:1"},
        tls_dir=str(tmp_path / "tls"),
        shared_settings='{"zone": "east"}',
    )
    store = await EmbeddedStore.open(config)
    try:
        token = join_protocol.parse_token(await store.replica.admin.token(False, "", 60.0))
        key = new_ec_key()
        request = join_protocol.make_request(token, "n2", "10.0.0.2:5683", key)
        answer = json.loads(await store.replica.admin.join(json.dumps(request)))
        _, certificate, _ = join_protocol.check_response(token, "n2", key, answer)
    finally:
        await store.close()
    assert answer["settings"] == '{"zone": "east"}'
    names = x509.load_pem_x509_certificate(certificate).extensions.get_extension_for_class(
        x509.SubjectAlternativeName
    )
    assert "10.0.0.2" in map(str, names.value.get_values_for_type(x509.IPAddress))
