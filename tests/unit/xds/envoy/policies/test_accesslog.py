"""MeshAccessLog: what is written, where, and which requests a route's own log takes over."""

from pathlib import Path
from typing import Any

import pytest

from chaos.builders import mesh
from chaos.proxy_nodes import KUMA_DP_2, OWN, ProxyKind
from mesh.proxies.capabilities import OTEL_LOG_SERVICE, TCP_LOGS
from tests.support.xds.envoy.policies.sidecar import (
    HTTP_IN,
    HTTP_OUT,
    TCP_IN,
    TCP_OUT,
    Sidecar,
    identified,
    prefix,
    route,
    rules,
    to,
)
from tests.support.xds.envoy.worlds import dns_type, node, policy_logs, rendered, view_of
from xds.envoy.policies.accesslog import HTTP_FORMAT, TCP_FORMAT, fill_placeholders
from xds.envoy.proxies.derived_config import DerivedConfigSource
from xds.types import CLUSTER, LISTENER

KIND = "MeshAccessLog"
CALLER = "%DOWNSTREAM_PEER_URI_SAN%"


def backends(*found: dict[str, Any]) -> dict[str, Any]:
    return {"backends": list(found)}


def file(path: str = "/dev/stdout", **more: Any) -> dict[str, Any]:
    return {"type": "File", "file": {"path": path, **more}}


def plain(text: str) -> dict[str, Any]:
    return {"format": {"type": "Plain", "plain": text}}


OTEL = {
    "type": "OpenTelemetry",
    "openTelemetry": {
        "endpoint": "otel.example.com:4317",
        "attributes": [{"key": "kuma.mesh", "value": "%KUMA_MESH%"}],
        "body": {
            "kvlistValue": {"values": [{"key": "to", "value": {"stringValue": "%KUMA_DESTINATION_SERVICE%"}}]}
        },
    },
}


def logs(sidecar: Sidecar, listener: str) -> list[dict[str, Any]]:
    return policy_logs(sidecar.manager(listener))


def text(log: dict[str, Any]) -> str:
    found: str = log["typedConfig"]["logFormat"]["textFormatSource"]["inlineString"]
    return found


def test_placeholders_expand_to_mesh_source_destination_and_direction() -> None:
    line = "%KUMA_MESH% %KUMA_SOURCE_SERVICE% %KUMA_DESTINATION_SERVICE% %KUMA_TRAFFIC_DIRECTION% %DURATION%"
    conf = backends(file(**plain(line)))
    outbound, inbound = Sidecar(to(KIND, conf)), Sidecar(rules(KIND, conf))
    assert text(logs(outbound, TCP_OUT)[0]) == "default web db OUTBOUND %DURATION%\n"
    assert text(logs(inbound, HTTP_IN)[0]) == f"default {CALLER} web INBOUND %DURATION%\n"


@pytest.mark.parametrize("listener", [HTTP_IN, TCP_IN])
def test_the_default_format_of_an_inbound_names_a_caller_with_mtls(listener: str) -> None:
    policy = rules(KIND, backends(file()))
    (log,) = logs(identified(policy), listener)
    assert CALLER in text(log) and "unknown" not in text(log)
    (log,) = logs(Sidecar(policy, settings={"meshServices": {"mode": "Exclusive"}}), listener)
    assert "unknown" in text(log)


@pytest.mark.parametrize("kind", [OWN.without(OTEL_LOG_SERVICE), KUMA_DP_2.under_kuma()])
def test_a_proxy_that_ran_before_the_upgrade_keeps_its_log_format(kind: ProxyKind) -> None:
    (log,) = logs(identified(rules(KIND, backends(file())), kind=kind), HTTP_IN)
    assert '"unknown"' in text(log)


def test_source_address_placeholders_expand_to_the_client_address() -> None:
    conf = backends(file(**plain("%KUMA_SOURCE_ADDRESS% %KUMA_SOURCE_ADDRESS_WITHOUT_PORT%")))
    assert text(logs(Sidecar(to(KIND, conf)), TCP_OUT)[0]) == "192.168.0.1:0 192.168.0.1\n"
    assert "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%" in text(logs(Sidecar(rules(KIND, conf)), TCP_IN)[0])


def test_the_default_log_format_differs_for_http_and_tcp() -> None:
    sidecar = Sidecar(to(KIND, backends(file())))
    assert "%REQ(:METHOD)%" in text(logs(sidecar, HTTP_OUT)[0])
    assert "took %DURATION%ms" in text(logs(sidecar, TCP_OUT)[0])
    assert "%KUMA_" not in text(logs(sidecar, HTTP_OUT)[0]) + text(logs(sidecar, TCP_OUT)[0])


@pytest.mark.parametrize("format_", [HTTP_FORMAT, TCP_FORMAT])
def test_default_log_formats_contain_no_unexpandable_kuma_placeholder(format_: str) -> None:
    names = ["MESH", "SOURCE_SERVICE", "SOURCE_ADDRESS_WITHOUT_PORT", "DESTINATION_SERVICE"]
    assert "KUMA" not in fill_placeholders(format_, {f"%KUMA_{name}%": "" for name in names})


def test_a_json_format_becomes_envoy_json_format_with_placeholders_expanded() -> None:
    found = {"type": "Json", "json": [{"key": "m", "value": "%KUMA_MESH%"}], "omitEmptyValues": True}
    (log,) = logs(Sidecar(rules(KIND, backends(file(format=found)))), HTTP_IN)
    assert log["typedConfig"]["logFormat"] == {"jsonFormat": {"m": "default"}, "omitEmptyValues": True}


def test_a_tcp_log_backend_writes_address_and_message_to_the_sidecar_log_socket() -> None:
    conf = backends({"type": "Tcp", "tcp": {"address": "1.2.3.4:99", **plain("hi")}})
    (log,) = logs(Sidecar(rules(KIND, conf), workdir="/run/web"), HTTP_IN)
    assert log["typedConfig"]["path"] == "/run/web/kuma-al-web-default.sock"
    found = log["typedConfig"]["logFormat"]
    assert found == {"jsonFormat": {"address": "1.2.3.4:99", "message": "hi\n"}}


def test_a_tcp_log_backend_is_omitted_if_the_runner_has_no_log_pipe() -> None:
    """Nobody would read it, so that it grew until the disk was full."""
    conf = backends({"type": "Tcp", "tcp": {"address": "1.2.3.4:99", **plain("hi")}}, file())
    (log,) = logs(Sidecar(rules(KIND, conf), kind=OWN.without(TCP_LOGS)), HTTP_IN)
    assert log["typedConfig"]["path"] == file()["file"]["path"]


def test_a_json_format_for_a_tcp_backend_is_nested_as_an_object_in_the_log_envelope() -> None:
    fields = {"type": "Json", "json": [{"key": "m", "value": "%KUMA_MESH%"}], "omitEmptyValues": True}
    conf = backends({"type": "Tcp", "tcp": {"address": "1.2.3.4:99", "format": fields}})
    (log,) = logs(Sidecar(rules(KIND, conf)), HTTP_IN)
    wrapped = {"address": "1.2.3.4:99", "message": {"m": "default"}}
    assert log["typedConfig"]["logFormat"] == {"jsonFormat": wrapped, "omitEmptyValues": True}


def test_an_otel_log_backend_gets_a_collector_cluster_and_expanded_attributes_and_body() -> None:
    sidecar = Sidecar(to(KIND, backends(OTEL)))
    name = "meshaccesslog:opentelemetry:0"
    assert dns_type(sidecar.config[CLUSTER][name]) == "LOGICAL_DNS"
    config = logs(sidecar, TCP_OUT)[0]["typedConfig"]
    assert config["grpcService"]["envoyGrpc"]["clusterName"] == name
    assert config["attributes"]["values"] == [{"key": "kuma.mesh", "value": {"stringValue": "default"}}]
    assert config["body"]["kvlistValue"]["values"][0]["value"] == {"stringValue": "db"}


def test_each_otel_collector_gets_its_own_numbered_cluster() -> None:
    other = {"type": "OpenTelemetry", "openTelemetry": {"endpoint": "second.test"}}
    sidecar = Sidecar(rules(KIND, backends(OTEL), name="in"), to(KIND, backends(other)))
    clusters = sidecar.config[CLUSTER]
    for listener, number, host in ((HTTP_IN, 0, "otel.example.com"), (HTTP_OUT, 1, "second.test")):
        config = logs(sidecar, listener)[0]["typedConfig"]
        name = config["grpcService"]["envoyGrpc"]["clusterName"]
        (endpoint,) = clusters[name]["loadAssignment"]["endpoints"][0]["lbEndpoints"]
        assert endpoint["endpoint"]["address"]["socketAddress"]["address"] == host
        assert name == f"meshaccesslog:opentelemetry:{number}"


def test_an_otel_backend_ref_resolves_to_its_meshopentelemetrybackend() -> None:
    ref = {"kind": "MeshOpenTelemetryBackend", "labels": {"team": "a"}}
    logged = to(KIND, backends({"type": "OpenTelemetry", "openTelemetry": {"backendRef": ref}}))
    backend = {
        "type": "MeshOpenTelemetryBackend",
        "mesh": "default",
        "name": "collector",
        "labels": {"team": "a"},
        "spec": {"endpoint": {"address": "otel.test", "port": 99}},
    }
    assert logs(Sidecar(logged), TCP_OUT) == []
    sidecar = Sidecar(logged, backend)
    assert len(logs(sidecar, TCP_OUT)) == 1
    (endpoints,) = sidecar.config[CLUSTER]["meshaccesslog:opentelemetry:0"]["loadAssignment"]["endpoints"]
    address = endpoints["lbEndpoints"][0]["endpoint"]["address"]["socketAddress"]
    assert address == {"address": "otel.test", "portValue": 99}


def test_a_route_with_its_own_access_log_is_excluded_from_the_listener_wide_log() -> None:
    own = to(KIND, backends(file("/own")), {"kind": "MeshHTTPRoute", "name": "r"}, name="own")
    sidecar = Sidecar(route("r", prefix("/x")), own, to(KIND, backends(file("/common"))))
    common, special = logs(sidecar, HTTP_OUT)
    assert common["typedConfig"]["path"] == "/common"
    assert common["filter"]["metadataFilter"]["matcher"]["value"] == {"nullMatch": {}}
    assert special["typedConfig"]["path"] == "/own"
    kri = "kri_mhttpr_default___r_"
    assert special["filter"]["metadataFilter"]["matcher"]["value"] == {"stringMatch": {"exact": kri}}
    assert sidecar.filters(HTTP_OUT) == ["lua", "upgrade_pool", "router"]
    metadata = [found.get("metadata") for found in sidecar.routes(HTTP_OUT)]
    assert [bool(found) for found in metadata] == [True, True, False]


def test_an_empty_backend_list_disables_logging_for_that_destination_only() -> None:
    off = to(KIND, {"backends": []}, {"kind": "MeshService", "name": "db"}, name="off")
    sidecar = Sidecar(to(KIND, backends(file())), off)
    assert logs(sidecar, TCP_OUT) == []
    assert len(logs(sidecar, HTTP_OUT)) == 1


def test_a_mesh_wide_log_covers_outbound_passthrough_traffic() -> None:
    sidecar = Sidecar(to(KIND, backends(file(**plain("to %KUMA_DESTINATION_SERVICE%")))))
    assert text(logs(sidecar, "outbound:passthrough:ipv4")[0]) == "to external\n"
    assert logs(sidecar, "inbound:passthrough:ipv4") == []


@pytest.mark.envoy
def test_envoy_accepts_file_otel_and_per_route_access_logs(tmp_path: Path) -> None:
    own = to(KIND, backends(file("/dev/stderr")), {"kind": "MeshHTTPRoute", "name": "r"}, name="own")
    outbound = to(KIND, backends(file(), OTEL))
    Sidecar(route("r", prefix("/x")), own, outbound, rules(KIND, backends(file(), OTEL), name="q")).validate(
        tmp_path
    )


def test_a_placeholder_value_cannot_inject_the_environment_command_operator() -> None:
    text = "%%KUMA_DESTINATION_SERVICE%(A)%"
    assert fill_placeholders(text, {"%KUMA_DESTINATION_SERVICE%": "REQ"}) == "%REQ(A)%"
    assert fill_placeholders(text, {"%KUMA_DESTINATION_SERVICE%": "ENVIRONMENT"}) == text


def test_an_inbound_without_tags_logs_its_workload_as_the_destination() -> None:
    networking = {"address": "192.168.0.1", "inbound": [{"port": 8080, "protocol": "http"}]}
    web = {"type": "Dataplane", "mesh": "default", "name": "web", "labels": {"kuma.io/workload": "shop"}}
    log = rules(KIND, backends(file(**plain("%KUMA_DESTINATION_SERVICE%"))))
    source = DerivedConfigSource(view_of([mesh(), web | {"networking": networking}, log]))
    listener = rendered(source.connect(node("web"), lambda deltas: None).snapshot())[LISTENER][HTTP_IN]
    (logged,) = policy_logs(listener["filterChains"][0]["filters"][0]["typedConfig"])
    assert logged["typedConfig"]["logFormat"]["textFormatSource"]["inlineString"] == "shop\n"
