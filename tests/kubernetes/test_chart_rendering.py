"""`raftmesh install control-plane` prints what Helm renders, and both refuse the same values. Needs no cluster."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from cp.runtime.settings.loader import load_tree
from raftmesh.cli.chart.install import chart_folder, parse_assignments, render
from raftmesh.cli.errors import CommandError

HELM = shutil.which("helm", path=f"{os.environ.get('KUBE_TOOLS', '')}/bin:{os.environ['PATH']}")
pytestmark = pytest.mark.skipif(
    not HELM, reason="helm is not installed; see docs/development/kubernetes-rig.md"
)

ZONE = """
installCrds: false
nameOverride: east
gatewayInstances: true
namespaceAllowList: [shop, "123", mesh-system]
global: {image: {registry: "example.com:5000/a", tag: 20261227, pullPolicy: Never}, imagePullSecrets: [pull]}
dataPlane: {sidecarContainer: {resources: {limits: {memory: 1Gi}}}}
ingress: {enabled: true, service: {type: NodePort, nodePort: 30001}, podAnnotations: {a: "<b> & ü"}}
egress: {enabled: true, nodeSelector: {pool: edge}, tolerations: [{operator: Exists}]}
controlPlane:
  zone: east
  replicas: 5
  kdsGlobalAddress: grpcs://global:5685
  podAntiAffinity: required
  priorityClassName: high
  resources: {requests: {cpu: null}, limits: {cpu: 1.5, memory: 1000000000}}
  envVars: {A: text, B: 10000000, C: true}
  podLabels: {app: other, team: "no"}
  extraSecrets: [{name: vault, mountPath: /vault}]
  service: {name: kuma-control-plane, annotations: {a: b}}
  persistence: {storageClass: fast}
  defaults: {skipMeshCreation: true}
  zoneToken: {secretName: token}
  tls: {hostNames: [cp.example.com, 192.0.2.1], general: {secretName: own}, kdsZoneClient: {cert: "a\\nb\\n"}}
  config: |
    workers: 2
    defaults: {skipMeshCreation: false}
    diagnostics: {viewCheckInterval: 2m}
    apiServer: {corsAllowedDomains: ["<a>&"]}
    multizone: {zone: {kds: {maxMsgSize: 20000000}}}
"""
VALUES = {
    "default": "{}",
    "zone": ZONE,
    "node agent": "{installCrds: false, nodeAgent: {enabled: true}}",
    "node agent for listed namespaces": ZONE
    + "nodeAgent: {enabled: true, namespace: '', nodeSelector: {a: b}}",
    "global": "{installCrds: false, controlPlane: {mode: global, config: {log: {format: json}}}}",
    "global without CRDs": "{skipRBAC: true, controlPlane: {mode: global, environment: universal, replicas: 1}}",
}


def helm(*arguments: str, values: str = "{}") -> subprocess.CompletedProcess[str]:
    command = [
        str(HELM),
        "template",
        "raftmesh",
        str(chart_folder()),
        "-n",
        "mesh-system",
        "-f",
        "-",
        *arguments,
    ]
    return subprocess.run(command, input=values, capture_output=True, text=True, check=False)


def objects(text: str) -> dict[tuple[str, ...], Any]:
    documents = [each for each in yaml.load_all(text, yaml.CSafeLoader) if each]
    found = {
        (each["kind"], each["metadata"].get("namespace"), each["metadata"]["name"]): each
        for each in documents
    }
    assert len(found) == len(documents)
    return found


@pytest.mark.parametrize("case", VALUES)
def test_both_render_the_same_objects_with_valid_settings(case: str) -> None:
    of_helm = helm(values=VALUES[case])
    assert not of_helm.stderr
    ours = objects("\n---\n".join(render([yaml.safe_load(VALUES[case])], "mesh-system")))
    assert ours == objects(of_helm.stdout)
    (settings,) = (each["data"]["settings.yaml"] for (kind, *_), each in ours.items() if kind == "ConfigMap")
    assert load_tree(json.loads(settings)).raft.stateful_set.name


def test_scaling_changes_no_pod() -> None:
    texts = ["\n".join(render(parse_assignments(f"controlPlane.replicas={n}"), "a")) for n in (1, 3)]
    assert texts[0].replace("replicas: 1\n", "replicas: 3\n") == texts[1]


def test_both_read_assignments_alike() -> None:
    text = r"installCrds=false,namespaceAllowList={a,b},global.image.tag=1,controlPlane.podLabels.a\.b/c=d\,e"
    assert objects("\n---\n".join(render(parse_assignments(text), "mesh-system"))) == objects(
        helm("--set", text).stdout
    )


@pytest.mark.parametrize(
    ("assignment", "named"),
    [
        ("cni.enabled=true", "cni"),
        ("controlPlane.tls.general.certManager.enabled=true", "certManager"),
        ("controlPlane.mode=global,nodeAgent.enabled=true", "nodeAgent.enabled"),
        ("controlPlane.replicas=2", "replicas"),
        ("controlPlane.kdsGlobalAddress=grpcs://global:5685", "controlPlane.zone: is required"),
        ("controlPlane.mode=global,ingress.enabled=true", "ingress.enabled"),
        ("controlPlane.zoneToken.secretName=token", "require controlPlane.kdsGlobalAddress"),
        ("controlPlane.config=text", "controlPlane.config: must be a map"),
    ],
)
def test_both_refuse(assignment: str, named: str) -> None:
    assert named in helm("--set", assignment).stderr
    with pytest.raises(CommandError, match=named):
        render(parse_assignments(assignment), "mesh-system")


def test_the_chart_passes_helms_checks(tmp_path: Path) -> None:
    subprocess.run([str(HELM), "lint", "--strict", "--quiet", chart_folder()], check=True, cwd=tmp_path)
