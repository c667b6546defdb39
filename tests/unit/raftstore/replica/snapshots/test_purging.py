"""After a purge, no file of any replica contains an overwritten value, and nothing else is lost."""

from pathlib import Path

import pytest

from raftstore.replica.snapshots.purging import REQUEST, receipt_key
from raftstore.types import Put, Txn
from tests.support.raftstore.replicas import Replicas, put, read

OLD = b"a value that was overwritten"


def holding(root: Path) -> set[str]:
    return {path.parent.name for path in root.rglob("*") if path.is_file() and OLD in path.read_bytes()}


@pytest.mark.slow
async def test_a_purge_erases_old_values_even_on_a_replica_that_was_down(tmp_path: Path) -> None:
    replicas = Replicas(tmp_path, 3)
    await replicas.start()
    one, written = replicas.running["n1"], []

    async def write_until_purged(*ids: str) -> None:
        for node_id in ids:
            while (receipt := one.core.machine.state.get(receipt_key(node_id))) is None or not receipt.value:
                written.append(await one.submit(put(f"w{len(written)}"), timeout_s=60))
                assert len(written) < 50_000, f"{node_id} does not purge"

    try:
        await one.submit(put("secret", OLD), timeout_s=60)
        for replica in replicas.running.values():
            await replica.read_index(timeout_s=60)
            await replica.run(replica.core.admin.snapshot())
        await replicas.stop("n3")
        await one.submit(put("secret", b"new"), timeout_s=60)
        await one.submit(Txn((Put(REQUEST, b""),)), timeout_s=60)
        await write_until_purged("n1", "n2")
        assert [holding(tmp_path / each) for each in ("n1", "n2", "n3")] == [
            set(),
            set(),
            {"wal", "snapshots"},
        ]
        await replicas.start("n3")
        await write_until_purged("n3")
        await replicas.close()
        assert not holding(tmp_path)
        await replicas.start()
        for replica in replicas.running.values():
            await replica.read_index(timeout_s=60)
            records, _ = await read(replica, written[-1].index)
            assert records["secret"] == b"new" and records.keys() >= {f"w{n}" for n in range(len(written))}
    finally:
        await replicas.close()
