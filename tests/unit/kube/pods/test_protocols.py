"""The protocol of a Service's port, and its change while pods run (ADR 320)."""

from __future__ import annotations

import pytest

from chaos.builders import mesh
from kube.pods.translators import SERVICES, is_switch
from kube.source.transitions import Stage
from observe.traffic.names import Names
from tests.support.kubernetes.derived import (
    Json,
    Zone,
    kept_by,
    namespace,
    node,
    pod,
    service,
    switching,
    zone_of,
)
from xds.model.inputs.protocols import service_protocol

EXCLUSIVE = mesh(meshServices={"mode": "Exclusive"})
BY_NAME = EXCLUSIVE | {"protocolSelection": "PortName"}


def web(annotation: str = "", **port: str) -> Json:
    annotations = {"80.service.kuma.io/protocol": annotation} if annotation else {}
    return service(metadata={"annotations": annotations}, ports=[{"port": 80, "targetPort": 8080, **port}])


def zone(of_service: Json, of_mesh: Json) -> Zone:
    return zone_of([namespace(), node(), pod(), of_service], [of_mesh])


def served(found: Zone) -> str:
    (inbound,) = found.get("Dataplane", "web-1.shop")["networking"]["inbound"]
    return str(inbound["protocol"])


def called(found: Zone) -> str:
    if "web.shop" not in found.names("MeshService"):
        return service_protocol(Names(found.view, "east"), "default", "web_shop_svc_80")
    return str(found.get("MeshService", "web.shop")["spec"]["ports"][0]["appProtocol"])


@pytest.mark.parametrize(
    ("of_service", "protocol"),
    [
        (web(name="http"), "http"),
        (web(name="http-admin"), "http"),
        (web(name="http2"), "http2"),
        (web(name="grpc-api"), "grpc"),
        (web(name="grpc-web"), "http"),
        (web(name="https"), "tcp"),
        (web(name="web"), "tcp"),
        (web(name="http", appProtocol="tcp"), "tcp"),
        (web("tcp", name="http"), "tcp"),
        (web("grpc", name="http"), "grpc"),
    ],
)
def test_a_name_gives_the_protocol_unless_another_is_declared(of_service: Json, protocol: str) -> None:
    found = zone(of_service, BY_NAME)
    assert (served(found), called(found)) == (protocol, protocol)


def test_an_unsupported_protocol_also_overrides_the_name() -> None:
    assert served(zone(web(name="http", appProtocol="https"), BY_NAME)) == "tcp"


def test_an_existing_mesh_ignores_names() -> None:
    found = zone(web(name="http"), EXCLUSIVE)
    assert (served(found), called(found)) == ("tcp", "tcp")


@pytest.mark.parametrize("of_mesh", [EXCLUSIVE, mesh()], ids=["MeshServices", "tags"])
@pytest.mark.parametrize("declared", [web(appProtocol="http"), web("http")], ids=["field", "annotation"])
def test_pods_serve_http_before_their_callers_use_it_and_for_longer(of_mesh: Json, declared: Json) -> None:
    def stages(former: Json, new: Json) -> list[tuple[str, str]]:
        assert is_switch(kept_by(SERVICES, former), kept_by(SERVICES, new))
        zones = (zone(switching(former, new, stage), of_mesh) for stage in Stage)
        return [(served(found), called(found)) for found in zones]

    assert stages(web(), declared) == [("http", "tcp"), ("http", "tcp"), ("http", "http")]
    assert stages(declared, web()) == [("http", "http"), ("http", "http"), ("http", "tcp")]
