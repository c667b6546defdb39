"""Resource files for `raftmesh apply`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import yaml

WEB = """type: Dataplane
mesh: default
name: web
networking:
  address: 10.0.0.1
  inbound: [{port: 8080, tags: {kuma.io/service: web}}]
  outbound: [{port: 10001, tags: {kuma.io/service: web}}]
"""


def timeout(name: str, seconds: int = 7, **labels: str) -> str:
    to = {"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": f"{seconds}s"}}
    spec = {"targetRef": {"kind": "Mesh"}, "to": [to]}
    document: dict[str, Any] = {"type": "MeshTimeout", "mesh": "default", "name": name, "spec": spec}
    return yaml.safe_dump(document | ({"labels": labels} if labels else {}))


def write(path: Path, *documents: str) -> str:
    path.write_text("---\n".join(documents))
    return str(path)
