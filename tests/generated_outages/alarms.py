"""Watches a healthy site for false alarms: errors in the list of problems, and alerts of a real Prometheus."""

import asyncio
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import msgspec

from chaos.harness.api_client import FAILURES
from chaos.harness.clusters import DIAGNOSTICS_PORT, START_S
from chaos.harness.machines import Machine
from chaos.trials import RigFailed
from chaos.waiting import eventually
from raftmesh_api.problems import Diagnostic
from tests.generated_outages.grading import describe
from tests.generated_outages.noise import Noise
from tests.generated_outages.site import POLL_S, Site

_PROMETHEUS_PORT = 9090


class Prometheus:
    """A Prometheus with the unchanged files of `raftmesh install observability`."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._address = ""

    async def start(self) -> None:
        """Return once it has loaded the rules and scraped the problems. Raises RigFailed."""
        home = self._site.home
        machine = await self._site.harness.machine(Machine, "prometheus")
        self._address = f"{machine.address}:{_PROMETHEUS_PORT}"
        replicas = [f"--replica={replica.address}:{DIAGNOSTICS_PORT}" for replica in home.replicas]
        await home.raftmesh("install", "observability", f"--dir={machine.directory}", *replicas)
        await machine.spawn(
            "prometheus",
            "prometheus",
            f"--web.listen-address={self._address}",
            f"--config.file={machine.directory}/prometheus/prometheus.yaml",
            f"--storage.tsdb.path={machine.directory}/series",
        )

        async def has_scraped() -> bool:
            try:
                return bool((await self._get("query?query=mesh_problems_listed"))["result"])
            except (RigFailed, *FAILURES):
                return False

        await eventually(has_scraped, "Prometheus has scraped the problems", START_S, poll_s=1)
        if not (await self._get("rules"))["groups"]:
            raise RigFailed("Prometheus has no rules")

    async def firing(self) -> list[str]:
        return [
            f"alert {alert['labels']['alertname']}: {alert['annotations'].get('summary', '')}"
            for alert in (await self._get("alerts"))["alerts"]
            if alert["state"] == "firing"
        ]

    async def problems(self) -> set[tuple[str, str]]:
        """Return the code and the subject's name of each problem for which an alert fires."""
        firing = [
            alert["labels"] for alert in (await self._get("alerts"))["alerts"] if alert["state"] == "firing"
        ]
        return {(labels["code"], labels.get("name", "")) for labels in firing if "code" in labels}

    async def _get(self, path: str) -> Any:
        response = await self._site.home.client.ask("GET", f"http://{self._address}/api/v1/{path}")
        if response.status != 200:
            raise RigFailed(f"Prometheus responds to {path} with status {response.status}")
        return response.body["data"]


class Alarms:
    """Prints each problem and alert when it first appears, and saves the traffic of that moment.

    Attributes:
        raised: The errors and alerts. A warning counts only if it raises an alert.
    """

    def __init__(self, site: Site, noise: Noise, output: Path) -> None:
        self.raised: list[str] = []
        self._site = site
        self._noise = noise
        self._output = output
        self._seen: set[str] = set()

    async def watch(self, duration_s: float) -> None:
        """Check all problems and alerts for a time. Raises RigFailed."""
        prometheus = Prometheus(self._site)
        await prometheus.start()
        ends_at = time.monotonic() + duration_s
        while time.monotonic() < ends_at:
            await self.check(await self._site.problems(self._site.home))
            for alert in await prometheus.firing():
                await self._report(alert, alert, is_alarm=True)
            await asyncio.sleep(POLL_S)

    async def check(self, problems: Iterable[Diagnostic]) -> None:
        for problem in problems:
            key = f"{problem.severity} {problem.code} {problem.name}"
            await self._report(key, describe(problem), is_alarm=problem.severity == "error")

    async def _report(self, key: str, line: str, *, is_alarm: bool) -> None:
        if key in self._seen:
            return
        self._seen.add(key)
        if is_alarm:
            self.raised.append(line)
        name = f"noise-{len(self._seen)}"
        print(f"{name} {time.strftime('%X')} {line}", flush=True)
        record = {
            "alarm": line,
            "events": self._noise.events[-10:],
            "failed_calls": [outcome for outcome in self._noise.outcomes() if not outcome.is_ok][-20:],
            "problems": await self._site.problems(self._site.home),
            "traffic": await self._site.home.call("GET", "/traffic?window=30s"),
        }
        (self._output / f"{name}.json").write_bytes(msgspec.json.format(msgspec.json.encode(record)))
