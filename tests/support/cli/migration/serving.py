"""Control planes that answer what a test says."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from aiohttp import web

from raftmesh.cli.migration.kuma import at
from tests.support.cli.running import Host

Serve = Callable[..., Awaitable[str]]


def _path(kind: str) -> str:
    return "meshes" if kind == "Mesh" else f"{kind.lower()}s"


@pytest.fixture
def serve(host: Host) -> Serve:
    """A control plane that answers what the test says, and an empty list for every other kind."""

    async def start(
        index: Any = None, mode: str = "zone", more: dict[str, Any] | None = None, **lists: Any
    ) -> str:
        on_kubernetes = at(more or {}, "/config", "store").get("type") == "kubernetes"
        served = [{"name": name, "path": _path(name), "readOnly": on_kubernetes} for name in lists]
        answers = (
            {
                "/": {"product": "Kuma", "version": "2.9.1"} if index is None else index,
                "/config": {"mode": mode, "multizone": {"zone": {"name": "z"}}},
                "/_resources": {"resources": served},
            }
            | {f"/{_path(name)}": body for name, body in lists.items()}
            | (more or {})
        )

        async def answer(request: web.Request) -> web.StreamResponse:
            body = answers.get(request.path)
            if callable(body):
                body = body(request)
            if isinstance(body, int) or body is None:
                status = body or 404
                return web.json_response({"title": "No", "status": status}, status=status)
            if isinstance(body, str):
                return web.Response(text=body, content_type="text/html")
            if isinstance(body, list):
                body = {"total": len(body), "items": body, "next": None}
            return web.json_response(body)

        return await host(answer)

    return start
