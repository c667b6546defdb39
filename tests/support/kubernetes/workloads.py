"""Manifests of applications."""

from __future__ import annotations

from tests.support.kubernetes.images import APP, APP_PORT
from tests.support.kubernetes.pods import Json

INJECTED = {"kuma.io/sidecar-injection": "enabled"}
"""The labels of a namespace whose pods get sidecars."""


def application(
    name: str, namespace: str, replicas: int = 1, version: str = "v1", upstream: str = ""
) -> list[Json]:
    """A ServiceAccount, a Service and a Deployment, all of that name; the pods have the labels app and version.

    They respond on APP_PORT with {"service": name, "version": version}, and "upstream": the response of that URL.
    """
    metadata = {"name": name, "namespace": namespace}
    port = {"name": "http", "port": APP_PORT, "targetPort": "http", "appProtocol": "http"}
    container = {
        "name": "app",
        "image": APP,
        "args": [f"--name={name}", f"--version={version}", *([f"--upstream={upstream}"] if upstream else [])],
        "ports": [{"name": "http", "containerPort": APP_PORT}],
        "readinessProbe": {"tcpSocket": {"port": "http"}, "periodSeconds": 1},
    }
    template = {
        "metadata": {"labels": {"app": name, "version": version}},
        "spec": {"serviceAccountName": name, "containers": [container]},
    }
    deployment = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": dict(metadata)},
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": dict(metadata),
            "spec": {"selector": {"app": name}, "ports": [port]},
        },
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": dict(metadata), "spec": deployment},
    ]
