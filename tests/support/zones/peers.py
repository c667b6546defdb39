"""Control planes of Kuma and raftmesh as processes, linked in any combination.

KUMA_CP: path of a kuma-cp of version 2.14. KUMA_CP_3: of one of version 3.0.

    async with linked(directory, "raftmesh", east="2", west="3") as world:

A program is named by `raftmesh`, `2` or `3`. All state of Kuma is in memory, so a restart loses it.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from chaos.fault_proxy import FaultProxy
from cp.net.api_client import FAILURES
from dp.ports import free_ports
from mesh.registry import KINDS
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import HOST, Cluster
from raftmesh.demo.processes import Process
from raftmesh.demo.scenario import until
from tests.support.process.kuma_zones import kuma_process
from tests.support.zones.relay import Relay

RAFTMESH = "raftmesh"
# Global and one zone.
PAIRS = ((RAFTMESH, "2"), (RAFTMESH, "3"), ("2", RAFTMESH), ("3", RAFTMESH))
STEP_S = 90.0
_PAGE = 1_000


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """One process. program: see the module. address: of its API. data: what a restart without state deletes."""

    name: str
    program: str
    process: Process
    address: str
    client: Api
    data: Path | None = None

    async def put(self, document: Mapping[str, Any]) -> None:
        """Write a resource; its path follows from the document."""
        await self.client.put(self.address, path_of(document), document)

    async def delete(self, kind: str, name: str, mesh: str = "default") -> None:
        await self.client.delete(self.address, path_of({"type": kind, "name": name, "mesh": mesh}))

    async def documents(self, kind: str) -> list[dict[str, Any]]:
        """All resources of a kind; none while there is no answer."""
        found: list[dict[str, Any]] = []
        for path in await self._lists(kind):
            try:
                while True:
                    page = await self.client.get(
                        self.address, f"{path}?size={_PAGE}&offset={len(found) // _PAGE * _PAGE}"
                    )
                    found += page["items"]
                    if not page.get("next"):
                        break
            except (ApiError, *FAILURES):
                return []
        return found

    async def _lists(self, kind: str) -> Iterable[str]:
        """The paths under which the resources of a kind are listed. Kuma lists secrets by mesh."""
        if kind != "Secret":
            return [f"/{KINDS[kind].path}"]
        return [f"/meshes/{mesh['name']}/secrets" for mesh in await self.documents("Mesh")]

    async def names(self, kind: str) -> set[str]:
        """The display names of the resources of a kind."""
        return {
            (each.get("labels") or {}).get("kuma.io/display-name") or each["name"]
            for each in await self.documents(kind)
        }

    async def until_has(self, kind: str, *names: str) -> None:
        async def has() -> bool:
            return set(names) <= await self.names(kind)

        await until(f"{self.name} has {kind} {', '.join(names)}", has, STEP_S)

    async def until_lacks(self, kind: str, *names: str) -> None:
        async def lacks() -> bool:
            return not set(names) & await self.names(kind)

        await until(f"{self.name} lacks {kind} {', '.join(names)}", lacks, STEP_S)

    async def until_answers(self) -> None:
        async def answers() -> bool:
            try:
                await self.client.get(self.address, "/")
            except FAILURES:
                return False
            return True

        await until(f"{self.name} answers", answers, STEP_S)

    async def link(self, zone: str) -> dict[str, Any]:
        """The state of a link as raftmesh shows it; {} while there is none."""
        try:
            found: dict[str, Any] = await self.client.get(self.address, f"/zone-links/{zone}")
        except (ApiError, *FAILURES):
            return {}
        return found

    async def lose_state(self) -> None:
        """Stop the process and delete what it stored."""
        await self.process.stop()
        if self.data is not None:
            shutil.rmtree(self.data)


@dataclass(frozen=True, slots=True)
class Linked:
    """Global and its zones. wires: the connection of each zone."""

    top: ControlPlane
    zones: Mapping[str, ControlPlane]
    wires: Mapping[str, FaultProxy]

    def assert_connected(self) -> None:
        """Kuma ends a connection on which it cannot decode something, and then tries again for ever. Kuma 2.14 also
        does so if a write conflicts with one of its own, which may happen once."""
        accepted = {name: wire.accepted for name, wire in self.wires.items()}
        assert max(accepted.values()) <= 2, accepted

    @contextlib.asynccontextmanager
    async def cut_off(self, zone: str) -> AsyncIterator[None]:
        """The zone has no connection during the block, and has tried in vain to get one."""
        wire = self.wires[zone]
        target, accepted = wire.target, wire.accepted
        wire.redirect((HOST, 9))
        wire.reset()

        async def has_tried() -> bool:
            return wire.accepted > accepted

        await until(f"zone {zone} tries to connect again", has_tried, STEP_S)
        yield
        wire.redirect(target)

    async def let_in(self) -> None:
        """Zones of Kuma 2.14 cannot send a token."""
        if self.top.program == RAFTMESH:
            for name in self.zones:
                path = f"/zone-links/{name}/permissions"
                await self.top.client.put(
                    self.top.address, path, {"withoutToken": True, "from": ["127.0.0.0/8"]}
                )

    async def until_connected(self, zone: str) -> None:
        """Wait until both sides exchange resources."""
        side = self.top if self.top.program == RAFTMESH else self.zones[zone]

        async def connected() -> bool:
            if side.program == RAFTMESH:
                return bool((await side.link(zone)).get("connected"))
            return "default" in await side.names("Mesh")

        await until(f"zone {zone} is connected", connected, STEP_S)


def path_of(document: Mapping[str, Any]) -> str:
    """The path of a resource in the API."""
    kind = KINDS[document["type"]]
    mesh = f"/meshes/{document['mesh']}" if kind.scope == "mesh" else ""
    return f"{mesh}/{kind.path}/{document['name']}"


def program(name: str) -> str:
    """The path of a kuma-cp. Skips the test if it is not given."""
    variable = {"2": "KUMA_CP", "3": "KUMA_CP_3"}[name]
    if variable not in os.environ:
        pytest.skip(f"{variable}, the path of a real kuma-cp of line {name}, is not set")
    return os.environ[variable]


@contextlib.asynccontextmanager
async def linked(
    directory: Path, top: str, relay: Relay | None = None, /, **zones: str
) -> AsyncIterator[Linked]:
    """Global and its zones, by the programs that they run, once all have the mesh `default`. relay: before Global."""
    async with contextlib.AsyncExitStack() as stack:
        client = await stack.enter_async_context(Api())
        global_, port, ca = _global(directory, top, client)
        stack.push_async_callback(global_.process.kill)
        await global_.process.start()
        await global_.until_has("Mesh", "default")
        if relay is not None:
            port, ca = await stack.enter_async_context(relay.serving(port, ca)), None
        wires, found = {}, {}
        for name, runs in zones.items():
            wires[name] = FaultProxy((HOST, port))
            url = f"{'grpcs' if ca else 'grpc'}://{HOST}:{await wires[name].start()}"
            stack.push_async_callback(wires[name].close)
            found[name] = _zone(directory, name, runs, client, url, ca)
            stack.push_async_callback(found[name].process.kill)
        world = Linked(global_, found, wires)
        await world.let_in()
        await asyncio.gather(*(each.process.start() for each in found.values()))
        for name, zone in found.items():
            await world.until_connected(name)
            await zone.until_has("Mesh", "default")
        yield world


def _global(directory: Path, runs: str, client: Api) -> tuple[ControlPlane, int, Path | None]:
    """Global, the port for its zones, and its CA if it uses TLS."""
    if runs == RAFTMESH:
        cluster = Cluster(directory / "global", ["global-1"], iter(free_ports(5)), {"mode": "global"})
        return (
            _raftmesh("global", cluster, client),
            int(cluster.replicas[0].cp.rpartition(":")[2]),
            cluster.ca_path,
        )
    (port,) = free_ports(1)
    settings = {
        "KUMA_MODE": "global",
        "KUMA_MULTIZONE_GLOBAL_KDS_TLS_ENABLED": "false",
        "KUMA_MULTIZONE_GLOBAL_KDS_GRPC_PORT": str(port),
        "KUMA_STORE_UNSAFE_DELETE": "true",
    }
    process, address = kuma_process("global", program(runs), directory, settings)
    return ControlPlane("global", runs, process, address, client), port, None


def _zone(directory: Path, name: str, runs: str, client: Api, url: str, ca: Path | None) -> ControlPlane:
    if runs == RAFTMESH:
        kds = {"rootCaFile": str(ca)} if ca else {}
        zone = {"name": name, "globalAddress": url, "kds": kds}
        cluster = Cluster(directory / name, [f"{name}-1"], iter(free_ports(5)), {"multizone": {"zone": zone}})
        return _raftmesh(name, cluster, client)
    settings = {"KUMA_MULTIZONE_ZONE_GLOBAL_ADDRESS": url}
    if ca is not None:
        settings["KUMA_MULTIZONE_ZONE_KDS_ROOT_CA_FILE"] = str(ca)
    process, address = kuma_process(name, program(runs), directory, settings)
    return ControlPlane(name, runs, process, address, client)


def _raftmesh(name: str, cluster: Cluster, client: Api) -> ControlPlane:
    (replica,) = cluster.replicas
    data = replica.config_path.parent / "data"
    return ControlPlane(name, RAFTMESH, replica.process, replica.api, client, data)
