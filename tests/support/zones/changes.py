"""Documents that control planes of each line accept."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

MTLS = {"enabledBackend": "ca", "backends": [{"name": "ca", "type": "builtin"}]}


def timeout(name: str, seconds: int = 3, **labels: str) -> dict[str, Any]:
    """A policy that both Kuma versions accept."""
    entry = {"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": f"{seconds}s"}}
    spec = {"targetRef": {"kind": "Mesh"}, "to": [entry]}
    return {"type": "MeshTimeout", "mesh": "default", "name": name, "labels": labels, "spec": spec}


def dataplane(name: str, service: str = "backend") -> dict[str, Any]:
    """The label names its service in Kuma 3.0, the tag in 2.14."""
    inbound = {"port": 8080, "tags": {"kuma.io/service": service, "kuma.io/protocol": "http"}}
    labels = {"kuma.io/workload": service}
    networking = {"address": "10.0.0.1", "inbound": [inbound]}
    return {"type": "Dataplane", "mesh": "default", "name": name, "labels": labels, "networking": networking}


def secret(name: str, data: str) -> dict[str, Any]:
    return {"type": "Secret", "mesh": "default", "name": name, "data": data}


def mesh_document(top: str) -> dict[str, Any]:
    """Meshes of Kuma 3.0 have no settings."""
    settings: Mapping[str, Any] = {"mtls": MTLS, "meshServices": {"mode": "Exclusive"}} if top != "3" else {}
    return {"type": "Mesh", "name": "default", **settings}
