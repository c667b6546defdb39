"""Permissions: the CPU time to derive many of them for the inbound of one connected proxy.

    first      1,000 MeshTrafficPermissions that each allow one service arrive together
    one more   one further permission arrives

Each measurement is a process of its own. With `--against`, the other build is measured too, in turns. Inputs on which
older builds do not finish are only measured for this build.
"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from bench.harness import Report
from chaos.stored_resources import resource
from mesh.resource import Resource
from mesh.view import View
from xds.config_source import NodeInfo
from xds.envoy.proxies.derived_config import DerivedConfigSource

MESH = "bench"
SERVICE = "kuma.io/service"
TURNS = 3
TIMEOUT_S = 600.0
OWN_SHAPES = {
    "one-policy": "one policy with 2,000 elements",
    "tag-keys": "200 policies with a tag key each",
    "tag-values": "one policy with 6 tag keys of 10 values",
}


def permission(name: str, *elements: tuple[str, str, str]) -> Resource:
    """A permission with elements of (tag key, value, action)."""
    clients = [
        {"targetRef": {"kind": "MeshSubset", "tags": {key: value}}, "default": {"action": action}}
        for key, value, action in elements
    ]
    return resource({"type": "MeshTrafficPermission", "mesh": MESH, "name": name, "spec": {"from": clients}})


def permissions(shape: str, count: int) -> list[Resource]:
    actions = ("Allow", "Deny")
    if shape == "one-policy":
        return [permission("p", *((SERVICE, f"s{n}", actions[n % 2]) for n in range(2000)))]
    if shape == "tag-keys":
        return [permission(f"p{n:03}", (f"key{n}", "x", actions[n % 2])) for n in range(200)]
    if shape == "tag-values":
        return [permission("p", *((f"key{n % 6}", str(n), actions[n % 4 == 0]) for n in range(60)))]
    return [permission(f"p{n}", (SERVICE, f"s{n}", "Allow")) for n in range(count)]


def measure(shape: str, count: int) -> list[float]:
    """CPU seconds for the permissions of a shape, and for one more, from the event to the changed listener."""
    mtls = {"enabledBackend": "ca", "backends": [{"name": "ca", "type": "builtin"}]}
    inbound = {"port": 8080, "tags": {SERVICE: "server", "kuma.io/protocol": "http"}}
    networking = {"address": "10.0.0.1", "inbound": [inbound]}
    view = View.of(
        [
            resource({"type": "Mesh", "name": MESH, "mtls": mtls}),
            resource({"type": "Dataplane", "mesh": MESH, "name": "server", "networking": networking}),
        ]
    )
    source = DerivedConfigSource(view)
    sent: list[Any] = []
    assert source.connect(NodeInfo(f"{MESH}.server"), sent.append).snapshot()
    seconds = []
    for added in (permissions(shape, count), [permission("more", (SERVICE, "more", "Allow"))]):
        sent.clear()
        start = time.process_time()
        view, changes = view.with_changes(view.index + 1, ((each.key, each) for each in added))
        source.advance(view, changes)
        seconds.append(time.process_time() - start)
        assert sent and not source.failures, "the proxy got no new listener"
    return seconds


def measured_in(checkout: Path, shape: str, count: int) -> list[float]:
    """Run `measure` of this file with the packages of a checkout."""
    command = [sys.executable, "-P", __file__, shape, str(count)]
    environ = os.environ | {"PYTHONPATH": str(checkout)}
    output = subprocess.check_output(command, env=environ, cwd=checkout, timeout=TIMEOUT_S)
    return list(json.loads(output))


def run(report: Report) -> None:
    own, count = Path(__file__).parents[2], 100 if report.quick else 1000
    builds = [own, report.against] if report.against else [own]
    turns = [
        [measured_in(build, "small", count) for build in builds] for _ in range(1 if report.quick else TURNS)
    ]
    for at, name in enumerate((f"the first {count} small policies", "one more")):
        ours, *other = (
            statistics.median(turn[build][at] for turn in turns) * 1e3 for build in range(len(builds))
        )
        for base in other:
            report.figure(f"{name}, the other build", base, "ms of CPU")
        report.figure(name, ours, "ms of CPU", next(iter(other), None), "the other build's" if other else "")
    for shape, name in OWN_SHAPES.items():
        report.figure(name, measure(shape, count)[0] * 1e3, "ms of CPU")


if __name__ == "__main__":
    print(json.dumps(measure(sys.argv[1], int(sys.argv[2]))))
