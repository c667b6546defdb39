"""A cluster of one in this process."""

from pathlib import Path

import pytest

from raftstore.errors import DataDirInUse, Unavailable
from raftstore.service.embedded import EmbeddedStore
from raftstore.settings import BadConfig, StoreConfig
from raftstore.types import Absent, Key, Txn
from tests.support.raftstore.replicas import put, read


def config(root: Path, **changed: object) -> StoreConfig:
    return StoreConfig(**{"node_id": "n1", "data_dir": str(root / "data"), **changed})  # type: ignore[arg-type]


async def test_store_is_writable_after_open_and_persists_across_restarts(tmp_path: Path) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    outcome = await store.submit(put("a", b"1"))
    assert await store.read_index() >= outcome.index
    await store.close()
    again = await EmbeddedStore.open(config(tmp_path))
    records, _ = await read(again, outcome.index)
    assert records == {"a": b"1"} and (await again.status()).role == "leader"
    await again.close()


async def test_a_transaction_retried_after_a_restart_returns_its_original_outcome(tmp_path: Path) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    txn = Txn(put("a").writes, (Absent(Key("Thing", "default", "a")),), request_id="r1")
    first = await store.submit(txn)
    await store.run(store.core.admin.snapshot())
    await store.close()
    again = await EmbeddedStore.open(config(tmp_path))
    assert await again.submit(txn) == first and first.applied
    await again.close()


async def test_opening_a_data_directory_that_is_in_use_raises(tmp_path: Path) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    with pytest.raises(DataDirInUse):
        await EmbeddedStore.open(config(tmp_path))
    await store.close()


async def test_an_embedded_store_rejects_a_configuration_with_peers(tmp_path: Path) -> None:
    with pytest.raises(BadConfig, match="cluster of one"):
        await EmbeddedStore.open(config(tmp_path, peers={"n2": "h:1"}, tls_dir="x"))


async def test_calls_on_a_closed_store_raise_unavailable(tmp_path: Path) -> None:
    store = await EmbeddedStore.open(config(tmp_path))
    await store.close()
    await store.close()
    with pytest.raises(Unavailable):
        await store.submit(put("a"))
    with pytest.raises(Unavailable):
        await store.read_index()
