"""A policy and proxies for dry runs."""

from __future__ import annotations

from typing import Any

from tests.support.cp.api.resources.crud import TIMEOUT


def timeout(seconds: int) -> dict[str, Any]:
    to = {"targetRef": {"kind": "Mesh"}, "default": {"connectionTimeout": f"{seconds}s"}}
    return TIMEOUT | {"spec": {"targetRef": {"kind": "Mesh"}, "to": [to]}}


def proxy(name: str, service: str, **networking: Any) -> dict[str, Any]:
    inbound = [{"port": 8080, "tags": {"kuma.io/service": service}}]
    body = {"address": "10.0.0.1", "inbound": inbound, **networking}
    return {"type": "Dataplane", "mesh": "default", "name": name, "networking": body}
