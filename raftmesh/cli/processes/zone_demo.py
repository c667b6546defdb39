"""Runs the demo with several zones: starts it, connects the zones, and shows the traffic between them."""

import re
import time
from functools import partial

from raftmesh.cli.processes.demo import (
    all_ready,
    check_running,
    first_response,
    raftmesh,
    say_ok,
    show_traffic,
    start_replicas,
)
from raftmesh.demo.client import FAILURES, Api, ApiError
from raftmesh.demo.proxies import MESH
from raftmesh.demo.scenario import until
from raftmesh.demo.traffic import Traffic
from raftmesh.demo.zone_scenario import ZoneScenario, all_zones_connected
from raftmesh.demo.zones import LocalZones

_HEALTHY_BACKEND = re.compile(r"backend.*::health_flags::healthy")


async def run_script(mesh: LocalZones) -> int:
    """Start the zones and run the unattended scenario. Raises ScenarioFailed."""
    started = time.monotonic()
    async with Api() as api:
        await start_zones(mesh, api)
        await first_response(mesh)
        async with Traffic(mesh.url) as traffic:
            await ZoneScenario(mesh, api, traffic, say_ok).run()
    print(f"the demo succeeded ({time.monotonic() - started:.1f} s)")
    return 0


async def run_until_stopped(mesh: LocalZones) -> int:
    """Start the zones and show the traffic between them until cancelled."""
    async with Api() as api:
        await start_zones(mesh, api)
        await first_response(mesh)
        await first_reports(mesh, api)
        print(hints(mesh, await api.sign_in_link(mesh.global_.replicas[0].api)), flush=True)
        replicas = [replica for zone in mesh.zones for replica in zone.cluster.replicas]
        await show_traffic(mesh, [*mesh.global_.replicas, *replicas])
    return 0


async def start_zones(mesh: LocalZones, api: Api) -> None:
    """Start Global and the zones at once; a zone connects as soon as it has its token."""
    print(f"files and logs are in {mesh.directory}")
    await start_replicas(mesh.global_.replicas)
    for zone in mesh.zones:
        await start_replicas(zone.cluster.replicas)
    await all_ready(mesh.global_.replicas, api)
    await mesh.admit_zones(api)

    async def connected() -> bool:
        check_running([replica.process for zone in mesh.zones for replica in zone.cluster.replicas])
        try:
            return await all_zones_connected(api, mesh)
        except (ApiError, *FAILURES):
            return False

    print("waiting until the zones are connected with Global", flush=True)
    await until("all zones are connected", connected)
    await mesh.declare_services(api)
    for zone in mesh.zones:
        await mesh.start_proxies(zone, api)
        ingress = f"ingress {zone.ingress.port}"
        print(
            f"{zone.name:14} {zone.service.name} behind its Envoy at {zone.service.inbound}, {ingress}",
            flush=True,
        )
    await until("the proxies have their endpoints", partial(_can_serve, mesh, api))


async def _can_serve(mesh: LocalZones, api: Api) -> bool:
    """Return whether each hop of a request is ready. An earlier request would fail, and be shown as a problem."""
    check_running(mesh.processes())
    caller, *others = mesh.zones
    hops = [(caller, f"/meshes/{MESH}/dataplanes/{caller.service.name}")]
    hops += [(zone, f"/zoneingresses/{zone.ingress.name}") for zone in others]
    try:
        proxies = (await api.get(mesh.issuer().api, "/topology"))["proxies"]
        if sum(proxy["status"] == "online" for proxy in proxies) < 2 * len(mesh.zones):
            return False
        clusters = [await api.get(zone.cluster.replicas[0].api, f"{path}/clusters") for zone, path in hops]
    except (ApiError, *FAILURES):
        return False
    return all(map(_HEALTHY_BACKEND.search, clusters))


async def first_reports(mesh: LocalZones, api: Api) -> None:
    """Wait until Global knows the traffic of all proxies."""

    async def is_known() -> bool:
        check_running(mesh.processes())
        try:
            traffic = await api.get(mesh.issuer().api, f"/traffic?include=graph&mesh={MESH}")
        except (ApiError, *FAILURES):
            return False
        return bool(traffic["graph"]["calls"]) and traffic["graph"]["health"] != "unknown"

    await until("all proxies have reported their traffic", is_known)


def hints(mesh: LocalZones, link: str) -> str:
    """Return commands for the user to try.

    Args:
        link: The sign-in link to Global's web UI.
    """
    first, zone = mesh.global_.replicas[0], mesh.zones[-1]
    own = zone.cluster.replicas[0].api
    pids = " ".join(str(replica.process.pid) for replica in mesh.global_.replicas)
    return (
        f"\nSee all zones at {link}\n"
        "\nTry, in another terminal:\n"
        f"  {raftmesh()} gui --cp-address {own}      # the web UI of {zone.name}\n"
        f"  {raftmesh()} zone status --cp-address {first.api}      # the links, as Global sees them\n"
        f"  {raftmesh()} zone status --cp-address {own}      # and as {zone.name} does\n"
        f"  kill -9 {pids}      # Global is down: traffic continues; it is restarted\n"
        f"  curl {mesh.url}      # a request from {mesh.zones[0].name} to another zone\n"
        "Press Ctrl-C to stop.\n"
    )
