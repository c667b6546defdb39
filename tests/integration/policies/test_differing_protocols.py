"""A generated MeshService whose instances declare one port as `http` and as `tcp`."""

import asyncio
import contextlib
from pathlib import Path

import pytest
from aiohttp import web

from chaos.waiting import eventually
from dp.ports import free_ports
from tests.support.policies.harness import MESH, App, Seen, World, serving

pytestmark = [pytest.mark.process, pytest.mark.envoy]

DRAIN = f"/meshes/{MESH}/dataplanes/http/_drain"


async def start_instance(world: World, app: App, port: int) -> None:
    """Start the proxy of an application, whose name is the protocol that it declares."""
    tags = {"kuma.io/service": "backend", "kuma.io/protocol": app.name}
    inbound = {"port": port, "servicePort": app.port, "serviceAddress": app.address, "tags": tags}
    await world.proxy(app.name, {"address": app.address, "inbound": [inbound]})


async def test_a_tcp_instance_takes_the_calls_of_the_last_http_one_which_finishes_its_own(
    directory: Path,
) -> None:
    port, own, outbound = free_ports(3)
    released = asyncio.Event()

    async def answer(seen: Seen) -> web.Response:
        if seen.path == "/slow":
            await released.wait()
        return web.Response(text="http")

    async def is_served_by(name: str) -> bool:
        return (await world.request(outbound)).text == name

    async with (
        serving(App("http", answer=answer)) as http,
        serving(App("tcp", http.port, "127.0.0.2")) as tcp,
        contextlib.AsyncExitStack() as stack,
    ):
        world = World(directory)
        stack.push_async_callback(world.close)
        await world.start({"meshServices": {"mode": "Exclusive"}})
        await start_instance(world, http, port)
        (service,) = await eventually(lambda: world.worker.live.view.list("MeshService"))
        backend = {"kind": "MeshService", "name": "backend", "port": service.spec.ports[0].port}
        inbound = {"port": own, "tags": {"kuma.io/service": "web"}}
        caller = await world.proxy(
            "web", {"inbound": [inbound], "outbound": [{"port": outbound, "backendRef": backend}]}
        )
        await start_instance(world, tcp, port)
        await eventually(lambda: is_served_by("http"), "the HTTP instance answers")
        slow = asyncio.create_task(world.request(outbound, "/slow"))
        await eventually(lambda: "/slow" in http.paths(), "the slow request is open")
        modified = await caller.stat("listener_modified")

        await world.call("PUT", DRAIN, {"drained": True})
        await eventually(lambda: is_served_by("tcp"), "the TCP instance answers")
        released.set()
        assert (await slow).text == "http"

        await world.call("PUT", DRAIN, {"drained": False})
        await eventually(lambda: is_served_by("http"), "the HTTP instance answers again")
        assert await caller.stat("listener_modified") == modified
        await world.settled()
