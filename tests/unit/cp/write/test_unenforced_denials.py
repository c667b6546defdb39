"""A denial that is accepted, but lets some requests through, is reported by the write and by `doctor`."""

from __future__ import annotations

import pytest

from chaos.stored_resources import view_of
from cp.http_errors import Problem
from cp.runtime.settings.loader import load
from cp.write.operations import PutOp
from cp.write.planner import plan
from cp.write.writer import allow_everything
from mesh.analysis.analyzers.opa import check_opa_ports
from mesh.analysis.analyzers.permissions import check_enforcement
from mesh.analysis.analyzers.protocols import check_protocols
from mesh.features import version_record
from mesh.records import STRICT_PROFILE
from mesh.view import View
from tests.support.cp.write.lost_identities import planned, warned
from tests.support.cp.write.unenforced_denials import ALL, BANK, BY_LABEL, EDGE, PROXY, gateway
from tests.support.identity.documents import MTLS, PERMISSIVE, Document, mesh, of_mesh, sidecar
from tests.support.mesh.analysis.running import (
    diagnostics_of,
)
from tests.support.policies.binding import UNENFORCED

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
def test_a_deny_policy_that_lets_some_requests_through_causes_a_warning(
    stored: list[Document], policy: Document, code: str
) -> None:
    made = planned([mesh(**MTLS), *stored], PutOp(policy))
    assert [each.code for each in diagnostics_of(made.view, check_enforcement, check_protocols)] == [
        code
    ] * bool(code)
    assert ('"written"' in warned(made)) == bool(code)


def test_writing_a_single_deny_policy_warns_if_the_mesh_has_no_mtls() -> None:
    (result,) = planned([mesh()], PutOp(denial())).results
    assert any("its mesh has no mTLS" in each for each in result.warnings)


HTTP_INBOUND = {"port": 80, "tags": {"kuma.io/service": "db", "kuma.io/protocol": "http"}}


@pytest.mark.parametrize(
    ("policy", "remedy"),
    [
        (denial(), mesh(**MTLS)),
        (of_mesh("MeshTLS", "written", rules=STRICT), mesh(**MTLS)),
        (
            of_mesh("MeshOPA", "written"),
            sidecar("db") | {"networking": {"address": "10.0.0.1", "inbound": [HTTP_INBOUND]}},
        ),
    ],
)
def test_only_the_strict_profile_refuses_a_policy_that_is_not_enforced(
    policy: Document, remedy: Document
) -> None:
    config = load(None, {}).config

    def after(view: View, *operations: PutOp) -> View:
        return plan(view, operations, config, allowed=allow_everything).view

    upgraded = View.of([*view_of([mesh(), sidecar("db")], "default"), version_record()])
    stored = after(upgraded, PutOp(policy))
    assert [
        *diagnostics_of(stored, check_enforcement, check_protocols),
        *diagnostics_of(stored, check_opa_ports),
    ]
    new = View.of([*upgraded, STRICT_PROFILE.resource(True)])
    with pytest.raises(Problem) as refused:
        after(new, PutOp(policy))
    assert "raftmesh.io/allow-unenforced" in refused.value.invalid[0].reason
    after(new, PutOp(policy | {"labels": UNENFORCED}))
    after(new, PutOp(policy), PutOp(remedy))
    after(after(new, PutOp(policy, initial_policies=False)), PutOp(policy))
    after(View.of(stored for stored in new if stored.kind != "Dataplane"), PutOp(policy))
