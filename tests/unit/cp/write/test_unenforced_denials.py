"""A denial that is accepted, but lets some requests through, is reported by the write and by `doctor`."""

from __future__ import annotations

import pytest

from cp.write.operations import PutOp
from mesh.health.diagnosis import unenforced_policies
from tests.support.cp.write.lost_identities import planned, warned
from tests.support.cp.write.unenforced_denials import ALL, BANK, BY_LABEL, EDGE, PROXY, gateway
from tests.support.identity.documents import MTLS, PERMISSIVE, Document, mesh, of_mesh, sidecar

BY_TAG = {"kind": "MeshSubset", "tags": EDGE}
EGRESS = {"type": "ZoneEgress", "name": "egress", "networking": {"address": "10.0.0.2", "port": 10002}}
STRICT = [{"default": {"mode": "Strict"}}]


def denial(target: Document = ALL, **tags: str) -> Document:
    client = {"kind": "MeshSubset", "tags": tags} if tags else ALL
    spec = {"from": [{"targetRef": client, "default": {"action": "Deny"}}]}
    return of_mesh("MeshTrafficPermission", "written", targetRef=target, **spec)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stored", "policy", "code"),
    [
        ([PROXY], denial(BY_LABEL), "policy-at-gateway"),
        ([gateway()], denial(BY_TAG), "policy-at-gateway"),
        ([gateway()], denial(ALL | {"proxyTypes": ["Gateway"]}), "policy-at-gateway"),
        ([gateway(crossMesh=True)], denial(), "policy-at-gateway"),
        ([PROXY], of_mesh("MeshTLS", "written", targetRef=BY_LABEL, rules=STRICT), "policy-at-gateway"),
        ([gateway(), PROXY], denial(), ""),
        ([gateway(), PROXY], denial({"kind": "MeshService", "name": "web"}), ""),
        ([PERMISSIVE], denial(BY_LABEL), "denial-in-permissive-mode"),
        ([PERMISSIVE, of_mesh("MeshTLS", "strict", targetRef=BY_LABEL, rules=STRICT)], denial(BY_LABEL), ""),
        ([BANK], denial({"kind": "MeshService", "name": "bank"}), "denial-of-external-service"),
        ([BANK, EGRESS], denial(), "denial-of-external-service"),
        ([BANK], denial(), ""),
        ([sidecar("web") | {"labels": {"team": "a"}}], denial(team="a"), "denial-by-label"),
        ([sidecar("web")], denial(team="a"), ""),
    ],
)
def test_a_denial_with_a_gap_is_reported(stored: list[Document], policy: Document, code: str) -> None:
    made = planned([mesh(**MTLS), *stored], PutOp(policy))
    assert [each.code for each in unenforced_policies(made.view)] == [code] * bool(code)
    assert ('"written"' in warned(made)) == bool(code)


def test_a_single_write_is_told_that_the_mesh_has_no_mtls() -> None:
    (result,) = planned([mesh()], PutOp(denial())).results
    assert any("its mesh has no mTLS" in each for each in result.warnings)
