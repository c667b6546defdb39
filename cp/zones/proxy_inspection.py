"""Answers Global's requests for the configuration, statistics and clusters of a proxy of this zone."""

from __future__ import annotations

from collections.abc import Mapping

from cp.problems import Problem
from cp.proxies.server.envoy_admin import CredentialFilter, EnvoyAdmin, target_of
from cp.runtime.view.live import LiveView
from kds.kuma.messages import MESSAGE_BYTES_MAX
from kds.kuma.proxy_requests import CannotInspect
from mesh.resource import ResourceKey

CHUNK_BYTES = 1 << 16
_PATHS = {"xds": "/config_dump", "stats": "/stats", "clusters": "/clusters"}


class ProxyInspection:
    """Any replica reaches any proxy, so the one with the connection to Global can answer."""

    def __init__(self, live: LiveView) -> None:
        self._live = live
        self._admin = EnvoyAdmin()

    async def inspect(self, key: ResourceKey, aspect: str, query: Mapping[str, str]) -> bytes:
        """See kds.kuma.zone.proxy_responses.Inspect."""
        view = self._live.view
        proxy = view.get(*key)
        if proxy is None:
            raise CannotInspect(
                f"there is no {key.kind} {key.name!r}" + (f" in mesh {key.mesh!r}" if key.mesh else "")
            )
        sent = {name: "" if value == "true" else value for name, value in query.items()}
        try:
            target = target_of(view, proxy)
            async with self._admin.get(view, target, _PATHS[aspect], sent) as response:
                if response.status != 200:
                    raise CannotInspect(f"the proxy's Envoy responds with status {response.status}")
                body, hiding = bytearray(), CredentialFilter()
                async for chunk in response.content.iter_chunked(CHUNK_BYTES):
                    body += hiding.feed(chunk)
                    if len(body) > MESSAGE_BYTES_MAX:  # refused by the caller, who knows the limit
                        break
                return bytes(body + hiding.end())
        except Problem as problem:
            raise CannotInspect(problem.detail or problem.title) from problem
