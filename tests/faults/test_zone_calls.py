"""A call to another zone is as safe as a local one."""

import asyncio
import socket
import time
from collections import Counter
from collections.abc import Mapping
from functools import partial

import pytest
import yaml

from chaos.builders import policy, secret
from chaos.harness.clusters import Cluster
from chaos.harness.faulty_applications import MISSING_PATH
from chaos.harness.machines import LoadBalancer
from chaos.harness.mesh import MeshHarness, Style
from chaos.harness.placement import (
    CASES,
    CELLS,
    DURATION_S,
    EAST,
    WEST,
    Case,
    Cell,
    Placement,
    TwoZones,
    backend_ref,
    harmed_percent,
)
from chaos.harness.proxies import BORDER_PORT, FIRST_OUTBOUND_PORT, STREAM_PATH, Proxy, get
from chaos.harness.traffic import request
from chaos.waiting import eventually
from mesh.resource import ORIGIN, SERVICE_TAG
from tests.generated_outages.certificates import Authority
from tests.support.howto.pages import yaml_in
from tests.support.mesh.gateways import mesh_gateway

pytestmark = [pytest.mark.isolated, pytest.mark.long]

HEALTHY = [(case, placement) for case, placement in CELLS if not case.fault]
REMOTE = [(case, placement) for case, placement in HEALTHY if placement is Placement.OTHER]
LOCAL = [(case, placement) for case, placement in HEALTHY if placement is Placement.OWN]
PING_S = 12
"""The time within which a caller gives up a connection to a dead host."""


async def send(zones: TwoZones, cells: list[Cell], duration_s: int, step: str) -> dict[Cell, Counter[str]]:
    results = await zones.send(cells, duration_s)
    for (case, placement), served in results.items():
        print(f"{step}: {case}, {placement}: {harmed_percent(served):.1f} % harmed, {dict(served)}")
    return results


def assert_bounds(results: Mapping[Cell, Counter[str]]) -> None:
    for cell, served in results.items():
        case, placement = cell
        if case.is_whole_zone:
            # A zone's instances are avoided one by one if the calls are spread, and otherwise all at once.
            # Least request only raises east's share from a quarter to about half if the others are slow.
            spread_share = 0.4 if case.fault == "slow" else 0.5
            share = spread_share if placement is Placement.SPREAD else 0.8
            assert served[EAST] > share * served.total(), cell
            continue
        assert harmed_percent(served) <= 2 * harmed_percent(results[case, Placement.OWN]) + 2, cell
        healthy = placement.instances[1:] if case.fault else placement.instances
        assert min(served[name] for name in healthy) >= served.total() / len(placement.instances) / 2, cell
        if placement is Placement.FAILOVER:
            # A pause of the test's host stalls the whole zone, which rightly causes a trial. A failover moves more.
            assert served[EAST] <= served.total() / 100, cell


async def open_stream(zones: TwoZones, cell: Cell) -> socket.socket:
    caller, port = zones.outbound(cell)
    stream = zones.enter_context(await caller.connect("127.0.0.1", port))
    stream.sendall(f"GET {STREAM_PATH} HTTP/1.1\r\nHost: test\r\n\r\n".encode())
    await assert_flows(stream)
    return stream


async def assert_flows(stream: socket.socket) -> None:
    # The first read may return old data.
    for _ in range(2):
        assert await asyncio.wait_for(asyncio.get_running_loop().sock_recv(stream, 1 << 20), 30)


@pytest.mark.parametrize("route", ["direct", "egress"])
async def test_traffic_avoids_failing_local_and_remote_instances_and_dead_zone_ingresses(
    harness: MeshHarness, route: str
) -> None:
    # Least request counts open streams, so these use a service whose shares are not checked. It gets ejections.
    ejected = (Case("http", "503", is_whole_zone=True), Placement.SPREAD)
    cases = [case for case in CASES if not case.is_whole_zone or case == ejected[0]]
    async with TwoZones(harness, cases) as zones:
        await zones.start(has_egress=route == "egress")
        cells = [(Case("tcp"), Placement.OTHER), *[ejected] * 8]
        streams = await asyncio.gather(*(open_stream(zones, cell) for cell in cells))
        streams[0].shutdown(socket.SHUT_WR)
        await zones.set_faults(active=True)
        results = await send(zones, zones.cells, DURATION_S, "bad instances")
        await zones.set_faults(active=False)

        # A drain vacates a slot, and a new ingress replaces all endpoints. The streams must survive both.
        ingress = await harness.proxy(zones.west, "ingress-second")
        for name in WEST:
            drain = f"/meshes/default/dataplanes/{name}/_drain"
            await zones.west.call("PUT", drain, {"drained": True})
            await zones.send(REMOTE, 2)
            await zones.west.call("PUT", drain, {"drained": False})
        # Only the local endpoint still counts its streams, so least request hardly ever picks it.
        await zones.until_all_serve([cell for cell in zones.cells if cell != ejected])

        await ingress.kill()
        after_kill = await send(zones, REMOTE, 5, "killed ingress")
        await ingress.start()
        await zones.send(REMOTE, 5)
        await ingress.die()
        during_loss = await send(zones, REMOTE, PING_S, "ingress loses power")
        after_loss = await send(zones, REMOTE, PING_S, "ingress without power")

        await asyncio.gather(*map(assert_flows, streams))
        assert not any(served[""] for served in (*after_kill.values(), *after_loss.values()))
        assert_bounds(results)

        await zones.proxies[WEST[0]].die()
        local_loss = await send(zones, LOCAL, PING_S, "local instance loses power")
        remote_percent = harmed_percent(sum(during_loss.values(), Counter()))
        assert remote_percent <= 2 * harmed_percent(sum(local_loss.values(), Counter())) + 2


async def test_traffic_shifts_away_from_a_failing_zone_and_returns_when_it_recovers(
    harness: MeshHarness,
) -> None:
    # The test above sends each kind of fault, and a whole zone that fails, through an egress.
    async with TwoZones(harness, [case for case in CASES if case.is_whole_zone]) as zones:
        await zones.start(has_egress=False)
        at_home = [cell for cell in zones.cells if cell[1] is Placement.FAILOVER]
        stream = await open_stream(zones, (Case("http", "hangs", is_whole_zone=True), Placement.FAILOVER))

        async def are_at_home() -> bool:
            return not any(served[EAST] for served in (await zones.send(at_home, 4)).values())

        await eventually(are_at_home, "all calls stay in their own zone", 60)
        await zones.set_faults(active=True)
        results = await send(zones, zones.cells, DURATION_S, "bad zone")
        await zones.set_faults(active=False)
        await zones.until_all_serve(zones.cells)
        await eventually(are_at_home, "all calls have returned to their own zone", 60)
        await assert_flows(stream)
        assert_bounds(results)


async def test_a_caller_that_starts_while_its_zone_is_slow_fails_over(harness: MeshHarness) -> None:
    cell = (Case("http", "slow", is_whole_zone=True), Placement.FAILOVER)
    async with TwoZones(harness, [cell[0]]) as zones:
        await zones.start(has_egress=False)
        await zones.set_faults(active=True)
        caller, _ = zones.outbound(cell)
        await caller.kill()
        await caller.start()
        assert_bounds(await send(zones, [cell], 60, "slow from the start"))


async def _deny_in_east(zones: TwoZones, case: Case) -> None:
    """Let east deny all callers, and wait until the case's instance there does."""
    await zones.east.put({**zones.harness.permission("denial", {"*": "Deny"}), "labels": {ORIGIN: "zone"}})

    async def is_denied() -> bool:
        return (await get(*zones.outbound((case, Placement.SPREAD))))[0] == 403

    await eventually(is_denied, "east denies the callers")


async def test_client_errors_and_a_zone_that_denies_callers_do_not_disrupt_cross_zone_balancing(
    harness: MeshHarness,
) -> None:
    case = Case("http")
    cells = [(case, placement) for placement in Placement]
    async with TwoZones(harness, [case]) as zones:
        await zones.start(has_egress=False)

        async def send_bad_requests(cell: Cell) -> None:
            for _ in range(200):
                assert (await get(*zones.outbound(cell), MISSING_PATH))[0] == 404
                await asyncio.sleep(0.02)

        async def count_ejections() -> list[str]:
            callers = (zones.proxies[name] for name in ("caller-east", "caller-west"))
            return [await caller.admin("/stats?filter=ejections_enforced_total") for caller in callers]

        await zones.send(cells, 5)
        # The first calls may have come before an instance or its ingress was ready.
        ejections = await count_ejections()
        print(ejections)
        good_requests = asyncio.create_task(send(zones, cells, 20, "bad requests"))
        await asyncio.gather(*map(send_bad_requests, cells))
        assert_bounds(await good_requests)
        assert await count_ejections() == ejections

        await _deny_in_east(zones, case)
        # Each burst ejects the instance, although it serves two of three requests.
        await zones.set_fault(case, WEST, "bursts")
        (served,) = (await send(zones, [(case, Placement.FAILOVER)] * 2, 40, "denied")).values()
        assert harmed_percent(served) < 40


async def _start_gateway(zones: TwoZones) -> Proxy:
    """Start a builtin gateway in west, with HTTP on port 8000 and HTTPS on port 8443."""
    tls = {"mode": "TERMINATE", "certificates": [{"secret": "edge"}]}
    listeners = [{"port": 8000, "protocol": "HTTP"}, {"port": 8443, "protocol": "HTTPS", "tls": tls}]
    await zones.global_.put(secret("edge", Authority().issue()), mesh_gateway("default", "edge", listeners))
    gateway = await zones.harness.proxy(zones.west, "edge-1", start=False)
    builtin = {"type": "BUILTIN", "tags": {SERVICE_TAG: "edge"}}
    gateway.document["networking"] = {"address": gateway.address, "gateway": builtin}
    gateway.token = await zones.harness.token_for(zones.west, gateway.document)
    await gateway.start()
    return gateway


async def _curl(client: Proxy, url: str, count: int, *options: str) -> Counter[str]:
    """Send requests one after the other, and count them by instance; the failed and slow ones under ""."""
    write_out = ",%{http_code},%header{x-raftmesh-outcome}\n"
    command = ["curl", "-sk", "--noproxy", "*", "--rate", "20/s", "-w", write_out, f"{url}/[1-{count}]"]
    # A single connection would stay with one worker thread.
    command += ["-H", "Connection: close", *options]
    served: Counter[str] = Counter()
    for line in (await client.run(*command, timeout_s=count)).splitlines():
        instance, status, internal_header = line.split(",", 2)
        assert not internal_header
        served[instance if status == "200" else ""] += 1
    print(url, dict(served))
    return served


async def test_gateways_and_weighted_routes_fail_over_for_each_backend_separately(
    harness: MeshHarness,
) -> None:
    healthy = Case("http")
    slow = Case("http", "slow", is_whole_zone=True)
    async with TwoZones(harness, [healthy, slow]) as zones:
        await zones.start(has_egress=False)
        backends = [backend_ref(case, Placement.FAILOVER) for case in (healthy, slow)]
        everything = {"path": {"type": "PathPrefix", "value": "/"}}
        rules = [{"matches": [everything], "default": {"backendRefs": backends}}]
        called = {"kind": "MeshMultiZoneService", "labels": backends[0]["labels"]}
        edge = {"kind": "MeshGateway", "name": "edge"}
        await zones.global_.put(
            policy("MeshHTTPRoute", "halves", to=[{"targetRef": called, "rules": rules}]),
            policy(
                "MeshHTTPRoute", "edge", targetRef=edge, to=[{"targetRef": {"kind": "Mesh"}, "rules": rules}]
            ),
        )
        gateway = await _start_gateway(zones)
        caller, port = zones.outbound((healthy, Placement.FAILOVER))
        gateway_urls = [f"http://{gateway.address}:8000", f"https://{gateway.address}:8443"]
        urls = [*gateway_urls, f"http://127.0.0.1:{port}"]

        async def send_all(count: int) -> list[Counter[str]]:
            return await asyncio.gather(*(_curl(caller, url, count) for url in urls))

        async def are_at_home() -> bool:
            return all(served.keys() <= set(WEST) for served in await send_all(30))

        await eventually(are_at_home, "west serves all requests")
        for url in gateway_urls:
            impatient = await _curl(caller, url, 30, "-H", "x-envoy-upstream-rq-timeout-ms: 1")
            assert not impatient[""], "a client cannot choose the gateway's timeout"
        await zones.set_faults(active=True)
        for served in await send_all(300):
            # Without a failover, about 150 would be slow.
            assert served[""] <= 45
            assert 80 <= served[EAST] <= 180, "only the requests for the slow backend move"
        await zones.set_faults(active=False)
        await eventually(are_at_home, "all requests have returned", 60)

        await _deny_in_east(zones, healthy)
        # Each burst ejects the instance. West by itself fails a third of one backend's requests.
        await zones.set_fault(healthy, WEST, "bursts")
        assert harmed_percent(sum(await send_all(600), Counter())) < 22


async def test_tcp_connections_stay_in_their_zone_while_one_instance_is_left(harness: MeshHarness) -> None:
    _, east, west = await harness.two_zones(skipCreatingInitialPolicies=[])
    web, _, remote, *local = await asyncio.gather(
        harness.proxy(east, "web-1", calls=["backend"]),
        harness.proxy(west, "ingress-west"),
        harness.proxy(west, "backend-west"),
        *(harness.proxy(east, f"backend-{letter}") for letter in "abc"),
    )
    _, tcp_port = web.ports_of("backend")
    traffic = await harness.traffic(web, "backend", *local, ports=[tcp_port])
    # This also shows that the caller knows the other zone.
    for instance in local:
        instance.stop_application()
    await traffic.served_by(remote)
    for instance in local:
        await instance.start_application()
        await traffic.served_by(instance)
    await traffic.stop()

    # Without its control plane, the caller only learns of the losses by ejections.
    await east.replicas[0].kill()
    await asyncio.gather(local[0].kill(), local[1].kill())
    assert await _count_responses(web, 100, tcp_port) == {local[2].name: 100}
    await local[2].kill()
    assert (await _count_responses(web, 100, tcp_port))[remote.name] >= 95


async def test_requests_balanced_across_zones_keep_succeeding_after_one_zone_loses_power(
    harness: MeshHarness,
) -> None:
    global_, east, west = await harness.two_zones(skipCreatingInitialPolicies=[])
    web, local, ingress, *remote = await asyncio.gather(
        harness.proxy(east, "web-1", calls=["backend"]),
        harness.proxy(east, "backend-1"),
        harness.proxy(west, "ingress-west"),
        *(harness.proxy(west, f"backend-{number}") for number in (2, 3, 4)),
    )
    await global_.put(*yaml.safe_load_all(yaml_in("howto/zone-failover.md", "localityAwareness")))
    traffic = await harness.traffic(web, "backend", local, *remote, ports=web.ports_of("backend")[:1])
    await asyncio.gather(ingress.die(), west.replicas[0].die())
    lost_at = time.monotonic()
    await eventually(
        lambda: traffic.since(lost_at + 2 * PING_S), "the connections to west have timed out", poll_s=1
    )
    await traffic.stop()
    assert not traffic.failures(), traffic.summary()


async def _count_responses(caller: Proxy, count: int, port: int = FIRST_OUTBOUND_PORT) -> Counter[str]:
    """Send requests to an outbound at 20 per second, and count them by instance; the failed ones under ""."""
    served: Counter[str] = Counter()
    for _ in range(count):
        served[(await request(caller, port)).served_by] += 1
        await asyncio.sleep(0.05)
    return served


async def test_a_canary_in_another_zone_gets_its_share_and_a_bad_instance_is_still_avoided(
    harness: MeshHarness,
) -> None:
    _, east, west = await harness.two_zones(skipCreatingInitialPolicies=[])
    versions = {"backend-a": "v1", "backend-b": "v1", "backend-c": "v1", "backend-new": "v2"}
    web, _, *instances = await asyncio.gather(
        harness.proxy(east, "web-1", calls=["backend"]),
        harness.proxy(west, "ingress-west"),
        *(harness.proxy(west, name, tags={"version": version}) for name, version in versions.items()),
    )
    await (await harness.traffic(web, "backend", *instances, ports=[FIRST_OUTBOUND_PORT])).stop()
    await west.raftmesh("canary", "backend", "--to=version=v2", "--steps=10", "--interval=10m", "--no-wait")

    async def has_shares(percentages: Mapping[str, int]) -> bool:
        served = await _count_responses(web, 100)
        return all(abs(served[name] - percentages.get(name, 0)) <= 2 for name in ("", *versions))

    stable = ("backend-a", "backend-b", "backend-c")
    await eventually(partial(has_shares, dict.fromkeys(stable, 30) | {"backend-new": 10}), "v2 gets 10%")
    instances[0].status = 503
    served = await _count_responses(web, 600)
    # Without ejections, 180 would fail.
    assert served[""] <= 45, served
    instances[0].status = 200
    await west.raftmesh("canary", "backend", "--abort")

    async def is_back_to_stable() -> bool:
        # Without weights, least-request balancing picks at random, so the shares are not exact.
        served = await _count_responses(web, 100)
        return served.keys() == set(stable) and min(served.values()) >= 15

    await eventually(is_back_to_stable, "v2 gets no requests", 60)


async def test_a_bad_instance_of_a_tagged_service_in_two_zones_is_avoided(harness: MeshHarness) -> None:
    """One service has its bad instance in the caller's zone, and the other one in west."""
    harness.style = Style.KUMA_2
    bad_instances = {"backend": "backend-home", "stock": "stock-a"}
    _, east, west = await harness.two_zones(skipCreatingInitialPolicies=[])
    web, _ = await asyncio.gather(
        harness.proxy(east, "web-1", calls=list(bad_instances)), harness.proxy(west, "ingress-west")
    )

    async def assert_is_avoided(service: str, bad: str) -> None:
        instances = await asyncio.gather(
            harness.proxy(east, f"{service}-home"),
            *(harness.proxy(west, f"{service}-{letter}") for letter in "abc"),
        )
        port, _ = web.ports_of(service)
        await (await harness.traffic(web, service, *instances, ports=[port])).stop()
        next(instance for instance in instances if instance.name == bad).status = 503
        served = await _count_responses(web, 600, port)
        print(served)
        # Without ejections, at least 150 would fail.
        assert served[""] <= 45, served
        in_west = served.total() - served[""] - served[f"{service}-home"]
        assert in_west >= 250, "the healthy part of west serves"

    await asyncio.gather(*(assert_is_avoided(service, bad) for service, bad in bad_instances.items()))


async def test_an_advertised_address_that_leads_elsewhere_is_reported_before_a_failover(
    harness: MeshHarness,
) -> None:
    _, east, west = await harness.two_zones()
    ingress, stranger = await asyncio.gather(
        harness.proxy(west, "ingress-west", start=False), harness.proxy(east, "ingress-east")
    )
    # The relay stands for a load balancer whose backend is another zone's ingress.
    relay = LoadBalancer(harness.network.client_address, BORDER_PORT, [stranger])
    await relay.open()
    ingress.document["networking"]["advertisedAddress"] = relay.address
    await asyncio.gather(
        ingress.start(),
        harness.proxy(east, "web-1", calls=["backend"]),
        harness.proxy(east, "backend-1"),
        harness.proxy(west, "backend-2"),
    )

    async def problems(zone: Cluster) -> str:
        return str((await zone.call("GET", "/problems"))["items"])

    async def is_reported() -> bool:
        return "something else answers there" in await problems(east)

    await eventually(is_reported, "east reports west's address", 120, poll_s=1)
    await relay.close()
    relay = LoadBalancer(relay.address, BORDER_PORT, [ingress])
    await relay.open()

    async def is_repaired() -> bool:
        return not await is_reported()

    await eventually(is_repaired, "east reaches west's ingress", 60, poll_s=1)
    await relay.close()
    for zone in (east, west):
        assert "ingress" not in await problems(zone)
        assert not (await zone.call("GET", "/traffic"))["edges"], "a probe is no call"
