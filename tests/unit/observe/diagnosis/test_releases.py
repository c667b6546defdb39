"""`doctor` names the zones and proxies that are upgraded out of order, and nothing in the documented order."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from chaos.stored_resources import view_of
from cp.runtime.settings.loader import load
from mesh.records import LINK_STATUS
from mesh.records.links import LinkStatus
from mesh.view import View
from observe.diagnosis.analyzers.replica import check_proxy_releases
from observe.diagnosis.analyzers.zones import check_zone_releases
from raftstore.port import Member
from tests.support.mesh.analysis.documents import MESH, NOON, runner_insight

GLOBAL = {"RAFTMESH_MODE": "global"}
ZONE = {
    "RAFTMESH_MULTIZONE_ZONE_NAME": "west",
    "RAFTMESH_MULTIZONE_ZONE_GLOBAL_ADDRESS": "grpcs://global.test:5685",
}


def replica_of(environ: dict[str, str], view: View, releases: Sequence[str] = ()) -> Any:
    members = [
        Member(f"cp-{number}", "", "follower", bool(release), release=release)
        for number, release in enumerate(releases, 1)
    ]
    return SimpleNamespace(
        config=load(None, environ).config, view=view, status=SimpleNamespace(members=members)
    )


@pytest.mark.parametrize(
    ("environ", "protocol", "peer", "severity", "text"),
    [
        (
            GLOBAL,
            "events",
            "0.5.0",
            "error",
            "zone west runs raftmesh 0.5.0, whose link raftmesh 0.7.1 refuses",
        ),
        (
            GLOBAL,
            "events",
            "0.6.0",
            "warning",
            "zone west runs raftmesh 0.6.0, which is older than Global's 0.7.1",
        ),
        (GLOBAL, "kds", "2.13.2", "warning", "zone west runs Kuma 2.13.2, which is not supported"),
        (ZONE, "events", "0.5.0", "error", "Global runs raftmesh 0.5.0"),
    ],
)
def test_a_peer_that_is_too_old_is_named_with_the_remedy(environ, protocol, peer, severity, text) -> None:
    (finding,) = findings_about_peer(environ, protocol, peer)
    assert finding.severity == severity
    assert text in finding.message and "upgrade it" in finding.message


@pytest.mark.parametrize(
    ("environ", "protocol", "peer"),
    [
        *((GLOBAL, "events", peer) for peer in ("0.7.0", "0.8.0", "0.10.0", "dev", "")),
        *((GLOBAL, "kds", peer) for peer in ("2.14.0", "3.0.1", "0.0.0-preview.v1")),
        (ZONE, "events", "0.6.0"),
        (ZONE, "kds", "2.14.3"),
    ],
)
def test_supported_peers_and_zones_that_are_upgraded_first_are_not_named(environ, protocol, peer) -> None:
    assert findings_about_peer(environ, protocol, peer) == []


def findings_about_peer(environ: dict[str, str], protocol: str, peer: str) -> list[Any]:
    link = LINK_STATUS.resource(LinkStatus("west", protocol=protocol, peer_version=peer), "west")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("observe.diagnosis.analyzers.zones.version", lambda: "0.7.1")
        return list(check_zone_releases(replica_of(environ, View.of([link]))))


def test_proxies_that_are_newer_than_any_replica_are_named_in_one_finding() -> None:
    ingress = runner_insight("ingress", "0.10.0") | {"type": "ZoneIngressInsight", "mesh": ""}
    view = view_of([MESH, runner_insight("db", "0.9.0"), runner_insight("web", "0.10.0"), ingress])
    (finding,) = check_proxy_releases(replica_of({}, view, ["0.10.0", "0.9.0", "", "0.9.1"]))
    assert finding.message.startswith(
        "the runner of ingress, web is newer than raftmesh on cp-2 (0.9.0), cp-4 (0.9.1);"
    )
    assert "upgrade all replicas" in finding.message


@pytest.mark.parametrize(
    ("environ", "replicas", "insight"),
    [
        pytest.param({}, ["0.7.0", "0.6.0", ""], runner_insight("web", "0.6.0"), id="replicas-first"),
        pytest.param({}, ["0.7.0", "0.7.0"], runner_insight("web", "0.7.0"), id="then-proxies"),
        pytest.param(GLOBAL, ["0.6.0"], runner_insight("web", "0.7.0"), id="global-last"),
        pytest.param({}, ["0.7.0"], runner_insight("web", "0.7.1"), id="patch-release"),
        pytest.param({}, ["0.6.0"], runner_insight("web", "0.7.0", disconnectTime=NOON), id="offline"),
        pytest.param({}, ["0.7.0"], runner_insight("web", "2.14.3", is_own=False), id="kuma-dp-2"),
        pytest.param({}, ["0.7.0"], runner_insight("web", "3.0.1", is_own=False), id="kuma-dp-3"),
    ],
)
def test_the_documented_order_and_kuma_dp_give_no_finding(environ, replicas, insight) -> None:
    assert list(check_proxy_releases(replica_of(environ, view_of([MESH, insight]), replicas))) == []
