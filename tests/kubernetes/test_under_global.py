"""The chart's zone under a Global, which is a real Kuma (KUMA_CP) or raftmesh in pods; and the chart's Global."""

import asyncio
import os
from pathlib import Path

import pytest

from chaos.trials import merged
from tests.support.howto.pages import Step
from tests.support.kubernetes import chart, kuma
from tests.support.kubernetes.cluster import Kubernetes
from tests.support.kubernetes.guides import GUIDE, REMOVAL, SECOND_ZONE, Machines
from tests.support.kubernetes.workloads import mesh_without_retries

pytestmark = pytest.mark.long

# Each leaves global-ca.pem, global.token and west.token.
KUMA = """
KUMA_MODE=global KUMA_GENERAL_WORK_DIR=$PWD/kuma nohup $KUMA_CP run > global.log 2>&1 &
curl -sf --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:5681/tokens/user -o global.token \\
  -H 'Content-Type: application/json' -d '{"name": "me", "groups": ["mesh-system:admin"], "validFor": "1h"}'
cp kuma/kuma-cp.crt global-ca.pem
echo ignored > west.token
"""
# Kuma has no transactions, so `raftmesh apply -f -` on Global becomes that of kumactl.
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
# Kuma knows neither the identity of `mesh init` nor join tokens, so these tests replace those steps of the guides.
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
# A Mesh that Kuma can store takes no protocols from the names of ports. The guide's `apply` keeps these annotations.
PROTOCOLS = """
kubectl apply -n shop -f $CLONE/deploy/demo/versions.yaml
kubectl annotate -n shop service web 80.service.kuma.io/protocol=http
kubectl annotate -n shop service catalog catalog-v1 catalog-v2 8080.service.kuma.io/protocol=http
kubectl annotate -n shop service cart 8080.service.kuma.io/protocol=grpc
"""
FIRST_USE = "## Find the failing method"
TOKENS = """
kubectl create service clusterip outside -n kuma-system --clusterip $GLOBAL --tcp 5685
kubectl set selector service/outside -n kuma-system app=raftmesh-control-plane
kubectl get secret raftmesh-replicas -n kuma-system -o 'jsonpath={.data.ca\\.pem}' | base64 -d > global-ca.pem
kubectl exec -n kuma-system raftmesh-control-plane-0 -- raftmesh zone token west > west.token
"""
PERMISSIONS = """
allow() {
raftmesh apply -f - <<END
type: MeshTrafficPermission
mesh: default
name: ${1%%_*}-to-${2%%_*}
spec:
  targetRef: {kind: MeshSubset, tags: {kuma.io/service: $2}}
  rules: [{default: {allow: [{spiffeID: {type: Exact, value: "spiffe://default/$1"}}]}}]
END
}
for caller in web_shop_svc_80 report_shop_svc billing reviews; do allow $caller catalog_shop_svc_8080; done
for server in cart_shop_svc_8080 billing reviews; do allow web_shop_svc_80 $server; done
allow shopper_shop_svc web_shop_svc_80
"""
WEST = """
cat > west.yaml <<EOF
raft: {dataDir: west}
multizone:
  zone:
    name: west
    globalAddress: grpcs://$GLOBAL:5685
    kds: {rootCaFile: global-ca.pem, auth: {tokenPath: west.token}}
EOF
nohup raftmesh cp run --config west.yaml > west.log 2>&1 &
"""
# A client of the guide's service `reviews`, in the same zone.
CLIENT = "nohup raftmesh dp run client --outbound 10003=reviews:8080 > client-proxy.log 2>&1 &"


def _start_west(machines: Machines) -> None:
    machines["west"].follow(Step(WEST, None))
    machines["west"].follow(Step("raftmesh get meshes | grep -c default", "1"))
    machines.follow(GUIDE, "Then start a zone ingress", "### Call across zones")


def _follow_the_guides(cluster: Kubernetes, machines: Machines, directory: Path, token: str = "") -> None:
    machines["workstation"].follow(Step(MESH + PERMISSIONS, None))
    link = {
        "kdsGlobalAddress": f"grpcs://{machines['workstation'].environ['GLOBAL']}:5685",
        "tls": {"kdsZoneClient": {"cert": (directory / "global-ca.pem").read_text()}},
        "zoneToken": {"secretName": token},
        "replicas": 1,
    }
    ingress = {"enabled": True, "replicas": 1, "service": {"type": "NodePort"}}
    values = merged(chart.values_of_the_guide(cluster), {"controlPlane": link, "ingress": ingress})
    asyncio.run(chart.install(cluster, values))
    machines.follow(GUIDE, "The three replicas have formed", FIRST_USE, without="raftmesh mesh ")
    machines["workstation"].follow(Step(PROTOCOLS, None))
    machines.follow(GUIDE, FIRST_USE, SECOND_ZONE, without="raftmesh mesh ")
    _start_west(machines)
    machines.follow(GUIDE, "At the workstation:", REMOVAL)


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


def test_custom_resources_of_a_global_decide_the_requests_of_a_zone(
    cluster: Kubernetes, tmp_path: Path
) -> None:
    # Not the address of the test above, whose namespace may still be terminating.
    address, call = "10.96.0.98", "curl -s --max-time 5 http://127.0.0.1:10003; echo"
    values = {
        "mode": "global",
        "tls": {"hostNames": [address]},
        "globalZoneSyncService": {"type": "ClusterIP"},
    }
    asyncio.run(chart.install(cluster, {"controlPlane": values}))
    mesh, permission = mesh_without_retries("default")
    del permission["metadata"]["labels"]["kuma.io/origin"]
    asyncio.run(cluster.apply_when_ready(mesh, permission))
    with Machines(cluster, tmp_path, GLOBAL=address) as machines:
        machines["workstation"].follow(Step(TOKENS, None))
        _start_west(machines)
        machines["west"].follow(Step(CLIENT, None))
        machines["west"].follow(Step(call, '{"service": "reviews", …}'))
        on_global = f"kubectl exec -n kuma-system {chart.CONTROL_PLANE}-1 -- raftmesh"
        machines["workstation"].follow(
            Step(f"{on_global} get dataplanes | grep -c -e reviews -e client", "2")
        )
        asyncio.run(
            cluster.kubectl("delete", "meshtrafficpermissions", "--all", "-n", chart.SYSTEM_NAMESPACE)
        )
        machines["west"].follow(Step(call, "RBAC: access denied"))
