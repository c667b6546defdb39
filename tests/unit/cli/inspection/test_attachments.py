"""Unit tests of raftmesh/cli/inspection/attachments.py."""

from typing import Any

from raftmesh.cli.inspection.attachments import affected_text


def attachment(kind: str, name: str = "", service: str = "") -> dict[str, Any]:
    return {"type": kind, "name": name, "service": service}


INBOUND = attachment("inbound", "10.0.0.1:80:8080", "web")
OUTBOUND = attachment("outbound", "127.0.0.1:10001", "db")


def test_policy_inspection_lists_each_affected_sidecar_with_its_inbounds_outbounds_and_services() -> None:
    page = {
        "items": [
            {
                "dataplane": {"name": "web-1"},
                "attachments": [INBOUND, OUTBOUND, attachment("service", "db", "db")],
            },
            {"dataplane": {"name": "web-2"}, "attachments": [attachment("dataplane")]},
            {"dataplane": {"name": "web-3"}, "attachments": [INBOUND, attachment("dataplane")]},
        ]
    }
    assert affected_text(page) == (
        "Affected data plane proxies:\n\n"
        "  web-1:\n    inbound 10.0.0.1:80:8080(web)\n    outbound 127.0.0.1:10001(db)\n    service db\n\n"
        "  web-2\n\n"
        "  web-3:\n    inbound 10.0.0.1:80:8080(web)\n    dataplane\n\n"
    )


def test_a_gateway_is_listed_by_listener_host_and_route() -> None:
    route = {"route": "r", "destinations": [{"kuma.io/service": "web"}, {"kuma.io/service": "db"}]}
    listener = {"port": 80, "protocol": "HTTP", "hosts": [{"hostName": "*.example", "routes": [route]}]}
    item = {"dataplane": {"name": "edge-1"}, "gateway": {"name": "edge"}, "listeners": [listener]}
    assert affected_text({"items": [item]}) == (
        "Affected data plane proxies:\n\n"
        "  edge:\n    listener (HTTP:80):\n      *.example:\n        r:\n"
        "          service web\n          service db\n\n"
    )
    assert affected_text({"items": [item | {"listeners": []}]}).endswith("  edge\n\n")
