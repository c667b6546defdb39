"""apply and plan: from files, directories, URLs and pipes; dry runs, and pruning by label."""

import asyncio
import socket
import sys
from pathlib import Path

import pytest
import yaml
from aiohttp import web

from raftmesh.cli.resources.plan import CHANGES
from raftmesh_api.transport.limits import TRANSACTION_DOCUMENTS_MAX
from tests.support.cli.resources.apply import WEB, timeout, write
from tests.support.cli.running import Cli, Host
from tests.support.cp.worker import Api


async def names(api: Api) -> list[str]:
    return [item["name"] for item in (await api.get("/meshtimeouts")).json["items"]]


# --- where documents come from ------------------------------------------------------------


async def test_apply_fetches_a_url_and_substitutes_template_variables(api: Api, cli: Cli, host: Host) -> None:
    async def serve(request: web.Request) -> web.Response:
        if request.path != "/mesh.yaml":
            raise web.HTTPNotFound
        return web.Response(text="type: Mesh\nname: '{{ who }}'\n---\ntype: Mesh\nname: '{{ other }}'\n")

    url = await host(serve)
    ran = await cli("apply", "-f", f"{url}/mesh.yaml", "-v", "who=one,other=two", api=api)
    assert ran.out == (
        'resource type="Mesh" mesh="" name="one" Created\nresource type="Mesh" mesh="" name="two" Created\n'
    ), ran.err
    ran = await cli("apply", "-f", f"{url}/nothing.yaml", api=api)
    assert (ran.status, ran.err) == (1, f"Error: error while retrieving {url}/nothing.yaml: status 404\n")
    ran = await cli("apply", "-f", "http://127.0.0.1:1/mesh.yaml", api=api)
    assert ran.err.startswith("Error: error while retrieving http://127.0.0.1:1/mesh.yaml: ")


@pytest.mark.slow
async def test_apply_reads_resources_from_standard_input(api: Api) -> None:
    command = [sys.executable, "-m", "raftmesh.cli", "apply", "-f", "-", "--cp-address", api.base]
    process = await asyncio.create_subprocess_exec(
        *command, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE
    )
    out, _ = await process.communicate(b"type: Mesh\nname: piped\n")
    assert out.decode() == 'resource type="Mesh" mesh="" name="piped" Created\n'


async def test_apply_reports_a_directory_without_yaml_or_json_files(
    api: Api, cli: Cli, tmp_path: Path
) -> None:
    ran = await cli("apply", "-f", str(tmp_path), api=api)
    assert "no *.yaml, *.yml or *.json file in this directory" in ran.err


# --- several addresses --------------------------------------------------------------------


async def test_cli_skips_an_unreachable_address_and_fails_if_there_is_no_other(api: Api, cli: Cli) -> None:
    with socket.socket() as taken:  # bound, but nobody listens
        taken.bind(("127.0.0.1", 0))
        dead = f"http://127.0.0.1:{taken.getsockname()[1]}"
        ran = await cli("get", "meshes", "--cp-address", dead, api=api)
        assert (ran.status, ran.out.split()[0]) == (0, "NAME"), ran.err
        ran = await cli("get", "meshes", "--cp-address", dead)
        assert ran.err.startswith(f"Error: cannot reach the control plane: {dead}: ")


# --- dry runs -----------------------------------------------------------------------------


async def test_a_dry_run_is_yaml_with_the_plan_in_comments(api: Api, cli: Cli, tmp_path: Path) -> None:
    await api.mesh()
    await cli("apply", "-f", write(tmp_path / "1.yaml", WEB, timeout("a")), api=api)
    both = write(tmp_path / "2.yaml", timeout("a", 8), timeout("b"))
    ran = await cli("apply", "--dry-run", "-f", both, api=api)
    assert [document["name"] for document in yaml.safe_load_all(ran.out)] == ["a", "b"]
    comments = [line for line in ran.out.splitlines() if line.startswith("#")]
    assert comments[:3] == [
        '# update MeshTimeout "a" in mesh "default"',
        '#     ~ spec.to[0].default.connectionTimeout: "7s" -> "8s"',
        '# create MeshTimeout "b" in mesh "default"',
    ]
    assert 'it is overridden by MeshTimeout "a"' in comments[3]
    assert comments[-2:] == ["# 1 proxy would change:", "#     default/web: ~ Cluster web"]
    assert await names(api) == ["a"]


async def test_without_a_control_plane_a_dry_run_still_shows_the_documents(cli: Cli, tmp_path: Path) -> None:
    ran = await cli(
        "apply", "--dry-run", "-f", write(tmp_path / "a", timeout("a")), "--cp-address", "http://127.0.0.1:1"
    )
    assert (ran.status, yaml.safe_load(ran.out)["name"]) == (0, "a")
    assert ran.err.startswith("Warning: cannot show what would change")


async def test_plan_with_exit_code_flag_exits_nonzero_only_if_there_are_changes(
    api: Api, cli: Cli, tmp_path: Path
) -> None:
    await api.mesh()
    file = write(tmp_path / "a.yaml", timeout("a"))
    assert (await cli("plan", "-f", file, "--exit-code", api=api)).status == CHANGES
    await cli("apply", "-f", file, api=api)
    ran = await cli("plan", "-f", file, "--exit-code", api=api)
    assert (ran.status, ran.out) == (0, 'keep MeshTimeout "a" in mesh "default"\n')


@pytest.mark.slow
async def test_oversized_input_is_applied_only_with_the_in_batches_flag(
    api: Api, cli: Cli, tmp_path: Path
) -> None:
    count = TRANSACTION_DOCUMENTS_MAX + 1
    file = write(
        tmp_path / "m",
        *(f"{{type: Mesh, name: m{n}, skipCreatingInitialPolicies: ['*']}}\n" for n in range(count)),
    )
    ran = await cli("apply", "-f", file, api=api)
    assert (ran.status, f"{count} documents: more than the 1000" in ran.err) == (1, True)
    for command in (("plan",), ("apply", "--dry-run"), ("apply", "--dry-run", "--in-batches")):
        ran = await cli(*command, "-f", file, api=api)
        assert ran.status == 1 and "at most 1000" in ran.err and "in smaller groups" in ran.err, ran.err
    ran = await cli("apply", "-f", file, "--in-batches", api=api)
    assert ran.out.count("Created") == count, ran.err
    events = (await api.get("/history?type=Mesh&size=1000")).json["items"]
    assert len({event["index"] for event in events}) == 2


# --- pruning ------------------------------------------------------------------------------


async def test_prune_deletes_unlisted_resources_in_the_same_transaction(
    api: Api, cli: Cli, tmp_path: Path
) -> None:
    await api.mesh()
    first = [timeout("a", team="x"), timeout("b", team="x"), timeout("c", team="y"), timeout("d")]
    await cli("apply", "-f", write(tmp_path / "1.yaml", *first), api=api)
    second = write(tmp_path / "2.yaml", timeout("a", team="x"), timeout("e", team="x"))
    before = api.worker.live.index
    prune = ("apply", "--prune", "-l", "team=x", "-f", second)
    dry = await cli(*prune, "--dry-run", api=api)
    assert '# delete MeshTimeout "b" in mesh "default"\n' in dry.out
    assert await names(api) == ["a", "b", "c", "d"]
    ran = await cli(*prune, api=api)
    assert ran.out == (
        'to be pruned: type="MeshTimeout" mesh="default" name="b"\n'
        'resource type="MeshTimeout" mesh="default" name="a" Unchanged\n'
        'resource type="MeshTimeout" mesh="default" name="e" Created\n'
        'resource type="MeshTimeout" mesh="default" name="b" Deleted\n'
    ), ran.err
    assert await names(api) == ["a", "c", "d", "e"]
    events = (await api.get(f"/history?since={before}&type=MeshTimeout")).json["items"]
    assert len({event["index"] for event in events}) == 1


async def test_prune_deletes_a_mesh_after_its_resources(api: Api, cli: Cli, tmp_path: Path) -> None:
    mesh = "type: Mesh\nname: {}\nskipCreatingInitialPolicies: ['*']\nlabels: {{team: x}}\n"
    inside = timeout("a", team="x").replace("mesh: default", "mesh: old")
    await cli("apply", "-f", write(tmp_path / "1", mesh.format("old"), inside), api=api)
    ran = await cli(
        "apply", "--prune", "-l", "team=x", "-f", write(tmp_path / "2", mesh.format("new")), api=api
    )
    assert ran.out.splitlines()[-2:] == [
        'resource type="MeshTimeout" mesh="old" name="a" Deleted',
        'resource type="Mesh" mesh="" name="old" Deleted',
    ], ran.err


@pytest.mark.parametrize(
    ("flags", "said"),
    [
        (["--prune"], "--prune: requires -l label=value"),
        (["--prune", "-l", "team"], "--prune: requires -l label=value"),
        (["--prune", "-l", "team!=y,!old"], "--prune: requires -l label=value"),
        (["--prune", "-l", "team="], "-l 'team=': must be label=value"),
        (["--prune", "-l", "team=y"], 'MeshTimeout "a" must have the labels team=y of --prune'),
        (["-l", "team=x"], "-l: requires --prune"),
    ],
)
async def test_prune_without_a_label_equality_selector_is_rejected(
    api: Api, cli: Cli, tmp_path: Path, flags: list[str], said: str
) -> None:
    await api.mesh()
    ran = await cli("apply", "-f", write(tmp_path / "a", timeout("a", team="x")), *flags, api=api)
    assert (ran.status, said in ran.err) == (1, True), ran.err
    assert await names(api) == []


async def test_pruning_obeys_every_term_of_the_selector(api: Api, cli: Cli, tmp_path: Path) -> None:
    await api.mesh()
    first = [timeout("a", team="x"), timeout("b", team="y"), timeout("c", team="y", keep="1"), timeout("d")]
    await cli("apply", "-f", write(tmp_path / "1", *first), api=api)
    prune = ("--prune", "-l", "team in (x,y)", "-l", "!keep")
    await cli("apply", "-f", write(tmp_path / "2", first[0]), *prune, api=api)
    assert await names(api) == ["a", "c", "d"]


async def test_insights_are_skipped_with_a_warning(api: Api, cli: Cli, tmp_path: Path) -> None:
    """`kumactl export` prints insights, too."""
    await api.mesh()
    insight = yaml.safe_dump({"type": "MeshInsight", "name": "default", "dpVersions": {}})
    ran = await cli("apply", "-f", write(tmp_path / "f.yaml", insight, timeout("t1")), api=api)
    assert (ran.status, await names(api)) == (0, ["t1"])
    assert ran.err == "Warning: MeshInsight has no effect: the control plane computes it itself\n"
