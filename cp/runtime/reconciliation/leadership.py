"""Whether this replica leads: controllers that only save work run on the leader."""

from __future__ import annotations

from raftstore.errors import StoreError
from raftstore.port import Store


async def leads(store: Store) -> bool:
    """Whether this replica is the leader, with a quorum."""
    try:
        status = await store.status()
    except StoreError:
        return False
    return status.role == "leader" and status.has_quorum
