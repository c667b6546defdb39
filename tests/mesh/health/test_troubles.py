"""What counts as broken."""

from __future__ import annotations

from datetime import datetime

import pytest

from chaos.stored_resources import view_of
from mesh.health.topology import topology_of
from mesh.health.troubles import by_urgency, missing_identities, troubles_of
from tests.mesh.health.documents import MESH, NOON, REJECTED, insight, mesh_service, proxy, topology


def test_troubles_come_by_urgency_with_the_words_of_envoy() -> None:
    mesh = topology(
        *(proxy("fine", a="Ready"), insight("fine")),
        *(proxy("rejects", a="Ready"), insight("rejects", status=REJECTED)),
        *(proxy("sick", a="NotReady"), insight("sick")),
        *(proxy("gone", b="Ready"), mesh_service("c")),
    )
    assert [(each.code, each.name, each.detail) for each in by_urgency(troubles_of(mesh, 0))] == [
        ("no-healthy-endpoint", "b", ""),
        ("configuration-rejected", "rejects", "bad filter"),
        ("no-proxies", "c", ""),
        ("inbound-not-ready", "sick", ""),
        ("proxy-offline", "gone", ""),
    ]


@pytest.mark.parametrize(
    ("minutes", "codes"), [(50, []), (52, ["certificate-expiring"]), (60, ["certificate-expired"])]
)
def test_a_certificate_is_near_its_end_once_its_renewal_is_overdue(minutes: int, codes: list[str]) -> None:
    an_hour = {"lastCertificateRegeneration": NOON, "certificateExpirationTime": "2026-05-04T13:00:00Z"}
    mesh = topology(proxy("p", a="Ready"), insight("p") | {"mTLS": an_hour})
    now_s = datetime.fromisoformat(NOON).timestamp() + minutes * 60
    assert [each.code for each in troubles_of(mesh, now_s)] == codes


def test_a_proxy_that_no_identity_selects_is_a_trouble() -> None:
    labels = {"kuma.io/workload": "a"}
    provider = {
        "type": "Bundled",
        "bundled": {"autogenerate": {"enabled": True}, "insecureAllowSelfSigned": True},
    }
    spec = {"selector": {"dataplane": {"matchLabels": labels}}, "provider": provider}
    identity = {"type": "MeshIdentity", "mesh": "default", "name": "id", "spec": spec}
    proxies = proxy("p", a="Ready") | {"labels": labels}, proxy("q", a="Ready"), insight("p"), insight("q")
    view = view_of([MESH, identity, *proxies], "east")
    assert [each.name for each in missing_identities(view, topology_of(view, "east"), on_global=False)] == [
        "q"
    ]
