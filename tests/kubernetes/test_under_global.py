"""The mesh of the guides, in a zone that is installed under a Global: a real Kuma (KUMA_CP), or raftmesh in pods."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from chaos.trials import merged
from tests.support.howto.pages import Step
from tests.support.kubernetes import chart, kuma
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.guides import Machines

pytestmark = pytest.mark.long

# Each leaves global-ca.pem, global.token and west.token, as the guide's Global does.
KUMA = """
KUMA_MODE=global KUMA_GENERAL_WORK_DIR=$PWD/kuma nohup $KUMA_CP run > global.log 2>&1 &
curl -sf --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:5681/tokens/user -o global.token \\
  -H 'Content-Type: application/json' -d '{"name": "me", "groups": ["mesh-system:admin"], "validFor": "1h"}'
cp kuma/kuma-cp.crt global-ca.pem
echo ignored > west.token
"""
# Kuma has no transactions, so the guides' `raftmesh apply -f -` on Global becomes that of kumactl.
WITH_KUMACTL = """
$KUMACTL config control-planes add --name global --address https://$GLOBAL:5682 --ca-cert-file global-ca.pem \\
  --auth-type tokens --auth-conf token=$(cat global.token)
printf '#!/bin/sh\\n[ $1 = apply ] && exec $KUMACTL apply -f -\\nexec %s "$@"\\n' $(command -v raftmesh) > wrapper
install wrapper bin/raftmesh
"""
IN_PODS = """
helm install global $CLONE/deploy/raftmesh --namespace raftmesh-global --create-namespace --wait \\
  --set global.image.registry=$REGISTRY --set-string global.image.tag=$TAG --set nameOverride=global \\
  --set controlPlane.mode=global,controlPlane.environment=universal,controlPlane.replicas=1 \\
  --set controlPlane.globalZoneSyncService.type=ClusterIP --set "controlPlane.tls.hostNames={$GLOBAL}"
kubectl create service clusterip outside -n raftmesh-global --clusterip $GLOBAL --tcp 5682 --tcp 5685
kubectl set selector service/outside -n raftmesh-global app=global-control-plane
kubectl get secret global-replicas -n raftmesh-global -o 'jsonpath={.data.ca\\.pem}' | base64 -d > global-ca.pem
on_global() { kubectl exec -n raftmesh-global global-control-plane-0 -- raftmesh "$@"; }
on_global generate user-token --name me --group mesh-system:admin --valid-for 1h > global.token
on_global zone token west > west.token
on_global zone token east > east.token
kubectl create namespace kuma-system
kubectl create secret generic zone-token -n kuma-system --from-file token=east.token
"""
MESH = """
raftmesh config control-planes add --name global --address https://$GLOBAL:5682 --ca-cert-file global-ca.pem \\
  --auth-type tokens --auth-conf token=$(cat global.token)
raftmesh apply -f - <<'END'
type: Mesh
name: default
meshServices: {mode: Exclusive}
mtls: {enabledBackend: ca, backends: [{name: ca, type: builtin}]}
END
"""


def _follow_the_guides(cluster: Kubernetes, machines: Machines, directory: Path, token: str = "") -> None:
    machines["workstation"].follow(Step(MESH, None))
    link = {
        "kdsGlobalAddress": f"grpcs://{machines['workstation'].environ['GLOBAL']}:5685",
        "tls": {"kdsZoneClient": {"cert": (directory / "global-ca.pem").read_text()}},
        "zoneToken": {"secretName": token},
        "replicas": 1,
    }
    ingress = {"enabled": True, "replicas": 1, "service": {"type": "NodePort"}}
    values = merged(chart.values_of_the_guide(cluster), {"controlPlane": link, "ingress": ingress})
    asyncio.run(chart.install(cluster, values))
    machines.follow("kubernetes.md", "The three replicas have formed", "So far, everything is allowed")
    machines.follow("kubernetes.md", "With mTLS, everything", "Then enable mTLS")
    machines.follow("kubernetes.md", "`web` may call `cart`")
    machines.follow("kubernetes-zones.md", "## Start the second zone")


@pytest.mark.skipif(bool(kuma.missing()), reason=kuma.missing())
def test_under_a_global_of_kuma(cluster: Kubernetes, tmp_path: Path) -> None:
    with Machines(
        cluster, tmp_path, KUMA_CP=os.environ["KUMA_CP"], KUMACTL=os.environ["KUMACTL"]
    ) as machines:
        machines["global"].follow(Step(KUMA, None))
        machines["workstation"].follow(Step(WITH_KUMACTL, None))
        _follow_the_guides(cluster, machines, tmp_path)


def test_under_a_global_of_raftmesh_in_pods(cluster: Kubernetes, tmp_path: Path) -> None:
    cluster.namespaces.append("raftmesh-global")
    with Machines(cluster, tmp_path, GLOBAL="10.96.0.99") as machines:
        machines["workstation"].follow(Step(IN_PODS, None))
        _follow_the_guides(cluster, machines, tmp_path, "zone-token")
