"""A step that waits for proxies takes up the CA of a zone that reports it late."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from msgspec.structs import replace

from chaos.stored_resources import resource
from mesh.documents.codec import decode
from mesh.kinds.security.rollout import Issuer, Rollout
from mesh.view import View
from raftmesh.cli.identity.driver import Driver
from raftmesh.cli.identity.steps import MeshState

PROVIDER = {"type": "Bundled", "bundled": {"autogenerate": {"enabled": True}}}
IDENTITY = {"type": "MeshIdentity", "mesh": "m", "name": "id", "spec": {"provider": PROVIDER}}
TRUST = {
    "type": "MeshTrust",
    "mesh": "m",
    "name": "id-copy",
    "labels": {"kuma.io/origin": "zone", "kuma.io/zone": "late"},
    "spec": {"trustDomain": "m.late.mesh.local", "caBundles": [{"type": "Pem", "pem": {"value": "x"}}]},
    "status": {"origin": {"kri": "kri_mid_m___id_"}},
}


class OnView(Driver):
    """Reads and writes the state of Global directly."""

    def __init__(self, state: MeshState) -> None:
        self.state = state

    def read(self, more: Iterable[str] = ()) -> MeshState:
        return self.state

    def write(self, state: MeshState, rollout: Rollout | None, *, dry_run: bool = False) -> Rollout:
        assert rollout is not None
        written = replace(rollout, token=rollout.token + "+")
        self.state = state.at(written, written.step)
        return written


@pytest.mark.slow
def test_a_zone_that_reports_its_ca_late_does_not_stop_a_rollout() -> None:
    driver = OnView(MeshState(View.of([resource({"type": "Mesh", "name": "m"})]), "m", ""))
    step = driver.write(
        driver.state, Rollout("migrate-identity", Issuer(), Issuer(identities=(IDENTITY,)), "trust")
    )
    view, trust = driver.state.view, decode(TRUST)
    driver.state = driver.state._replace(view=view.with_changes(view.index, [(trust.key, trust)])[0])
    assert driver.wait(step, 60, "none").view.get("MeshTrust", "m", "id-of-late") is not None
