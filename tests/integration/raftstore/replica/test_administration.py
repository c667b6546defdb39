"""What peers tell each other beside Raft: what is refused, and what is only a cache."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftstore.replica.asyncio_replica import Replica
from raftstore.service.embedded import EmbeddedStore
from raftstore.settings import StoreConfig


@pytest.fixture
async def replica(tmp_path: Path) -> AsyncIterator[Replica]:
    store = await EmbeddedStore.open(StoreConfig(node_id="n1", data_dir=str(tmp_path / "data")))
    yield store
    await store.close()


@pytest.mark.parametrize(
    "known", [{"n2": "nowhere"}, {"n2": 5}, {"n2": "h" * 1000 + ":1"}, {"a b": "h:1"}, {"n" * 64: "h:1"}]
)
async def test_invalid_addresses_from_a_peer_are_rejected(replica: Replica, known: dict[str, object]) -> None:
    """ValueError is what the transport cuts a link for."""
    before = dict(replica.core.addresses.known)
    with pytest.raises(ValueError, match=r"HOST:PORT|characters|node id"):
        replica.core.admin.frame("n2", "addresses", ("addresses", known))  # type: ignore[arg-type]
    assert replica.core.addresses.known == before


async def test_peer_addresses_are_updated_in_memory_even_if_saving_them_fails(
    replica: Replica, tmp_path: Path
) -> None:
    cache = tmp_path / "data" / "addresses.json"
    cache.unlink(missing_ok=True)
    cache.mkdir()
    assert replica.core.admin.frame("n2", "addresses", ("addresses", {"n3": "h3:1"}))
    assert replica.core.addresses.known["n3"] == "h3:1"
    assert not cache.is_file()
