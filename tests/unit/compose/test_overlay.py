"""From the model that `docker compose config` prints to the overlay: application.py, overlay.py and resources.py."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftmesh.cli.resources.documents import decode_document
from raftmesh.compose.application import Application, Choices, analyze, parse_service_port
from raftmesh.compose.errors import ComposeError
from raftmesh.compose.layout import MeshLayout
from raftmesh.compose.overlay import SETUP, Overlay, Reset
from raftmesh.compose.resources import dataplane, services_and_permissions

IMAGES = {"db": {"ExposedPorts": {"5432/tcp": {}}}}
NETWORKS = {"default": {}, "back": {}, "named": {"name": "shop_named"}, "shared": {"external": True}}


def application(choices: Choices = Choices(), **services: dict[str, Any]) -> Application:
    for definition in services.values():
        if "network_mode" not in definition:
            definition.setdefault("networks", {"default": None})
    config = {"name": "shop", "services": services, "networks": NETWORKS}
    return analyze(config, lambda name: IMAGES.get(name, {}), choices)


def overlay(**services: Any) -> Overlay:
    return Overlay(application(**services).services, "raftmesh", "compose.yaml")


def generated(**services: Any) -> dict[str, Any]:
    return overlay(**services).document()["services"]


def aliases(sidecar: dict[str, Any]) -> set[str]:
    return {flag.split("=")[1] for flag in sidecar["command"] if flag.startswith("--dns-alias")}


def test_ports_come_from_the_image_the_file_the_callers_and_the_flags() -> None:
    database, web = application(
        Choices(ports=[parse_service_port("db:7/grpc")]),
        db={"expose": ["1-2", "9/udp"], "ports": [{"target": 3, "app_protocol": "http"}]},
        web={
            "environment": {"A": "x://u:p@db:4/a", "DB_HOSTS": "db:5,mydb:8", "B": None},
            "command": ["x://db:6"],
        },
    ).services
    assert database.ports == dict.fromkeys([5432, 1, 2, 4, 5, 6], "tcp") | {3: "http", 7: "grpc"}
    assert web.ports == {}


def test_no_secret_is_copied() -> None:
    environment = {"LOGIN": "db:4711", "URL": "postgres://db:4711@db/shop"}
    web = {
        "environment": environment,
        "command": ["--user", "db:4711"],
        "labels": {"key": "4711"},
        "scale": 2,
    }
    assert "4711" not in overlay(db={}, web=web).render("")


def test_an_application_gets_no_volume_or_right_and_a_sidecar_only_its_own_secrets() -> None:
    services = generated(db={}, web={})
    assert set(services["web"]) == {"network_mode", "networks", "depends_on", "cap_drop"}
    sidecar = services["web-sidecar"]
    assert sidecar["volumes"] == ["raftmesh-sidecar-web:/var/lib/raftmesh", "raftmesh-rules:/run/raftmesh:ro"]
    assert "cap_add" not in sidecar
    assert "ports" not in services["raftmesh-1"]


def test_an_application_has_no_raw_sockets_unless_it_asks_for_them() -> None:
    services = generated(web={"scale": 2}, probe={"cap_add": ["cap_net_raw"]})
    assert services["web"]["cap_drop"] == services["web-2"]["cap_drop"] == ["NET_RAW"]
    assert "cap_drop" not in services["probe"]


def test_a_name_may_have_its_network_as_the_domain() -> None:
    services = generated(db={"networks": {"named": None}}, web={"networks": {"named": None}})
    assert {"db", "db.shop_named"} <= aliases(services["web-sidecar"])


def test_names_and_permissions_follow_the_networks() -> None:
    services = generated(
        db={
            "networks": {"back": {"aliases": ["my_db"]}, "shared": {"aliases": ["other"]}},
            "container_name": "pg",
        },
        Order_API={"networks": {"back": None, "default": None}, "links": ["db:store"]},
        web={},
    )
    assert aliases(services["order-api-sidecar"]) == {"db", "my_db", "pg", "store"}
    assert aliases(services["web-sidecar"]) == aliases(services["db-sidecar"]) == set()
    assert services["db-network"]["networks"]["back"] == {"aliases": []}

    layout = msgspec.json.decode(services[SETUP]["entrypoint"][-1], type=MeshLayout)
    service, permission = services_and_permissions(layout, ["zone"])
    allowed = [entry["spiffeID"]["value"] for entry in permission["spec"]["rules"][0]["default"]["allow"]]
    assert allowed == ["spiffe://zone/service/db", "spiffe://zone/service/order-api"]
    for document in (service, permission, dataplane(layout.pods[0], "10.0.0.1", "10.1.0.1")):
        decode_document(0, document)


def test_network_settings_move_to_the_owner_of_the_namespace() -> None:
    ports = [{"target": 80, "published": "8080"}]
    services = generated(web={"ports": ports, "sysctls": {"net.a": "1", "kernel.b": "2"}})
    assert isinstance(services["web"]["ports"], Reset)
    assert services["web"]["sysctls"] == {"kernel.b": "2"}
    assert services["web-network"]["ports"] == ports
    assert services["web-network"]["sysctls"] == {"net.a": "1"}


def test_an_application_waits_for_both_sidecars_but_starts_no_other_profile() -> None:
    services = generated(db={}, web={}, debug={"expose": ["80"], "profiles": ["tools"]})
    assert set(services["web"]["depends_on"]) == {"web-network", "web-sidecar", "db-sidecar"}
    assert services["debug-sidecar"]["profiles"] == services["debug-network"]["profiles"] == ["tools"]


def test_each_instance_has_its_own_sidecar() -> None:
    healthy = {"condition": "service_healthy"}
    scaled = overlay(db={"deploy": {"replicas": 2}}, web={"depends_on": {"db": healthy}})
    services = scaled.document()["services"]
    assert (
        services["db-2"]["network_mode"] == services["db-2-sidecar"]["network_mode"] == "service:db-2-network"
    )
    assert services["web"]["depends_on"]["db-2"] == healthy
    with pytest.raises(ComposeError, match="move its environment there"):
        scaled.check_instances({"db": {"environment": {"A": "1"}}, "db-2": {}, "web": {}})


def test_services_that_share_a_namespace_share_a_sidecar() -> None:
    services = generated(db={"network_mode": "service:vpn"}, vpn={}, offline={"network_mode": "none"})
    assert services["db"]["network_mode"] == "service:vpn-network"
    assert "5432" in services["vpn-sidecar"]["entrypoint"][-1]
    assert not {"db-sidecar", "offline"} & set(services)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"web": {"network_mode": "host"}}, "network_mode: host .* --exclude web"),
        ({"web": {"expose": ["15001"]}}, "needs port 15001"),
        ({"web": {"expose": ["1000-2000"]}}, "1001 TCP ports"),
        ({"web": {"user": "56780:1"}}, "sidecar's user"),
        ({"choices": Choices(excluded=["web"]), "web": {"links": ["db:store"]}}, "links: db:store"),
        ({"db-sidecar": {}}, "two services"),
        ({"a_b": {}, "a-b": {}}, "two services"),
        ({"raftmesh-1": {}}, "rename it"),
        ({"choices": Choices(excluded=["typo"])}, "--exclude typo"),
        ({"choices": Choices(ports=[parse_service_port("typo:1")])}, "--port typo"),
        ({"choices": Choices(excluded=["db"]), "web": {"network_mode": "service:db"}}, "both or for neither"),
    ],
)
def test_errors(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(ComposeError, match=message):
        application(db={}, **arguments)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"web": {}, "choices": Choices(excluded=["web"])}, "db: its calls to web have no mTLS"),
        ({"choices": Choices(plaintext=[parse_service_port("db:5432")])}, "accepts plain text"),
        ({"web": {"networks": {"shared": None}}}, "network shared have no mTLS"),
        ({"web": {"expose": ["53/udp", "53"]}}, "web-udp"),
        ({"web": {"networks": {"back": {"ipv4_address": "10.0.0.5"}}}}, "use its host name"),
        ({"web": {"volumes": [{"source": "/var/run/docker.sock"}]}}, "secrets"),
        ({"web": {"cap_add": ["NET_ADMIN"]}}, "NET_ADMIN"),
        ({"web": {"cap_add": ["net_admin"]}}, "NET_ADMIN"),
        ({"web": {"cap_add": ["NET_RAW"]}}, "pose as the host"),
    ],
)
def test_warnings(arguments: dict[str, Any], message: str) -> None:
    assert message in "\n".join(application(db={}, **arguments).warnings)
