"""ContainerPatches."""

from __future__ import annotations

import pytest

from kube.injection.keys import Refused
from kube.injection.patches import check_patch
from tests.support.kube.injection import Json, injected, pod

PATCHED = pod(annotations={"kuma.io/container-patches": "mine"})


def test_those_of_the_settings_come_first() -> None:
    def limit(value: str) -> Json:
        return {"op": "replace", "path": "/resources/limits/memory", "value": f'"{value}"'}

    mine = [
        limit("2Gi"),
        {
            "op": "replace",
            "path": "/resources/limits/ephemeral-storage",
            "value": '"2G"',
        },  # which only Kuma sets
        {"op": "add", "path": "/env/-", "value": '{"name": "EXTRA", "value": "1"}'},
        {"op": "add", "path": "/restartPolicy", "value": '"Never"'},
    ]
    patches = {
        "all": {"sidecarPatch": [limit("1Gi")], "initPatch": [{"op": "remove", "path": "/resources/limits"}]},
        "mine": {"sidecarPatch": mine},
    }
    result = injected(PATCHED, settings={"injector.containerPatches": ["all"]}, patches=patches)
    sidecar = result.container("kuma-sidecar")
    assert sidecar["resources"]["limits"] == {"memory": "2Gi", "ephemeral-storage": "2G"}
    assert (result.variables["EXTRA"], sidecar["restartPolicy"]) == ("1", "Always")
    assert "limits" not in result.container("kuma-init")["resources"]


def test_the_rules_exempt_the_user_that_a_patch_chooses() -> None:
    operation = {"op": "replace", "path": "/securityContext/runAsUser", "value": "1234"}
    result = injected(PATCHED, patches={"mine": {"sidecarPatch": [operation]}})
    assert "--kuma-dp-user=1234" in result.container("kuma-init")["args"]


@pytest.mark.parametrize(
    ("operations", "message"),
    [
        ([{"op": "remove", "path": "/absent"}], r"mine: spec.sidecarPatch\[0\]: cannot remove /absent"),
        ([{"op": "add", "path": "/name", "value": '"other"'}], "must keep its name"),
        ([{"op": "add", "path": "/image", "value": "unquoted"}], "must be a string that contains JSON"),
        ([{"op": "add", "path": "/env", "value": "7"}], "a list of objects"),
        ([{"op": "remove", "path": "/securityContext"}], "runAsUser"),
        ([{"op": "add", "path": "/image", "value": f'"{"x" * 300_000}"'}], "at most 262144 bytes"),
    ],
)
def test_a_patch_that_cannot_be_applied_refuses_the_pod(operations: list[Json], message: str) -> None:
    with pytest.raises(Refused, match=message):
        injected(PATCHED, patches={"mine": {"sidecarPatch": operations}})


def test_all_errors_of_a_patch_are_named() -> None:
    spec = {"sidecarPatches": [], "initPatch": [{"op": "test"}, {"op": "move", "path": "a"}]}
    fields = [error.partition(":")[0] for error in check_patch({"spec": spec})]
    assert fields == [
        "spec.sidecarPatches",
        "spec.initPatch[0].op",
        "spec.initPatch[1].path",
        "spec.initPatch[1].from",
    ]
