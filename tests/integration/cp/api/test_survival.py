"""Random valid resources of every kind come back as they were written: from GET, a watch, a snapshot, a backup."""

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import orjson
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from chaos.hostile.samples import WRITTEN, valid_documents
from chaos.stored_resources import resource
from cp.process.worker import Worker
from cp.runtime.settings.loader import load
from mesh.documents.codec import decode
from mesh.kinds.base import Kind
from mesh.kinds.services.slots import SLOTS_LABEL
from mesh.redaction import redacted_document
from mesh.registry import KINDS
from raftmesh_base.json_types import Json
from raftstore.service.backup import restore
from raftstore.service.embedded import EmbeddedStore
from raftstore.settings import StoreConfig
from tests.support.cp.worker import ENVIRON

NODE = "cp-1"
MESH = {"type": "Mesh", "name": "default", "skipCreatingInitialPolicies": ["*"]}


class Served:
    """A control plane on a directory, and a client of it."""

    def __init__(self, store: EmbeddedStore, worker: Worker, session: aiohttp.ClientSession) -> None:
        self.store = store
        self._session = session
        self._base = f"http://127.0.0.1:{worker.ports['apiServer.http.port']}"

    @staticmethod
    @contextlib.asynccontextmanager
    async def on(directory: Path) -> AsyncIterator[Served]:
        store = await EmbeddedStore.open(StoreConfig(NODE, str(directory)))
        # Random policies need not be enforceable.
        environ = ENVIRON | {"RAFTMESH_DEFAULTS_SECURITY_PROFILE": "compatible"}
        worker = Worker(load(None, environ).config, store)
        try:
            await worker.start()
            async with aiohttp.ClientSession() as session:
                yield Served(store, worker, session)
            assert (await worker.context.view_check.check()).consistent
            assert not worker.context.view_check._unlike, (
                "stored as this release writes it, so hashes are enough"
            )
        finally:
            await worker.stop()
            await store.close()

    async def put(self, kind: Kind, document: Json) -> int:
        async with self._session.put(self._base + path_of(kind, document), json=document) as response:
            assert response.status in (200, 201), (document, await response.text())
            return int(response.headers["X-Raftmesh-Index"])

    async def get(self, kind: Kind, document: Json) -> Json:
        async with self._session.get(self._base + path_of(kind, document)) as response:
            assert response.status == 200, await response.text()
            found: Json = await response.json()
            return found

    async def watched(self, after: int, names: dict[str, str]) -> dict[str, Json]:
        """The resources of these names, by kind, as soon as each was told of."""
        found: dict[str, Json] = {}
        async with self._session.get(f"{self._base}/history?watch=true&since={after}") as response:
            async for line in response.content:
                if line.startswith(b"data: "):
                    events = orjson.loads(line.removeprefix(b"data: ")).get("events", ())
                    found |= {
                        event["type"]: event["resource"]
                        for event in events
                        if event["name"] == names.get(event["type"])
                    }
                if len(found) == len(names):
                    return found
        raise AssertionError("the watch ended")


def path_of(kind: Kind, document: Json) -> str:
    prefix = "/meshes/default" if kind.scope == "mesh" else ""
    return f"{prefix}/{kind.path}/{document['name']}"


def written(document: Json) -> Json:
    """What a client wrote of a resource. The status, the services of an ingress, and the state, identities and slots
    of a MeshService are the control plane's, which writes them at any time."""
    computed = ("status", "modificationTime", "availableServices")
    found = {name: value for name, value in document.items() if name not in computed}
    if document["type"] == "MeshService":
        found["spec"] = {k: v for k, v in found["spec"].items() if k not in ("state", "identities")}
        found["labels"] = {k: v for k, v in found.get("labels", {}).items() if k != SLOTS_LABEL}
    return found


async def told(served: Served, documents: dict[str, Json]) -> dict[str, Json]:
    return {name: written(await served.get(KINDS[name], each)) for name, each in documents.items()}


async def survives(documents: dict[str, Json], directory: Path) -> None:
    async with Served.on(directory / "a") as served:
        begun = await served.put(KINDS["Mesh"], MESH)
        # After a MeshIdentity, a Dataplane that it does not select would be refused.
        for name in sorted(documents, key=lambda name: name == "MeshIdentity"):
            await served.put(KINDS[name], documents[name])
        found = await told(served, documents)
        for name, document in documents.items():
            assert decode(found[name]).spec == resource(written(document), "default").spec
        names = {kind: document["name"] for kind, document in documents.items()}
        watched = await asyncio.wait_for(served.watched(begun, names), 60.0)
        for name, each in watched.items():
            # What secrets hold, and other keys, are not in the log of changes.
            hidden = {"data"} if KINDS[name].admin_only else set()
            shown = redacted_document(found[name])
            expected = {key: value for key, value in shown.items() if key not in hidden}
            assert {key: value for key, value in written(each).items() if key not in hidden} == expected
        await served.store.run(served.store.core.admin.snapshot())
        with (directory / "backup").open("wb") as file:
            async for chunk in served.store.backup():
                file.write(chunk)
    restore(directory / "backup", directory / "b", cluster_id=NODE, node_id=NODE, voters=[NODE])
    for place in ("a", "b"):  # from the snapshot and the log, and from the backup
        async with Served.on(directory / place) as served:
            assert await told(served, documents) == found


# Each example starts a control plane three times, so a failing one is shown as it was found.
@pytest.mark.slow
@settings(
    max_examples=4,
    phases=[Phase.explicit, Phase.generate],
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
@given(st.fixed_dictionaries({kind.name: valid_documents(kind, kind.name.lower()) for kind in WRITTEN}))
@pytest.mark.long
def test_what_is_written_comes_back(documents: dict[str, Json]) -> None:
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(survives(documents, Path(directory)))
