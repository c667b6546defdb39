"""The same documents mean the same to raftmesh and to a real Kuma 3.0, whichever command line sends them."""

import json
import os
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
import yaml

from chaos.builders import TRANSPARENT, policy, secret
from chaos.waiting import eventually
from tests.support.cli.running import Cli, cli
from tests.support.kuma_markers import needs_kuma
from tests.support.kumactl.control_planes import kuma_command, raftmesh_command, running
from tests.support.kumactl.program import Real

__all__ = ["cli"]
pytestmark = [pytest.mark.process, pytest.mark.long, needs_kuma("3"), needs_kuma("3", name="KUMACTL")]


def named(kind, name):
    return {"kind": kind, "labels": {"kuma.io/display-name": name}}


def proxy(name, **networking):
    networking = {"address": "127.0.0.2", "inbound": [{"port": 8080, "protocol": "http"}]} | networking
    return {"type": "Dataplane", "mesh": "default", "name": name, "networking": networking}


API, EXTERNAL = named("MeshService", "api"), named("MeshExternalService", "pay")
LIMITS = {"default": {"connectionLimits": {"maxConnections": 7}}}
MODIFIER = {"type": "RequestHeaderModifier", "requestHeaderModifier": {"remove": ["x-debug"]}}
RULE = {
    "matches": [{"method": "GET"}],
    "default": {
        "filters": [{"type": "RequestMirror", "requestMirror": {"backendRef": EXTERNAL | {"weight": 1}}}],
        "backendRefs": [API | {"port": 80, "weight": 1, "filters": [MODIFIER]}],
    },
}
OUTSIDE = [
    {"type": "Domain", "value": "*.pay.test", "protocol": "tls"},
    {"type": "IP", "value": "192.0.2.1", "port": 80, "protocol": "grpc"},
    {"type": "Domain", "value": "pay.test", "port": 80, "protocol": "http"},
]
POLICIES = [
    policy("MeshHTTPRoute", "sample", to=[{"targetRef": API, "rules": [RULE]}]),
    policy(
        "MeshCircuitBreaker",
        "sample",
        targetRef=named("Dataplane", "web-1"),
        to=[{"targetRef": API} | LIMITS],
        rules=[LIMITS],
    ),
    policy(
        "MeshLoadBalancingStrategy",
        "sample",
        to=[{"targetRef": EXTERNAL, "default": {"loadBalancer": {"type": "Random"}}}],
    ),
    policy("MeshPassthrough", "sample", default={"passthroughMode": "Matched", "appendMatch": OUTSIDE}),
]
ALL_SERVICES = {"reachableBackends": {"refs": [{"kind": "MeshService", "labels": {}}]}}
DOCUMENTS = [
    {"type": "Mesh", "name": "default"},
    proxy("api-1"),
    proxy("web-1", transparentProxying=TRANSPARENT["transparentProxying"] | ALL_SERVICES),
    policy(
        "MeshService",
        "api",
        selector={"dataplaneLabels": {"matchLabels": named("Dataplane", "api-1")["labels"]}},
        ports=[{"port": 80, "targetPort": 8080, "appProtocol": "http"}],
    ),
    policy(
        "MeshExternalService",
        "pay",
        match={"type": "HostnameGenerator", "port": 80, "protocol": "http"},
        endpoints=[{"address": "127.0.0.9", "port": 80}],
    ),
    secret("key", b"value"),
    *POLICIES,
]


@pytest.fixture
async def planes(tmp_path: Path) -> AsyncIterator[tuple[str, str]]:
    """The addresses of a Kuma 3.0 and of raftmesh."""
    command, settings = raftmesh_command(tmp_path)
    settings |= {"RAFTMESH_DEFAULTS_COMPATIBILITY": "3.0", "RAFTMESH_DEFAULTS_SKIP_MESH_CREATION": "true"}
    async with (
        running(*kuma_command(tmp_path, "KUMA_CP_3"), tmp_path) as kuma,
        running(command, settings, tmp_path) as ours,
    ):
        yield kuma, ours


@pytest.fixture
def kumactl(tmp_path: Path) -> Real:
    return Real(os.environ["KUMACTL_3"], tmp_path)


async def meaning(kumactl: Real, address: str):
    """The stored policies, and what the selectors of the documents select."""

    async def printed(*arguments):
        ran = await kumactl.run(address, *arguments, "-o", "json")
        assert ran.status == 0, ran.err
        return json.loads(ran.out)

    async def has_selected_its_proxy():
        return (await printed("get", "meshservice", "api"))["status"]["dataplaneProxies"].get("total") == 1

    async def read_outbounds():
        async with aiohttp.ClientSession() as session:
            layout = await (await session.get(f"{address}/meshes/default/dataplanes/web-1/_layout")).json()
        return layout["outbounds"]

    await eventually(has_selected_its_proxy, "the service has its proxy")
    # Another of Kuma's loops allocates the service's address, and its layouts come from a cache.
    outbounds = await eventually(read_outbounds, "the proxy has outbounds")
    selected = await printed("inspect", "meshcircuitbreaker", "sample")
    tagged = await printed("inspect", "dataplanes", "--tag", "kuma.io/display-name=api-1")
    return {
        "specs": [
            (await printed("get", document["type"].lower(), "sample"))["spec"] for document in POLICIES
        ],
        "outbounds": [outbound["kri"] for outbound in outbounds],
        "selected": [item["name"] for item in selected["items"]],
        "tagged": [item["name"] for item in tagged["items"]],
    }


EXPECTED = {
    "specs": [document["spec"] for document in POLICIES],
    "outbounds": ["kri_msvc_default_default__api_80"],
    "selected": ["web-1"],
    "tagged": ["api-1"],
}


async def test_kumactl_applies_and_inspects_in_raftmesh_as_in_kuma(planes, kumactl: Real) -> None:
    for address in planes:
        await kumactl.apply(address, yaml.safe_dump_all(DOCUMENTS))
        assert await meaning(kumactl, address) == EXPECTED, address
        for arguments in (
            "generate dataplane-token --mesh default --name web-1 --valid-for 1h",
            "generate user-token --name ada --valid-for 1h",
            "inspect dataplane web-1",
            "inspect meshes",
            "delete meshpassthrough sample",
        ):
            ran = await kumactl.run(address, *arguments.split())
            assert (ran.status, bool(ran.out)) == (0, True), (address, arguments, ran.err)


@pytest.mark.parametrize("direction", [1, -1], ids=["to raftmesh", "to Kuma"])
async def test_an_export_of_kumactl_is_applied_to_the_other_control_plane(
    planes, kumactl: Real, direction: int
) -> None:
    source, target = planes[::direction]
    await kumactl.apply(source, yaml.safe_dump_all(DOCUMENTS))
    # kumactl cannot apply the comment with which it begins an export.
    exported = filter(None, yaml.safe_load_all(await kumactl.export(source, "federation-with-policies")))
    await kumactl.apply(target, yaml.safe_dump_all(exported))
    for document in POLICIES:
        ran = await kumactl.run(target, "get", document["type"].lower(), "sample", "-o", "json")
        assert json.loads(ran.out)["spec"] == document["spec"]


async def test_our_command_line_reads_from_kuma(planes, kumactl: Real, cli: Cli) -> None:
    kuma, _ = planes
    await kumactl.apply(kuma, yaml.safe_dump_all(DOCUMENTS))
    assert await meaning(kumactl, kuma) == EXPECTED  # which waits until Kuma's caches have the documents
    failures = {}
    for arguments, expected in (
        ("get dataplanes", "web-1"),
        ("get meshhttproute sample -o yaml", "x-debug"),
        ("get meshservices", "api"),
        ("inspect dataplanes", "web-1"),
        ("inspect dataplane web-1", "MeshCircuitBreaker"),
        ("inspect meshcircuitbreaker sample --size 1", "web-1"),
        ("inspect meshes", "default"),
        ("inspect zones", "default"),
        ("export --profile federation-with-policies", "x-debug"),
        ("generate dataplane-token --mesh default --name web-1 --valid-for 1h", "eyJ"),
        ("delete meshpassthrough sample", "deleted"),
    ):
        ran = await cli(*arguments.split(), "--cp-address", kuma)
        if ran.status or expected not in ran.out:
            failures[arguments] = ran.err or ran.out
    assert failures == {}
