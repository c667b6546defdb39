"""`raftmesh doctor`: each fault that it knows is found, named, and decides the exit status."""

import dataclasses
import datetime
import json
import socket
from pathlib import Path

import pytest

from chaos.stored_resources import transaction_of
from dp.ports import free_ports
from mesh.records import LAST_BACKUP
from mesh.view import View
from observe.diagnosis.analyzers.host import certificate_check
from observe.diagnosis.analyzers.replica import check_members, check_quorum
from observe.diagnosis.analyzers.storage import DAY_S, check_backup
from observe.diagnosis.runner import snapshot_replica
from raftstore.net.certificates import create_ca
from raftstore.port import Member, Status
from tests.support.cli.running import Cli
from tests.support.cp.worker import OPEN, Api, ApiFactory
from tests.support.cp.write.denied_traffic import SHOP

NOW = datetime.datetime.now(datetime.UTC)


async def checks(cli: Cli, api: Api, *arguments: str, status: int = 0) -> dict[tuple[str, str], str]:
    """(check, status) -> message, without those that are ok, and without the fixture's `localhostIsAdmin`."""
    ran = await cli("doctor", "-o", "json", *arguments, api=api)
    assert ran.status == status, ran.out + ran.err
    found = [each for each in json.loads(ran.out) if each["name"] != "localhost"]
    return {(each["name"], each["status"]): each["message"] for each in found if each["status"] != "ok"}


@pytest.fixture
async def api(make_api: ApiFactory) -> Api:
    return await make_api(RAFTMESH_DEFAULTS_SECURITY_PROFILE="strict")


async def test_a_new_control_plane_has_no_errors(api: Api, cli: Cli) -> None:
    ran = await cli("doctor", api=api)
    assert (ran.status, ran.out.splitlines()[-1]) == (0, "0 errors, 1 warning"), ran.out + ran.err
    assert "localhostIsAdmin is true" in ran.out.splitlines()[1]  # of the fixture
    for name in ("settings", "open access", "certificates", "disk", "replicas", "clock"):
        assert f"  {name} " in ran.out, name


async def test_doctor_warns_of_an_open_api_and_of_denied_traffic(make_api: ApiFactory, cli: Cli) -> None:
    api = await make_api(**OPEN)
    await api.put("/meshes/shop", SHOP)
    found = await checks(cli, api)
    assert "apiServer.authn.openToNetwork" in found["open access", "warning"]
    assert (
        "MeshTrafficPermission" in found["traffic-denied", "warning"] and ("traffic", "warning") not in found
    )


async def test_a_replica_that_does_not_answer_is_an_error(api: Api, cli: Cli) -> None:
    found = await checks(cli, api, "--cp-address", "http://127.0.0.1:9", status=1)
    assert "http://127.0.0.1:9" in found["replicas", "error"]
    assert "start the replica" in found["replicas", "error"]


@pytest.mark.parametrize("command", ["doctor", "get meshes"])
async def test_a_timeout_error_suggests_overload_rather_than_starting_the_replica(
    cli: Cli, command: str
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        address = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        ran = await cli(*command.split(), "--cp-address", address, "--api-timeout", "100ms")
    assert "timed out; check whether the replica is overloaded" in ran.out + ran.err
    assert "start the replica" not in ran.out + ran.err


@pytest.mark.parametrize(
    ("scheme", "setting"),
    [("http", "dpServer.port"), ("https", "apiServer.http.port"), ("http", "diagnostics.serverPort")],
)
async def test_doctor_suggests_checking_the_api_address_for_a_wrong_port_or_scheme(
    api: Api, cli: Cli, scheme: str, setting: str
) -> None:
    ran = await cli("doctor", "--cp-address", f"{scheme}://127.0.0.1:{api.worker.ports[setting]}")
    assert "check that this is the address of the API" in ran.out
    assert "start the replica" not in ran.out


async def test_doctor_validates_a_config_file_without_creating_the_data_directory(
    cli: Cli, tmp_path: Path
) -> None:
    file = tmp_path / "config.yaml"
    file.write_text(f"raft: {{dataDir: {tmp_path}/data}}\napiServer: {{http: {{port: 9}}}}\n")
    ran = await cli("doctor", "--config", str(file))
    assert (ran.status, "0 errors, 1 warning" in ran.out) == (0, True), (
        ran.out + ran.err
    )  # it does not run yet
    assert not (tmp_path / "data").exists()
    file.write_text("raft: {dataDirectory: x}\nworkers: 0\n")
    ran = await cli("doctor", "--config", str(file))
    assert (ran.status, "raft.dataDirectory" in ran.out, "workers" in ran.out) == (1, True, True)


@pytest.mark.parametrize("profile", ["auto", "compatible"])
async def test_a_config_file_has_the_open_access_of_a_new_cluster_unless_it_names_another_profile(
    cli: Cli, tmp_path: Path, profile: str
) -> None:
    file = tmp_path / "config.yaml"
    file.write_text(
        f"defaults: {{securityProfile: {profile}}}\napiServer: {{http: {{port: {free_ports(1)[0]}}}}}\n"
    )
    ran = await cli("doctor", "replicas", "--config", str(file))
    assert "open access" in ran.out
    assert ("users without a role may write" in ran.out) == (profile == "compatible")


@pytest.mark.parametrize(
    ("days", "status", "said"),
    [
        (0, "info", "valid until"),
        (80, "warning", "expires in 20 days"),
        (95, "error", "expires in 5"),
        (101, "error", "has expired"),
    ],
)
def test_certificate_check_severity_depends_on_the_days_until_expiry(
    tmp_path: Path, days: int, status: str, said: str
) -> None:
    create_ca(tmp_path, days=100)
    then = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days, minutes=-1)
    found = certificate_check(tmp_path / "ca.pem", "raft.tlsDir", then)
    assert (found.severity, said in found.message) == (status, True), found


def test_an_invalid_or_missing_certificate_file_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "x.pem").write_text("nothing")
    for name in ("x.pem", "missing.pem"):
        assert certificate_check(tmp_path / name, "general.tlsCertFile", NOW).severity == "error"


def status_of(*members: Member, has_quorum: bool = True, read_only_reason: str = "") -> Status:
    return Status(
        id="cp-1", cluster_id="c", role="leader", leader="cp-1", term=1, commit_index=1, applied_index=1,
        durable_index=1, has_quorum=has_quorum, read_only_reason=read_only_reason, members=members,
    )  # fmt: skip


async def test_unreachable_replicas_and_a_full_disk_are_reported(api: Api) -> None:
    one, two = Member("cp-1", "a:1", "leader", True), Member("cp-2", "b:1", "follower", False)
    assert [each.severity for each in check_quorum(snapshot_replica(api.worker.context, status_of(one)))] == [
        "info"
    ]
    (lost,) = check_quorum(snapshot_replica(api.worker.context, status_of(one, two)))
    assert lost.severity == "error" and "cp-2 at b:1" in lost.message
    found = list(
        check_quorum(
            snapshot_replica(
                api.worker.context, status_of(one, two, has_quorum=False, read_only_reason="disk full")
            )
        )
    )
    assert [each.severity for each in found] == ["error"] * 3
    assert "disk full" in found[-1].message


async def test_an_even_voter_count_and_a_pending_membership_change_are_reported(api: Api) -> None:
    def faults(fourth: Member) -> list[str]:
        voters = [Member(name, "", "follower", True) for name in "abc"]
        replica = snapshot_replica(api.worker.context, status_of(*voters, fourth))
        return [problem.message.partition(";")[0] for problem in check_members(replica)]

    assert faults(Member("d", "", "observer", True)) == []
    assert faults(Member("d", "", "follower", True)) == ["4 voters tolerate no more failures than 3"]
    assert faults(Member("d", "", "observer", True, wanted="voter")) == [
        "a membership change for d is pending"
    ]


WEB = {
    "type": "Dataplane",
    "mesh": "default",
    "name": "web-1",
    "networking": {
        "address": "10.0.0.1",
        "inbound": [{"port": 80, "tags": {"kuma.io/service": "web"}}],
        "outbound": [{"port": 10001, "backendRef": {"kind": "MeshService", "name": "backend", "port": 80}}],
    },
}


async def test_doctor_reports_suspended_deletion_of_unreachable_proxies_and_confirm_releases_it(
    api: Api, cli: Cli
) -> None:
    await api.put("/meshes/default", {"type": "Mesh", "name": "default"})
    for name in ("web-1", "web-2"):
        await api.put(f"/meshes/default/dataplanes/{name}", WEB | {"name": name})
    stream = {"connectTime": "2026-01-01T00:00:00Z", "disconnectTime": "2026-01-01T00:00:01Z", "silent": True}
    insight = {"type": "DataplaneInsight", "mesh": "default", "name": "web-1", "subscriptions": [stream]}
    await api.store.submit(transaction_of(insight))
    found = await checks(cli, api, status=1)
    assert "its proxies are unreachable, and their removal is held" in found["no-healthy-endpoint", "error"]
    assert "unreachable/default keeps waiting" in (await cli("confirm", "--yes", api=api)).out
    assert (await cli("confirm", "unreachable/default", api=api)).status == 1
    assert "- Dataplane web-1" in (await cli("confirm", "unreachable/default", "--yes", api=api)).out
    assert [proxy.name for proxy in api.worker.live.view.list("Dataplane")] == ["web-2"]
    assert (await cli("confirm", "--list", api=api)).out == "nothing is held\n"


async def test_doctor_reports_a_missing_or_never_connected_dataplane_as_an_error(api: Api, cli: Cli) -> None:
    found = await checks(cli, api, "dataplane", "web-1", status=1)
    assert "no such Dataplane" in found["connection", "error"]
    await api.put("/meshes/default", {"type": "Mesh", "name": "default"})
    await api.put("/meshes/default/dataplanes/web-1", WEB)
    found = await checks(cli, api, "dataplane", "web-1", status=1)
    assert "has never connected; start" in found["connection", "error"]
    found = await checks(cli, api, status=1)
    assert found["no-healthy-endpoint", "error"].startswith("Service web has no healthy endpoint")
    assert await checks(cli, api, "replicas") == {}


async def test_a_mesh_without_permissions_is_no_error_of_a_healthy_proxy(api: Api, cli: Cli) -> None:
    await api.put("/meshes/shop", SHOP)
    networking = WEB["networking"] | {"outbound": []}
    await api.put("/meshes/shop/dataplanes/web-1", WEB | {"mesh": "shop", "networking": networking})
    stream = {"connectTime": "2026-01-01T00:00:00Z"}
    insight = {"type": "DataplaneInsight", "mesh": "shop", "name": "web-1", "subscriptions": [stream]}
    await api.store.submit(transaction_of(insight))
    assert "raftmesh mesh allow" in (await checks(cli, api, status=1))["traffic-denied", "error"]
    assert ("traffic-denied", "warning") in await checks(cli, api, "dataplane", "web-1", "--mesh=shop")


async def test_an_outbound_to_a_missing_service_or_port_is_reported(api: Api, cli: Cli) -> None:
    async def fault(port: int | None) -> str:
        if port:
            spec = {"selector": {"dataplaneTags": {"a": "b"}}, "ports": [{"port": port, "targetPort": 1}]}
            service = {"type": "MeshService", "mesh": "default", "name": "backend", "spec": spec}
            await api.put("/meshes/default/meshservices/backend", service)
        return (await checks(cli, api, "dataplane", "web-1", status=int(port != 80))).get(
            ("unknown-destination", "error"), ""
        )

    await api.put("/meshes/default", {"type": "Mesh", "name": "default"})
    await api.put("/meshes/default/dataplanes/web-1", WEB)
    stream = {"connectTime": "2026-01-01T00:00:00Z"}
    insight = {"type": "DataplaneInsight", "mesh": "default", "name": "web-1", "subscriptions": [stream]}
    await api.store.submit(transaction_of(insight))
    assert "there is no MeshService backend" in await fault(None)
    assert "has no port 80, only 81" in await fault(81)
    assert await fault(80) == ""
    outbound = [{"port": 1, "backendRef": {"kind": "MeshService", "labels": {"app": "none"}, "port": 80}}]
    await api.put(
        "/meshes/default/dataplanes/web-1", WEB | {"networking": WEB["networking"] | {"outbound": outbound}}
    )
    assert "there is no MeshService with the labels" in await fault(None)


async def test_doctor_diagnoses_a_service_by_name_and_suggests_a_correction_for_a_typo(
    api: Api, cli: Cli
) -> None:
    await api.put("/meshes/default", {"type": "Mesh", "name": "default"})
    await api.put("/meshes/default/dataplanes/web-1", WEB)
    for question in (("service", "wep"), ("call", "wep", "web"), ("call", "web", "wep")):
        assert "did you mean web?" in (await checks(cli, api, *question, status=1))["service", "error"]
    found = await checks(cli, api, "service", "web", status=1)
    assert found.keys() >= {("no-healthy-endpoint", "error"), ("calls", "unknown")}
    assert "disconnected: web-1" in found["no-healthy-endpoint", "error"]
    assert "Error: Service web has no healthy endpoint" in (await cli("top", api=api)).out


async def test_doctor_reports_settings_that_differ_between_replicas(make_api: ApiFactory, cli: Cli) -> None:
    one, other = await make_api(), await make_api(**OPEN)
    ran = await cli("doctor", "replicas", "-o", "json", "--cp-address", other.base, api=one)
    assert "apiServer.authn.openToNetwork differs" in ran.out


@pytest.mark.parametrize(
    "arguments",
    [
        "dataplane",
        "replicas cp-1",
        "service",
        "call web",
        "service web backend",
        "--wait soon",
        "--wait=-1s",
        "replicas -m a",
        "dataplane a -c b",
    ],
)
async def test_invalid_arguments_are_rejected(cli: Cli, arguments: str) -> None:
    ran = await cli("doctor", "--no-config", *arguments.split())
    assert (ran.status, ran.out, ran.err[:7]) == (1, "", "Error: ")


@pytest.mark.parametrize(
    ("today", "backups", "severity", "text"),
    [
        (30, [], "info", "no backup"),
        (30, [23], "info", "7 days ago"),
        (30, [21], "warning", "9 days ago"),
    ],
)
async def test_doctor_warns_if_there_has_been_no_backup_for_eight_days(
    api: Api, today: int, backups: list[int], severity: str, text: str
) -> None:
    view = View.of([LAST_BACKUP.resource(day * DAY_S) for day in backups])
    replica = snapshot_replica(api.worker.context, await api.store.status())
    (check,) = check_backup(replica._replace(view=view, now_s=today * DAY_S))
    assert (check.severity, text in check.message) == (severity, True)


@pytest.mark.parametrize(
    ("members", "age_s", "severity"),
    [(1, 60, "info"), (1, 7200, "warning"), (3, 7 * DAY_S, "info"), (3, 9 * DAY_S, "warning")],
)
async def test_doctor_warns_of_a_cluster_that_has_never_had_a_backup(
    api: Api, members: int, age_s: int, severity: str
) -> None:
    await api.mesh()
    status = await api.store.status()
    status = dataclasses.replace(status, members=status.members[:1] * members)
    replica = snapshot_replica(api.worker.context, status)
    (check,) = check_backup(replica._replace(now_s=replica.now_s + age_s))
    assert (check.severity, "only copy" in check.message) == (severity, members == 1)
