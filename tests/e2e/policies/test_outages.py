"""Ordinary outages, side by side, with real Envoys and traffic (tests/support/diagnosis/outages.py).

The list of problems, `doctor`, Prometheus with the shipped rules, and the web UI must name each service and cause, and
nothing else; after the repairs they must all be silent. Intervals are shortened, unless OUTAGES_IN_REAL_TIME is set:
then each outage must also be listed within 45 s. OUTAGES selects some by their names, separated by commas.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import shutil
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import aiohttp
import pytest
import yaml

from cp.diagnosis.calls.blame import PROPAGATION_S
from dp.ports import free_port
from mesh.analysis.codes import CODES
from raftmesh.demo.processes import Process
from tests.support.cli.running import Cli
from tests.support.diagnosis.outages import HIDDEN, OUTAGES, Steps
from tests.support.diagnosis.stage import CALLS_PER_S, EAST, WEST, Expected, Json, Scene, Stage
from tests.support.gui import chromium
from tests.support.policies.harness import HOST

pytestmark = [pytest.mark.slow, pytest.mark.process, pytest.mark.envoy]

IN_REAL_TIME = bool(os.environ.get("OUTAGES_IN_REAL_TIME"))
REPORTED_WITHIN_S, DEADLINE_S = 45.0, 240.0 if IN_REAL_TIME else 120.0
SHORTENED = {
    "RAFTMESH_TRAFFIC_REPORT_INTERVAL": "2s",
    "RAFTMESH_XDS_SERVER_DATAPLANE_STATUS_FLUSH_INTERVAL": "1s",
}
# For so long all calls succeed before the outages begin, so that their set-up is not taken for their cause.
HEALTHY_S = PROPAGATION_S + (30.0 if IN_REAL_TIME else 10.0)
COMMANDS_FOR_ONE_IN = 8  # of the problems; for the others, the request that the commands make is enough
# Envoy's names of clusters, listeners and statistics.
ENVOYS_NAMES = re.compile(r"kri_|localhost[_:]\d|_msvc_|-[0-9a-f]{16}\b|upstream_|self_inbound")

# Staging an outage may drain a listener, and that stays listed for minutes.
# The checks of a replica have no general remedy.
PROBLEM_CODES = {name for name, code in CODES.items() if code.remedy}
DRAINED = "connections-drained"

Named = tuple[str, str, str]
"""The zone, code and service of a problem."""


@dataclass
class Outage:
    """began: when it was caused. reported: how many seconds later each observer had it."""

    name: str
    scene: Scene
    steps: Steps
    expected: list[Expected] = field(default_factory=list)
    began: float = 0.0
    reported: dict[str, float] = field(default_factory=dict)

    async def step(self) -> None:
        self.expected = await anext(self.steps, [])
        self.began = time.monotonic()
        for flow in self.scene.flows:
            flow.outcomes.clear()

    def is_felt(self) -> bool:
        return any(False in flow.outcomes for flow in self.scene.flows)

    def is_healthy(self) -> bool:
        flows = (each for each in self.scene.flows if not each.is_paused)
        return all(list(each.outcomes)[-CALLS_PER_S:] == [True] * CALLS_PER_S for each in flows)


def named(expected: Iterable[Expected]) -> set[Named]:
    return {(each.zone, each.code, each.service) for each in expected}


def fits(problem: Json, expected: Expected) -> bool:
    change = problem.get("change")
    began_with = f"{change['action']} {change['displayName']}" if change else ""
    return (
        (problem["code"], problem.get("service", "")) == (expected.code, expected.service)
        and expected.severity in ("", problem["severity"])
        and expected.says
        in " ".join(problem[each] for each in ("name", "message", "detail", "remedy")) + problem["zone"]
        and (
            began_with.startswith(expected.change)
            if expected.change
            else began_with in ("", expected.may_name)
        )
        and expected.instances in (None, tuple(problem.get("instances", ())))
    )


async def until_nothing(
    what: str, faults: Callable[[], Awaitable[list[Any]]], within_s: float = DEADLINE_S
) -> None:
    """Wait until there are no faults; fail with the last ones."""
    deadline = time.monotonic() + within_s
    while found := await faults():
        assert time.monotonic() < deadline, "\n".join([f"{what}:", *map(str, found)])
        await asyncio.sleep(1)


@dataclass
class Catalogue:
    """prometheus: its URL; "" if it is not installed. blamed: all that was an error or a warning at any time."""

    stage: Stage
    outages: list[Outage]
    prometheus: str = ""
    healthy_since: float = 0.0
    blamed: dict[Named, Json] = field(default_factory=dict)

    @property
    def expected(self) -> list[Expected]:
        return [each for outage in self.outages for each in outage.expected]

    async def problems(self) -> list[tuple[str, Json]]:
        """Each problem with the zone that lists it."""
        zones = self.stage.zones.items()
        found = [
            (name, each) for name, zone in zones for each in (await zone.call("GET", "/problems"))["items"]
        ]
        found = [(zone, problem) for zone, problem in found if problem["code"] != DRAINED]
        self.blamed |= {
            (zone, each["code"], each.get("service", "")): each
            for zone, each in found
            if each["severity"] != "unknown"
        }
        return found

    async def alerts(self) -> set[Named]:
        if not self.prometheus:
            return named(self.expected)
        with contextlib.suppress(aiohttp.ClientError):
            async with self.stage.top.session.get(
                f"{self.prometheus}/api/v1/alerts", headers={"Accept-Encoding": "identity"}
            ) as response:
                alerts = (await response.json())["data"]["alerts"]
                firing = [
                    each["labels"]
                    for each in alerts
                    if each["state"] == "firing" and "code" in each["labels"]
                ]
                return {(each["control_plane"], each["code"], each.get("service", "")) for each in firing}
        return {("", "Prometheus does not respond", "")}

    async def while_healthy(self) -> list[Any]:
        failing = [f"calls fail in {each.name}" for each in self.outages if not each.is_healthy()]
        return [*failing, *await self.problems(), *await self.alerts()]

    async def before_the_outages(self) -> list[Any]:
        faults, now = await self.while_healthy(), time.monotonic()
        self.healthy_since = now if faults or not self.healthy_since else self.healthy_since
        return faults or ["not healthy for long enough"] * (now < self.healthy_since + HEALTHY_S)

    async def while_broken(self) -> list[Any]:
        problems, alerts, faults = await self.problems(), await self.alerts(), list[Any]()
        for outage in self.outages:
            missing = [
                each
                for each in outage.expected
                if not any(zone == each.zone and fits(found, each) for zone, found in problems)
            ]
            for observer, has_it in (("list", not missing), ("alert", named(outage.expected) <= alerts)):
                if has_it:
                    outage.reported.setdefault(observer, time.monotonic() - outage.began)
            for each in missing:
                similar = [
                    found
                    for _, found in problems
                    if found.get("service", "") == each.service
                    and (each.service or found["code"] == each.code)
                ]
                faults.append(f"{outage.name}: expected {each}, found {similar}")
            if outage.name not in HIDDEN and not outage.is_felt():
                faults.append(f"{outage.name}: no call fails")
        wanted = named(self.expected)
        listed = [(zone, each["code"], each.get("service", "")) for zone, each in problems]
        faults += [
            f"not expected: {each}" for key, each in zip(listed, problems, strict=True) if key not in wanted
        ]
        faults += [f"listed twice: {each}" for each in wanted if listed.count(each) > 1]
        faults += [
            f"a name of Envoy: {each}"
            for _, each in problems
            if each["code"] != "configuration-rejected"
            and ENVOYS_NAMES.search(each["message"] + each["detail"])
        ]
        return faults or [f"alerts differ in {each}" for each in alerts ^ wanted]


@contextlib.asynccontextmanager
async def running_prometheus(stage: Stage, directory: Path, cli: Cli) -> AsyncIterator[str]:
    """Prometheus with the files of `raftmesh install observability`, for Global and both zones. Yields its URL."""
    if not shutil.which("prometheus"):
        yield ""
        return
    assert (await cli("install", "observability", "--dir", str(directory), "--no-proxies")).status == 0
    path, alerts = directory / "prometheus" / "prometheus.yaml", directory / "prometheus" / "alerts.yaml"
    config = yaml.safe_load(path.read_text() if IN_REAL_TIME else path.read_text().replace("15s", "2s"))
    config["scrape_configs"][0]["static_configs"] = [
        {
            "targets": [f"{HOST}:{each.worker.ports['diagnostics.serverPort']}"],
            "labels": {"control_plane": name},
        }
        for name, each in {"global": stage.top, **stage.zones}.items()
    ]
    path.write_text(yaml.safe_dump(config))
    if not IN_REAL_TIME:
        alerts.write_text(re.sub(r"(for|interval): \d+s", r"\1: 2s", alerts.read_text()))
    address = f"{HOST}:{free_port()}"
    flags = [
        f"--config.file={path}",
        f"--storage.tsdb.path={directory}/series",
        f"--web.listen-address={address}",
    ]
    process = Process("prometheus", ["prometheus", *flags], directory / "prometheus.log")
    await process.start()
    try:
        yield f"http://{address}"
    finally:
        await process.kill()


async def check_doctor(catalogue: Catalogue, cli: Cli) -> list[Any]:
    """`doctor` lists all problems of a zone, and `doctor service` those of one service and no other."""

    async def rows(zone: str, *arguments: str) -> tuple[int, list[Json]]:
        address = f"--cp-address={catalogue.stage.zones[zone].api}"
        ran = await cli("doctor", *arguments, "-o", "json", "--no-config", address)
        return ran.status, [
            each
            for each in json.loads(ran.out)
            if each["status"] != "ok" and each["name"] in PROBLEM_CODES - {DRAINED}
        ]

    faults = []
    for zone in (WEST, EAST):
        wanted = [each for each in catalogue.expected if each.zone == zone]
        status, found = await rows(zone)
        has_errors = any(each.severity == "error" for each in wanted)
        if (
            sorted(each["name"] for each in found) != sorted(each.code for each in wanted)
            or (has_errors and status != 1)
            or (not wanted and status)
        ):
            missing = Counter(expected.code for expected in wanted) - Counter(row["name"] for row in found)
            faults.append(f"doctor in {zone} exits with {status}, lacks {list(missing)}, and says {found}")
    for number, (zone, problem) in enumerate(await catalogue.problems()):
        if not (service := problem.get("service")):
            continue
        questions = [("service", service)] + [
            ("call", each["caller"], each["service"])
            for each in problem.get("calls", ())
            if each["caller"] and each["service"]
        ]
        for question in questions:
            selection = dict(zip(("service", "caller"), question[:0:-1], strict=False), mesh=problem["mesh"])
            selected = (await catalogue.stage.zones[zone].call("GET", f"/problems?{urlencode(selection)}"))[
                "items"
            ]
            selected = [candidate for candidate in selected if candidate["code"] != DRAINED]
            if [each["code"] for each in selected if each["severity"] != "unknown"] != [problem["code"]]:
                faults.append(f"{selection} selects {selected}")
            if number % COMMANDS_FOR_ONE_IN:
                continue
            status, found = await rows(zone, *question, "--mesh", problem["mesh"])
            found = [each for each in found if each["status"] != "unknown"]
            if [each["name"] for each in found] != [problem["code"]] or status != (
                found[0]["status"] == "error"
            ):
                faults.append(f"doctor {' '.join(question)} exits with {status} and says {found}")
    return faults


async def check_page(catalogue: Catalogue) -> None:
    """The overview in west shows the problems of all its meshes, and no others."""
    async with chromium.chromium() as browser:
        page = await browser.new_page()
        await page.goto(f"{catalogue.stage.zones[WEST].api}/gui#/?mesh=default")

        async def differences() -> list[Any]:
            wanted = {
                (each["code"], each.get("service", ""))
                for zone, each in await catalogue.problems()
                if zone == WEST
            }
            rows = page.locator("ul.problems > li[data-code]")
            shown = await rows.evaluate_all(
                "rows => rows.map(({dataset}) => [dataset.code, dataset.service ?? ''])"
            )
            shown = [row for row in shown if row[0] != DRAINED]
            # Of many problems with one code, it shows the first ones.
            missing = {code for code, _ in wanted} - {code for code, _ in shown}
            return [*missing, *(set(map(tuple, shown)) - wanted)]

        await until_nothing("the page differs from the list", differences)


@pytest.mark.isolated(root=True, timeout_s=1800)
async def test_each_outage_is_named_and_nothing_else(
    directory: Path, cli: Cli, capsys: pytest.CaptureFixture[str]
) -> None:
    assert len(OUTAGES) >= 25
    names = os.environ["OUTAGES"].split(",") if "OUTAGES" in os.environ else list(OUTAGES)
    stage = Stage(directory, {} if IN_REAL_TIME else SHORTENED)
    outages = [Outage(name, scene := Scene(stage), OUTAGES[name](scene)) for name in names]
    catalogue = Catalogue(stage, outages)

    async def step() -> None:
        await asyncio.gather(*(each.step() for each in outages))
        capsys.readouterr()  # some steps run commands

    async with stage.exits:
        await stage.start()
        await step()
        await stage.start_callers()
        catalogue.prometheus = await stage.exits.enter_async_context(
            running_prometheus(stage, directory, cli)
        )
        stage.exits.callback(stage.kill_proxies)
        for flow in (flow for each in outages for flow in each.scene.flows):
            stage.exits.callback(asyncio.create_task(flow.run()).cancel)
        await until_nothing("before the outages", catalogue.before_the_outages, DEADLINE_S + HEALTHY_S)
        catalogue.blamed.clear()

        await step()
        await until_nothing("during the outages", catalogue.while_broken)
        await until_nothing("doctor", lambda: check_doctor(catalogue, cli))
        if chromium.PATH:
            await check_page(catalogue)
        expected = catalogue.expected

        await step()
        await until_nothing("after the repairs", catalogue.while_healthy)
        assert await check_doctor(catalogue, cli) == []

    print(
        *(
            f"{each.name}: " + ", ".join(f"{who} {s:.0f} s" for who, s in each.reported.items())
            for each in outages
        ),
        sep="\n",
    )
    # While an outage begins or ends, its cause may be named less exactly, but no other service is blamed.
    suspects = {each.service for each in expected} | {"vault", "backup", "weather"}
    blamed = [each for (_, _, service), each in catalogue.blamed.items() if service not in suspects]
    # On a busy machine, any application really is slow for a moment, even until a caller gives up.
    wrongly_blamed = [each for each in blamed if each["code"] != "slow-application"]
    assert not wrongly_blamed, json.dumps(wrongly_blamed, indent=1)
    if IN_REAL_TIME:
        assert [each.name for each in outages if each.reported["list"] > REPORTED_WITHIN_S] == []
