"""Suite `kds`: a Global and two zones are connected, and every store must become as its golden has it."""

import contextlib
import socket
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

from chaos.waiting import Timeout, eventually
from cp.zones import reports
from cp.zones.global_server import ZoneServer
from cp.zones.queries.serving import ZoneQueryServer
from cp.zones.zone_side import ZoneSide
from mesh.documents.codec import to_document
from mesh.registry import KINDS
from tests.conformance.cases import legacy_kind, read_documents
from tests.conformance.policy_cases import suite_folder
from tests.conformance.score import Score, differences
from tests.conformance.seam import GLOBAL, Seam, resource_of, running
from tests.support.cp.runtime.controllers import run_controller

ZONES = ("zone-1", "zone-2")
SETTLED_S = 30.0
PLAIN = {
    "RAFTMESH_MULTIZONE_GLOBAL_KDS_TLS_ENABLED": "false",
    "RAFTMESH_MULTIZONE_GLOBAL_KDS_AUTH_TYPE": "none",
    "RAFTMESH_MULTIZONE_GLOBAL_KDS_ZONE_INSIGHT_FLUSH_INTERVAL": "1s",
}
TIMES = ("creationTime", "modificationTime")
# They name processes and connections, which Kuma's test does not record.
CONNECTIONS = ("envoyAdminStreams", "kdsStreams", "subscriptions")
# Records of the control plane itself have no path, or are secrets that never travel.
SHOWN = [kind for kind in KINDS.values() if kind.path and kind.name != "GlobalSecret"]

type Documents = dict[tuple[str, str, str], dict[str, Any]]


async def test_kds() -> None:
    score = Score("kds")
    for folder in sorted(path for path in suite_folder("kds").iterdir() if path.is_dir()):
        with score.case(folder.name):
            await _check(folder, score)
    score.finish()


async def _check(folder: Path, score: Score) -> None:
    given = {name: read_documents((folder / f"{name}.input.yaml").read_text()) for name in ("global", *ZONES)}
    if legacy := legacy_kind([each for documents in given.values() for each in documents]):
        score.skip(legacy)
        return
    wanted = {name: _by_key(read_documents((folder / f"{name}.golden.yaml").read_text())) for name in given}
    async with connected(given) as stores:
        with contextlib.suppress(Timeout):
            await eventually(lambda: not _faults(stores, wanted), within_s=SETTLED_S, poll_s=0.2)
        faults = _faults(stores, wanted)
    score.judge(folder.name, faults)


@asynccontextmanager
async def connected(given: dict[str, list[dict[str, Any]]]) -> AsyncIterator[dict[str, Seam]]:
    """The three control planes, each with its resources, connected while the block lasts."""
    async with AsyncExitStack() as stack:
        port = await stack.enter_async_context(_listening())
        stores = {"global": await stack.enter_async_context(running(**GLOBAL, **PLAIN))}
        for zone in ZONES:
            environ = {
                "RAFTMESH_MULTIZONE_ZONE_NAME": zone,
                "RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS": f"grpc://127.0.0.1:{port.getsockname()[1]}",
            }
            stores[zone] = await stack.enter_async_context(running(**environ))
        for name, store in stores.items():
            await store.preload(resource_of(document) for document in given[name])
        worker = stores["global"].worker
        server = ZoneServer(worker.config, worker.store, worker.live, worker.resources)
        await server.start(port)
        checks = partial(run_controller, reports.CONTROLLER, worker.store, worker.live, server.reporter)
        worker.background.keep("zone-links", checks)
        stack.push_async_callback(server.stop)
        for zone in ZONES:
            worker = stores[zone].worker
            side = ZoneSide(
                worker.config, worker.store, worker.live, worker.resources, zone, ZoneQueryServer()
            )
            worker.background.keep("link with Global", partial(side.run, worker.leadership))
            stack.push_async_callback(side.stop)
        yield stores


@asynccontextmanager
async def _listening() -> AsyncIterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


def _faults(stores: dict[str, Seam], wanted: dict[str, Documents]) -> list[str]:
    faults = []
    for name, store in stores.items():
        view = store.worker.live.view
        got = _by_key(to_document(resource) for kind in SHOWN for resource in view.list(kind.name))
        for key in sorted(got.keys() | wanted[name].keys()):
            found = differences(got.get(key), wanted[name].get(key))
            faults += [f"  {name}: {'/'.join(key)}{fault.strip()}" for fault in found]
    return faults


def _by_key(documents: Iterable[dict[str, Any]]) -> Documents:
    return {(each["type"], each.get("mesh", ""), each["name"]): _normal(each) for each in documents}


def _normal(document: dict[str, Any]) -> dict[str, Any]:
    dropped = TIMES + CONNECTIONS if document["type"] == "ZoneInsight" else TIMES
    normal = {name: value for name, value in document.items() if name not in dropped}
    if "healthCheck" in normal:
        normal["healthCheck"] = {"time": "0001-01-01T00:00:00Z"}
    return normal
