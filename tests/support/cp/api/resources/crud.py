"""A policy and a Dataplane to create, read, update and delete."""

from __future__ import annotations

from typing import Any

TIMEOUT = {
    "type": "MeshTimeout",
    "name": "t1",
    "mesh": "default",
    "spec": {
        "targetRef": {"kind": "Mesh"},
        "to": [{"targetRef": {"kind": "Mesh"}, "default": {"idleTimeout": "20s"}}],
    },
}
T1 = "/meshes/default/meshtimeouts/t1"


def dataplane(name: str = "dp-1", **labels: str) -> dict[str, Any]:
    inbound = [{"port": 1234, "tags": {"kuma.io/service": "web"}}]
    document: dict[str, Any] = {"type": "Dataplane", "mesh": "default", "name": name}
    if labels:
        document["labels"] = labels
    return document | {"networking": {"address": "10.1.2.1", "inbound": inbound}}
