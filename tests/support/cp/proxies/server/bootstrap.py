"""The settings of `POST /bootstrap` for tests."""

from collections.abc import Callable
from typing import Any

from cp.proxies.server.bootstrap import Settings
from cp.runtime.settings.loader import load_tree

# The response is then Kuma's, unless a test enables one of these.
_WITHOUT_ADDITIONS = {
    "bootstrapServer.params.leanStats": False,
    "bootstrapServer.params.filterDiscovery": False,
    "dpServer.authn.rereadTokenFiles": False,
}


def bootstrap_settings(
    certificate: bytes,
    changes: dict[str, Any] | None = None,
    *,
    port: int = 5678,
    stats_interval_s: Callable[[], float] | None = None,
) -> Settings:
    """Return the settings of a data-plane server. `changes` has the control plane's settings, by their paths."""
    config = load_tree(_WITHOUT_ADDITIONS | (changes or {}))
    return Settings(config, certificate, port, stats_interval_s=stats_interval_s)
