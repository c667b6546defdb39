"""A proxy that is started as users' scripts do, under a route with a pattern that RE2 does not compile."""

import contextlib
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from chaos.harness.api_client import FAILURES
from chaos.harness.mesh import MeshHarness
from chaos.trials import RigFailed
from chaos.waiting import eventually
from tests.support.kuma_markers import needs_kuma
from tests.support.runners.collectors import collectors
from tests.support.runners.proxies import INBOUND_PORT, runner, start_mesh

pytestmark = [pytest.mark.isolated, pytest.mark.process, pytest.mark.envoy]

STEP_S = 90.0
FLAGS = ("--bind-outbounds=true", "--log-level", "info", "--dns-envoy-port=15054", "-v", "a=1,b=2")


def rule(pattern: str, mark: str) -> dict[str, Any]:
    header = {"set": [{"name": "x-mark", "value": mark}]}
    return {
        "matches": [{"path": {"type": "RegularExpression", "value": pattern}}],
        "default": {"filters": [{"type": "ResponseHeaderModifier", "responseHeaderModifier": header}]},
    }


@pytest.mark.parametrize(
    "variable", ["raftmesh", pytest.param("KUMA_DP", marks=needs_kuma("2", name="KUMA_DP"))]
)
async def test_an_invalid_route_regex_does_not_break_valid_rules_on_outbounds_bound_to_virtual_ips(
    variable: str, tmp_path: Path, harness: MeshHarness
) -> None:
    harness.environ = {"KUMA_IPAM_MESH_SERVICE_CIDR": "127.78.0.0/16"}
    plane = await start_mesh(harness)
    async with contextlib.AsyncExitStack() as stack:
        backends = await stack.enter_async_context(collectors())
        to = {
            "targetRef": {"kind": "MeshService", "name": "web"},
            "rules": [rule("/a(?!b).*", "invalid"), rule(r"/\pL+", "valid")],
        }
        route = {"type": "MeshHTTPRoute", "mesh": "default", "name": "r", "spec": {"to": [to]}}
        # As a copy from Kuma, which accepts such a pattern.
        await plane.call(
            "POST", "/transactions", {"operations": [{"op": "put", "resource": route, "lenient": True}]}
        )
        flags = (*FLAGS, f"--log-output-path={tmp_path / 'dp.log'}")
        # Its only declared outbound leads nowhere; it calls its own service at the virtual IP.
        web = await runner(
            variable, "web", 78, plane, tmp_path, backends.port, is_3=False, calls="absent", flags=flags
        )
        stack.push_async_callback(web.process.stop)

        async def is_routed() -> bool:
            with contextlib.suppress(RigFailed, KeyError, IndexError, *FAILURES):
                service = await plane.call("GET", "/meshes/default/meshservices/web")
                url = f"http://{service['status']['vips'][0]['ip']}:{INBOUND_PORT}/ac"
                async with aiohttp.request("GET", url) as response:
                    return (response.status, response.headers.get("x-mark")) == (200, "valid")
            return False

        await eventually(is_routed, "a request to the virtual IP takes the valid rule", STEP_S)
        assert (tmp_path / "dp.log").read_text()
