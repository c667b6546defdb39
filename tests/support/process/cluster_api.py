"""A policy to write to a cluster, and its API path."""

from __future__ import annotations

from typing import Any


def timeout_policy(name: str, seconds: int = 5) -> dict[str, Any]:
    to = {"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": f"{seconds}s"}}
    return {
        "type": "MeshTimeout",
        "mesh": "default",
        "name": name,
        "spec": {"targetRef": {"kind": "Mesh"}, "to": [to]},
    }


def path(name: str) -> str:
    return f"/meshes/default/meshtimeouts/{name}"
