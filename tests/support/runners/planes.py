"""Control planes with one mesh whose policies publish metrics, access logs and spans: raftmesh, and Kuma's own."""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cp.net.api_client import FAILURES
from dp.ports import free_ports
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import HOST, Cluster
from raftmesh.demo.processes import Process
from raftmesh.demo.scenario import until
from tests.support.process.kuma_zones import kuma_process
from tests.support.runners.collectors import Collectors

METRICS_PORT = 5670
KINDS = {
    "MeshAccessLog": "meshaccesslogs",
    "MeshTrace": "meshtraces",
    "MeshMetric": "meshmetrics",
    "MeshTrafficPermission": "meshtrafficpermissions",
}


@dataclass(frozen=True, slots=True)
class Plane:
    """A control plane. api, url: for its API and for proxies. ca: the file by which proxies verify it."""

    process: Process
    api: str
    url: str
    ca: Path
    is_kuma: bool = False


@contextlib.asynccontextmanager
async def control_plane(
    variable: str, directory: Path, api: Api, backends: Collectors
) -> AsyncIterator[Plane]:
    """raftmesh, or the kuma-cp whose path the environment variable has."""
    if variable == "raftmesh":
        replica = Cluster(directory, ["cp-1"], iter(free_ports(5))).replicas[0]
        plane = Plane(replica.process, replica.api, replica.cp, directory / "ca" / "ca.pem")
    else:
        port = free_ports(1)[0]
        settings = {
            "KUMA_MODE": "zone",
            "KUMA_DP_SERVER_PORT": str(port),
            "KUMA_DP_SERVER_HDS_INTERVAL": "1s",
            "KUMA_DP_SERVER_HDS_REFRESH_INTERVAL": "1s",
        }
        process, address = kuma_process("default", os.environ[variable], directory, settings)
        ca = directory / "default" / "kuma-cp.crt"
        plane = Plane(process, address, f"https://localhost:{port}", ca, is_kuma=True)
    await plane.process.start()

    async def has_mesh() -> bool:
        try:
            await api.get(plane.api, "/meshes/default")
        except (ApiError, *FAILURES):
            return False
        return True

    try:
        await until("the default mesh exists", has_mesh, 60)
        services: dict[str, Any] = {"type": "Mesh", "name": "default", "meshServices": {"mode": "Exclusive"}}
        wanted = policies(backends)
        if variable != "KUMA_CP_3":
            services["mtls"] = {"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin"}]}
            anybody = {"targetRef": {"kind": "Mesh"}, "default": {"action": "Allow"}}
            wanted["MeshTrafficPermission"] = {"from": [anybody]}
        await api.put(plane.api, "/meshes/default", services)
        for kind, conf in wanted.items():
            document = {
                "type": kind, "mesh": "default", "name": "all", "spec": {"targetRef": {"kind": "Mesh"}} | conf
            }  # fmt: skip
            await api.put(plane.api, f"/meshes/default/{KINDS[kind]}/all", document)
        yield plane
    finally:
        await plane.process.kill()


def policies(backends: Collectors) -> dict[str, dict[str, Any]]:
    log = {
        "type": "Tcp",
        "tcp": {
            "address": f"{HOST}:{backends.log_port}",
            "format": {"type": "Plain", "plain": "%KUMA_SOURCE_SERVICE% %REQ(:PATH)%"},
        },
    }
    spans = {"url": f"http://{HOST}:{backends.port}/spans", "apiVersion": "httpJson"}
    return {
        "MeshAccessLog": {"rules": [{"default": {"backends": [log]}}]},
        "MeshTrace": {"default": {"backends": [{"type": "Zipkin", "zipkin": spans}]}},
        "MeshMetric": {
            "default": {
                "applications": [{"name": "app", "address": HOST, "port": backends.port, "path": "/metrics"}],
                "backends": [
                    {"type": "Prometheus", "prometheus": {"port": METRICS_PORT, "path": "/metrics"}}
                ],
            }
        },
    }
