"""A real Prometheus runs the files of `raftmesh install observability` against three replicas and two Envoys.

Only times are shortened; and since the proxies share a host, each gets its own port for metrics.
"""

import contextlib
import json
import re
import shutil
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
import yaml

from chaos.harness.api_client import FAILURES
from chaos.trials import path_of
from chaos.waiting import Timeout, eventually
from cp.pki.certificates.x509 import new_ca
from dp.ports import free_ports
from raftmesh.cli import main
from raftmesh.demo.client import Api, ApiError
from raftmesh.demo.cluster import HOST, Cluster
from raftmesh.demo.processes import Process
from raftmesh.demo.proxies import make_service, mesh_service
from tests.support.cp import worker
from tests.support.cp.auth.endpoints import store
from tests.support.cp.pki.external.servers import environ_with, mesh_with
from tests.support.cp.worker import ApiFactory
from tests.support.identity.documents import DAY_S, identity, inline, permission, trust
from tests.support.policies.refusals import BROKEN
from tests.support.process.fixtures import ready
from tests.support.process.telemetry import prometheus_token

pytestmark = [
    pytest.mark.slow,
    pytest.mark.process,
    pytest.mark.envoy,
    pytest.mark.skipif(not shutil.which("prometheus"), reason="apt-get install prometheus"),
]

STEP_S = 120.0
VARIABLES = {"control_plane": ".*", "mesh": "default", "dataplane": "web", "__rate_interval": "5m"}
SPIFFE_ID = {"trustDomain": "example.org", "path": "/service/{{ .Service }}"}


def policy(kind: str, spec: dict[str, Any]) -> dict[str, Any]:
    return {"type": kind, "mesh": "default", "name": "test", "spec": spec}


@dataclass
class World:
    """web, prometheus: URLs."""

    api: Api
    cluster: Cluster
    web: str
    prometheus: str

    async def put(self, document: dict[str, Any]) -> None:
        async def is_written() -> bool:
            with contextlib.suppress(*FAILURES):
                try:
                    return bool(await self.api.put(self.cluster.replicas[0].api, path_of(document), document))
                except ApiError as error:
                    assert error.status >= 500, error
            return False

        await eventually(is_written, f"{document['type']} is written", STEP_S)

    async def query(self, query: str) -> list[dict[str, Any]]:
        found = await self.api.get(self.prometheus, "/api/v1/query?" + urlencode({"query": query}))
        return [each for each in found["data"]["result"] if each["value"][1] != "NaN"]

    async def until_data(self, *queries: str) -> None:
        """Send requests through the mesh until each query has a result. $service is one of both services."""
        empty = list(queries)

        async def has_data(query: str) -> bool:
            return any(
                [
                    await self.query(each)
                    for each in {query.replace("$service", name) for name in ("web", "backend")}
                ]
            )

        async def all_have_data() -> bool:
            with contextlib.suppress(ApiError, *FAILURES):
                await self.api.get(self.web, "/")
            with contextlib.suppress(ApiError, *FAILURES):
                while empty and await has_data(empty[0]):
                    empty.pop(0)
            return not empty

        with contextlib.suppress(Timeout):
            await eventually(all_have_data, "queries have results", STEP_S)
        missing = [query for query in empty if not await has_data(query)]
        assert not missing, "\n".join(missing)


def install(directory: Path, cluster: Cluster, global_port: int) -> None:
    arguments = ["install", "observability", "--dir", str(directory)]
    for replica in cluster.replicas:
        settings = yaml.safe_load(replica.config_path.read_text())
        arguments += ["--replica", f"{HOST}:{settings['diagnostics']['serverPort']}"]
        arguments += ["--discovery", f"http://{HOST}:{settings['monitoringAssignmentServer']['port']}"]
    assert main(arguments) == 0
    path, alerts = directory / "prometheus" / "prometheus.yaml", directory / "prometheus" / "alerts.yaml"
    config = yaml.safe_load(path.read_text().replace("15s", "2s"))
    replicas, _ = config["scrape_configs"]
    replicas["static_configs"] = [
        {"targets": [f"{HOST}:{global_port}"], "labels": {"control_plane": "global"}}
    ]
    path.write_text(yaml.safe_dump(config))
    alerts.write_text(re.sub(r"for: \d+[ms]", "for: 0s", alerts.read_text()))


async def add_silenced_zone(top: worker.Api) -> None:
    """Add the zone west, whose disconnection must raise no alert."""
    await top.put("/zones/west", {"type": "Zone", "name": "west"})
    problems = (await top.get("/problems")).json["items"]
    (problem,) = (problem for problem in problems if problem["name"] == "west")
    body = {"problem": problem["id"], "durationSeconds": 3600, "comment": "not built yet"}
    assert (await top.call("POST", "/silences", body)).status < 300


@pytest.fixture
async def world(tmp_path: Path, make_api: ApiFactory) -> AsyncIterator[World]:
    """The authority of the mesh ends in ten days, and a global control plane has a zone that never connects,
    and a proxy whose token has expired."""
    top = await make_api(RAFTMESH_MODE="global", **environ_with(corp={"command": ["/bin/false"]}))
    await top.put("/meshes/default", mesh_with("command"))
    await top.put("/zones/east", {"type": "Zone", "name": "east"})
    await add_silenced_zone(top)
    insight = {
        "subscriptions": [{"connectTime": "2026-01-01T00:00:00Z"}],
        "metadata": {"credential": {"expires": 1}},
    }
    await store(top, {"type": "DataplaneInsight", "mesh": "default", "name": "old", **insight})
    ports = iter(free_ports(23))
    cluster = Cluster(tmp_path, ["a", "b", "c"], ports, {"traffic": {"reportInterval": "1s"}})
    services = [
        make_service(tmp_path, cluster, name, name, "v1", (next(ports), next(ports)), outbound)
        for name, outbound in (("backend", None), ("web", next(ports)))
    ]
    install(tmp_path, cluster, top.worker.ports["diagnostics.serverPort"])
    address = f"{HOST}:{next(ports)}"
    flags = [f"--config.file={tmp_path}/prometheus/prometheus.yaml", f"--storage.tsdb.path={tmp_path}/series"]
    prometheus = Process(
        "prometheus", ["prometheus", f"--web.listen-address={address}", *flags], tmp_path / "log"
    )
    async with Api() as api, contextlib.AsyncExitStack() as stack:
        world = World(api, cluster, f"http://{HOST}:{services[1].port}", f"http://{address}")
        for process in (prometheus, *(replica.process for replica in cluster.replicas)):
            stack.push_async_callback(process.kill)
            await process.start()
        await ready(api, cluster.replicas)
        authority = new_ca("example.org", time.time(), 10 * DAY_S, key_type="ecdsa")
        partner = new_ca("example.com", time.time(), 365 * DAY_S, key_type="ecdsa")
        documents = [
            # The alert about certificates in resources only has data if a resource contains one.
            trust("example.com", partner.certificate),
            identity(bundled=inline(authority), spiffeID=SPIFFE_ID),
            permission("spiffe://example.org/service/web"),
            mesh_service("backend", app="backend"),
        ]
        await api.apply(cluster.replicas[0].api, "default", documents)
        (tmp_path / "prometheus" / "token").write_text(
            await prometheus_token(api, cluster.replicas[0]) + "\n"
        )
        for service in services:
            metric = yaml.safe_load(
                (tmp_path / "meshmetric.yaml").read_text().replace("5670", str(next(ports)))
            )
            metric["spec"]["targetRef"] = {"kind": "Dataplane", "name": service.name}
            await world.put(metric | {"name": service.name})
            stack.push_async_callback(service.process.kill)
            stack.push_async_callback(service.proxy.kill)
            await service.start(cluster.replicas[0], api)
        yield world


def queries(directory: Path) -> Iterator[str]:
    """Each query of the dashboards, and each selector in them and in the alerts, with every label that is named."""
    found = []
    for path in directory.glob("grafana/dashboards/*.json"):
        dashboard = json.loads(
            re.sub(r"\$(\w+)", lambda each: VARIABLES.get(each[1], each[0]), path.read_text())
        )
        for variable in dashboard["templating"]["list"][1:]:
            yield with_labels(
                variable["query"].removeprefix("label_values(").rpartition(",")[0], [variable["name"]]
            )
        for target in (target for panel in dashboard["panels"] for target in panel["targets"]):
            found.append(target["expr"])
            legend = re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))
            # Only Kubernetes has namespaces; test_dashboard_values.py covers them.
            yield with_labels(target["expr"], [name for name in legend if name != "destination_namespace"])
    for group in yaml.safe_load((directory / "prometheus" / "alerts.yaml").read_text())["groups"]:
        for rule in group["rules"]:
            labels = re.findall(r"\$labels\.(\w+)", str(rule["annotations"]))
            yield from (
                with_labels(each, labels)
                for each in re.findall(r"\w+{.*?}", rule["expr"])
                if 'severity="warning"' not in each
            )
    yield from re.findall(r"\w+{.*?}", " ".join(found))


def with_labels(query: str, labels: list[str]) -> str:
    """The query without the series that lack one of the labels."""
    return f"({query})" + "".join(f" unless on ({label}) vector(1)" for label in labels)


def firing(alert: str, labels: str = 'control_plane="default"') -> str:
    return f'ALERTS{{alertname="Raftmesh{alert}", alertstate="firing", {labels}}}'


@pytest.mark.long
async def test_every_query_has_data_and_faults_fire_alerts(world: World, tmp_path: Path) -> None:
    await world.until_data('sum(up{job="raftmesh-proxies"}) == 2', "sum(mesh_traffic_requests_total) > 0")
    await world.until_data(firing("AuthorityExpiresSoon"), firing("ZoneDisconnected", 'zone="east"'))
    await world.until_data(firing("TokenExpiresSoon", 'control_plane="global"'))
    # The disk is that of the machine, and a busy one has elections.
    await world.until_data(
        'absent(ALERTS{alertname!~".*(Authority|Token|ZoneDisconnected|Disk|Elections).*"})'
    )

    patch = {"appendModifications": [{"cluster": {"operation": "Add", "value": BROKEN}}]}
    await world.put(
        policy("MeshProxyPatch", {"targetRef": {"kind": "Dataplane", "name": "web"}, "default": patch})
    )
    await world.until_data(firing("Error", 'code="configuration-rejected", service="web"'))
    await world.until_data('count(mesh_problems_listed{control_plane="default", severity="error"}) == 1')
    # Rates need a rejection and an acknowledgement between two scrapes. Those of the start may be before the first.
    await world.put(policy("MeshProxyPatch", {"default": patch}))
    rules = [{"default": {"http": {"requestTimeout": "7s"}}}]
    await world.put(
        policy("MeshTimeout", {"targetRef": {"kind": "Dataplane", "name": "web"}, "rules": rules})
    )
    # The panels of failures need some.
    abort = {"http": [{"abort": {"httpStatus": 500, "percentage": 30}}]}
    await world.put(policy("MeshFaultInjection", {"rules": [{"default": abort}]}))
    every = list(dict.fromkeys(queries(tmp_path)))
    assert len(every) > 80
    await world.until_data(*every)
    silenced = firing("ZoneDisconnected", 'zone="west"')
    await world.until_data(f"absent({silenced})")

    await world.cluster.replicas[2].process.kill()
    await world.until_data(firing("ReplicaDown"), f"absent({firing('NoQuorum')})")
    # Prometheus keeps the list of members that it last got from the dead replica.
    await world.api.delete(world.cluster.replicas[0].api, "/cluster/members/c")
    await world.until_data(f"absent({firing('ReplicaDown')})", 'up{job="raftmesh", replica="c"} == 0')
    await world.cluster.replicas[1].process.kill()
    await world.until_data(firing("NoQuorum"))
    alerts = await world.api.get(world.prometheus, "/api/v1/alerts")
    assert "Control plane default has no quorum" in str(alerts) and "error expanding" not in str(alerts)
