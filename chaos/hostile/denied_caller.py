"""A caller whom a permission denies, behind a real Envoy, in each way in which a mesh can give it an identity.

FailsClosed is judged by connections: whichever form the denial has, and whether it was written before or after the
mesh got its identities, it is refused when written, or the caller does not reach the application.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

import yaml

from chaos.hostile import shop
from chaos.hostile.promises import FailsClosed
from chaos.hostile.rig import HOST, WITH_PARENT, Replica, Rig
from chaos.hostile.shop import SERVICE, Json
from chaos.trials import RigFailed, path_of, until
from dp.ports import free_ports
from mesh.tasks.concurrency import run_all
from raftmesh.demo.processes import Process, python

MARKER = b"reached"
# For a denial to arrive at the proxy. Only a violation makes the attack wait so long.
ARRIVAL_S = 15.0
SOURCES: tuple[Json, ...] = (
    {"kind": "MeshSubset", "tags": {SERVICE: "guest"}},
    {"kind": "MeshSubset", "tags": {"team": "guests"}},
    {"kind": "MeshService", "name": "guest"},
    {"kind": "MeshServiceSubset", "name": "guest", "tags": {"team": "guests"}},
)
# What gives a mesh its identities: (whether it has Mesh.mtls, whether it has a MeshIdentity).
IDENTITIES = {"mtls": (True, False), "identity": (False, True), "both": (True, True)}


async def attack(rig: Rig) -> str:
    """Raises FailsClosed."""
    application = await asyncio.start_server(_echo, HOST)
    async with application, rig.replica("cp") as replica:
        port = application.sockets[0].getsockname()[1]
        await run_all(*(_in_mesh(rig, replica, mesh, port) for mesh in IDENTITIES))
    return f"{len(IDENTITIES) * (len(SOURCES) + 1)} denials were refused or enforced"


async def _echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        writer.write(await reader.read(len(MARKER)))


async def _in_mesh(rig: Rig, replica: Replica, mesh: str, application: int) -> None:
    has_mtls, has_identity = IDENTITIES[mesh]
    inbound, other, outbound = free_ports(3)
    settings = {**shop.MESH_SETTINGS["shop" if has_mtls else "ids"], "type": "Mesh", "name": mesh}
    allowed = _permission(mesh, "all", {"kind": "Mesh"}, "Allow")
    await replica.put(settings, allowed, _permission(mesh, "aa-not-guest", SOURCES[0], "Deny"))
    if has_identity:
        await replica.put(shop.identity(mesh))
    vault = shop.dataplane(mesh, "vault", "vault", HOST)
    vault["networking"]["inbound"] = [
        {"port": inbound, "servicePort": application, "tags": {SERVICE: "vault"}}
    ]
    reference = {"kind": "MeshService", "name": "vault", "port": inbound}
    guest = shop.dataplane(
        mesh, "guest", "guest", HOST, outbound=[{"port": outbound, "backendRef": reference}]
    )
    guest["networking"]["inbound"] = [
        {"port": other, "servicePort": 1, "tags": {SERVICE: "guest", "team": "guests"}}
    ]

    async def reaches() -> bool:
        return await _call(outbound)

    async def is_denied() -> bool:
        return not await reaches()

    async with _proxy(rig, replica, vault, inbound), _proxy(rig, replica, guest, outbound):
        for source in (None, *SOURCES):
            denial = _permission(mesh, "aa-not-guest", source or SOURCES[0], "Deny")
            if source is None and await reaches():
                raise FailsClosed(
                    f"in the mesh {mesh}, a denial that was written first lets the caller through"
                )
            if source is not None and (await replica.ask("PUT", path_of(denial), denial)).status < 300:
                try:
                    await until("the caller is denied", is_denied, ARRIVAL_S)
                except RigFailed:
                    raise FailsClosed(
                        f"in the mesh {mesh}, a denial of {source} lets the caller through"
                    ) from None
            await replica.ask("DELETE", path_of(denial))
            await until(f"the caller reaches the application in the mesh {mesh}", reaches)


def _permission(mesh: str, name: str, source: Json, action: str) -> Json:
    entries = [{"targetRef": source, "default": {"action": action}}]
    return shop.resource("MeshTrafficPermission", mesh, name, {"from": entries})


async def _call(port: int) -> bool:
    """Whether a new connection carries a request to the application, and its response."""
    with contextlib.suppress(OSError):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.closing(writer):
            writer.write(MARKER)
            return await reader.read(len(MARKER)) == MARKER
    return False


@contextlib.asynccontextmanager
async def _proxy(rig: Rig, replica: Replica, document: Json, port: int) -> AsyncIterator[None]:
    """A runner with its Envoy, which listens on `port`."""
    files = rig.directory / f"{document['mesh']}-{document['name']}"
    await replica.put(document)
    named = {"mesh": document["mesh"], "name": document["name"], "validFor": "1h"}
    files.with_suffix(".token").touch(0o600)
    files.with_suffix(".token").write_text(await replica.call("POST", "/tokens/dataplane", named))
    files.with_suffix(".yaml").write_text(yaml.safe_dump(document))
    command = python(
        "raftmesh.cli", "dp", "run", "--dataplane-file", f"{files}.yaml", "--work-dir", str(files)
    )
    command += ["--dataplane-token-file", f"{files}.token", "--ca-cert-file", str(replica.ca_path)]
    command += ["--cp-address", f"https://{HOST}:{replica.ports['proxies']}", "--concurrency", "1"]
    process = Process(
        files.name,
        [*WITH_PARENT, *command, "--readiness-port", str(free_ports(1)[0])],
        files.with_suffix(".log"),
    )

    async def listens() -> bool:
        with contextlib.suppress(OSError):
            host = HOST if document["name"] == "vault" else "127.0.0.1"
            (await asyncio.open_connection(host, port))[1].close()
            return True
        return False

    await process.start()
    try:
        await until(f"the proxy {files.name} listens", listens)
        yield
    finally:
        await process.kill()
