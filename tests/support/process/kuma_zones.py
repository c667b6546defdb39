"""Runs kuma-cp as a zone control plane."""

from __future__ import annotations

from pathlib import Path

from dp.ports import free_ports
from raftmesh.demo.cluster import HOST
from raftmesh.demo.processes import Process

STEP_S = 90.0
ZONES = ("east", "west")
_PORTS = (
    "API_SERVER_HTTP",
    "API_SERVER_HTTPS",
    "DP_SERVER",
    "DIAGNOSTICS_SERVER",
    "MONITORING_ASSIGNMENT_SERVER",
    "MULTIZONE_GLOBAL_KDS_GRPC",
    "INTER_CP_SERVER",
)


def kuma_process(name: str, program: str, directory: Path, settings: dict[str, str]) -> tuple[Process, str]:
    """The control plane of a zone, with its state in memory, and the address of its API."""
    ports = dict(zip(_PORTS, map(str, free_ports(len(_PORTS))), strict=True))
    environment = {f"KUMA_{key}_PORT": port for key, port in ports.items()} | {
        "HOME": str(directory),
        "KUMA_STORE_TYPE": "memory",
        "KUMA_GENERAL_WORK_DIR": str(directory / name),
        "KUMA_API_SERVER_HTTP_INTERFACE": HOST,
        "KUMA_API_SERVER_HTTPS_INTERFACE": HOST,
        "KUMA_INTER_CP_CATALOG_INSTANCE_ADDRESS": HOST,
        "KUMA_MODE": "zone",
        "KUMA_MULTIZONE_ZONE_NAME": name,
        **settings,
    }
    command = ["env", *(f"{key}={value}" for key, value in environment.items()), program, "run"]
    return Process(name, command, directory / f"{name}.log"), f"http://{HOST}:{ports['API_SERVER_HTTP']}"
