"""Changes for the audit trail, and what it stores."""

import re
from compression import zstd

from chaos.memory.store import MemoryStore
from cp.trail.filters import Filter
from raftstore.types import Revision, Scope
from tests.support.cp.worker import Api

ZSTD_MAGIC = re.escape(b"\x28\xb5\x2f\xfd")


def timeout(name: str, seconds: int = 1, mesh: str = "default"):
    to = [{"targetRef": {"kind": "Mesh"}, "default": {"idleTimeout": f"{seconds}s"}}]
    return {"type": "MeshTimeout", "mesh": mesh, "name": name, "spec": {"to": to}}


async def put_timeout(api: Api, name: str, seconds: int = 1, reason: str = "", **headers: str) -> int:
    headers = headers | ({"X-Raftmesh-Reason": reason} if reason else {})
    answer = await api.put(f"/meshes/default/meshtimeouts/{name}", timeout(name, seconds), headers=headers)
    assert answer.status in (200, 201), answer.text
    return answer.index


async def revisions(api: Api, **wanted) -> list[Revision]:
    """Oldest first."""
    return [each async for each in api.worker.trail.revisions(Filter(**wanted), newest_first=False)]


def readable_trail(store: MemoryStore) -> bytes:
    """All that someone without keys can read in the trail's records."""
    values = [record.value for record in store.state.scan(Scope("trail"))]
    frames = [value[found.start() :] for value in values for found in re.finditer(ZSTD_MAGIC, value)]
    return b"".join([*values, *(zstd.ZstdDecompressor().decompress(frame) for frame in frames)])
