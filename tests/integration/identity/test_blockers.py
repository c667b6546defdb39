"""Rollouts that would break something do not begin, and no step ends before every proxy has applied it."""

from __future__ import annotations

import time

import pytest

from chaos.stored_resources import view_of
from mesh.kinds.security.rollout import Issuer, Rollout
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity.beginnings import Replacement, rotation, to_identity
from raftmesh.cli.identity.blockers import find_blockers
from raftmesh.cli.identity.steps import MeshState, shared_trusts
from raftmesh.cli.identity.waiting import held_proxies, wait_reasons
from tests.support.identity.documents import (
    DAY_S,
    MTLS,
    Document,
    identity,
    intermediate,
    mesh,
    of_mesh,
    permission,
    root,
    secret,
    sidecar,
    trust,
)

OLD, NEW = "spiffe://default/web", "spiffe://default.east.mesh.local/workload/web"
BY_TAG = [{"targetRef": {"kind": "MeshSubset", "tags": {"team": "a"}}, "default": {"action": "Deny"}}]
OUTSIDE = of_mesh(
    "MeshExternalService", "pay", match={"port": 80}, endpoints=[{"address": "pay.test", "port": 80}]
)
ROOT, EXPIRED, WITHOUT_KEY_ID = root(), root(age_s=3 * DAY_S), intermediate()
CERTIFICATE = "default.ca-builtin-cert-ca-1"


def state_of(*documents: Document, zone: str = "east") -> MeshState:
    """Later documents replace earlier ones."""
    given = mesh(**MTLS), secret(CERTIFICATE, ROOT.certificate), sidecar("web"), *documents
    return MeshState(
        view_of({(each["type"], each["name"]): each for each in given}.values(), zone), "default", zone
    )


def with_backend(**fields: object) -> Document:
    return mesh(mtls={"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin", **fields}]})


IN_FILES = with_backend(type="provided", conf={"cert": {"file": "/ca.pem"}, "key": {"file": "/ca.key"}})


def found(*documents: Document, to: Document | None = None, keep_mtls: bool = False) -> list[str]:
    rollout = to_identity(state := state_of(*documents), to, keep_mtls=keep_mtls)
    assert rollout is not None
    return list(find_blockers(state, rollout))


@pytest.mark.parametrize(
    ("document", "text"),
    [
        (permission(OLD), f"allow matches {OLD}; add {NEW}"),
        (permission(NEW), f"allow matches {NEW}; add {OLD}"),
        (permission(OLD, action="deny"), f"deny matches {OLD}; add {NEW}"),
        (of_mesh("MeshTrafficPermission", "tags", **{"from": BY_TAG}), "selects clients by tags"),
        (mesh(**MTLS, routing={"zoneEgress": True}), "--keep-mtls"),
        (OUTSIDE, "--keep-mtls"),
        (with_backend(mode="PERMISSIVE"), "apply a MeshTLS"),
        (IN_FILES, "is a file"),
        (secret(CERTIFICATE, intermediate(with_root=False).certificate), "lacks its root"),
    ],
)
def test_in_the_mesh(document: Document, text: str) -> None:
    (only,) = found(document)
    assert text in only


def test_the_remedies() -> None:
    assert not found(permission(OLD), permission(NEW, name="new"))
    assert not found(OUTSIDE, mesh(**MTLS, routing={"zoneEgress": True}), keep_mtls=True)


@pytest.mark.parametrize(
    ("to", "text"),
    [
        (identity(only="web"), "api would have no identity: no MeshIdentity selects it"),
        (identity(), "give the Dataplane the label kuma.io/workload"),
        (identity(provider={"type": "Spire", "spire": {}}), "needs the provider Bundled"),
    ],
)
def test_in_the_identity(to: Document, text: str) -> None:
    assert text in found(sidecar("api", labelled=False), to=to)[-1]


@pytest.mark.parametrize(
    ("documents", "replacement", "text"),
    [
        ([], Replacement(certificate=ROOT.certificate), "--key-file: required"),
        ([], Replacement("builtin", ROOT.certificate), "--cert-file: has no effect"),
        ([], Replacement("vault", ROOT.certificate), "--authority: required"),
        ([], Replacement("", b"text", ROOT.key), "no PEM certificate"),
        ([], Replacement("", ROOT.certificate, EXPIRED.key), "does not match"),
        ([], Replacement("", EXPIRED.certificate, EXPIRED.key), "is only valid"),
        ([IN_FILES], Replacement(), "is of type provided"),
        ([IN_FILES], Replacement("builtin"), "--current-cert-file: required"),
        ([mesh()], Replacement(), "has no CA"),
        ([mesh(), identity("a"), identity("b")], Replacement(), "one of a, b"),
        (
            [secret(CERTIFICATE, intermediate().certificate)],
            Replacement("", WITHOUT_KEY_ID.certificate, WITHOUT_KEY_ID.key),
            "a different subject",
        ),
    ],
)
def test_in_the_new_authority(documents: list[Document], replacement: Replacement, text: str) -> None:
    with pytest.raises(CommandError, match=text):
        rotation(state_of(*documents), "", replacement, time.time())


def test_a_zone_is_not_trusted_for_the_domain_of_another() -> None:
    def of_zone(zone: str) -> Document:
        origin = {"status": {"origin": {"kri": "kri_mid_default___main_"}}, "labels": {"kuma.io/zone": zone}}
        return trust("default.east.mesh.local", ROOT.certificate, zone) | origin

    state = state_of(identity(), of_zone("east"), of_zone("west"), zone="")
    assert [key.name for key in shared_trusts(state, state.all("MeshIdentity")[0])] == ["main-of-east"]


def insight(*steps: str, mesh: str = "default", **stream: str) -> Document:
    subscription = {"id": "a/0/1", "status": {"appliedSteps": list(steps)}, **stream}
    return {"type": "DataplaneInsight", "mesh": mesh, "name": "web", "subscriptions": [subscription]}


def test_a_proxy_that_is_held_after_a_restore_is_named() -> None:
    step, document = Rollout("rotate-ca", Issuer(), Issuer(), "trust", "now"), insight()
    assert not held_proxies(state_of(document), step)
    document["subscriptions"][0]["status"]["held"] = {"reason": "differs"}
    assert held_proxies(state_of(document), step) == ["web"]
    assert "held after a restore" in wait_reasons(state_of(document), step)[0]


def test_who_is_waited_for() -> None:
    step = Rollout("rotate-ca", Issuer(), Issuer(), "issue", "now")
    assert not wait_reasons(state_of(insight("now")), step)
    assert wait_reasons(state_of(insight("earlier")), step, "offline") == ["web: not applied yet"]
    assert not wait_reasons(state_of(insight("earlier")), step, "all")
    gone = state_of(insight(disconnectTime="2026-01-01T00:00:00Z"))
    assert "not connected" in wait_reasons(gone, step)[0] and not wait_reasons(gone, step, "offline")
    assert not wait_reasons(state_of(insight(state="goodbye", disconnectTime="2026-01-01T00:00:00Z")), step)
    assert wait_reasons(state_of(insight(state="goodbye")), step) == [
        "web: not applied yet"
    ]  # it still serves
    assert "no certificate of MeshIdentity" in wait_reasons(state_of(insight("now"), identity()), step)[0]
    elsewhere = state_of(insight(mesh="other"))
    assert not wait_reasons(elsewhere, step)
    assert wait_reasons(elsewhere, Rollout("rotate-ca", Issuer(), Issuer(), "issue", "now", cross_mesh=True))
