"""Changes a bootstrap so that Envoy reconnects before a control plane removes its Dataplane. Pure.

Envoy's pauses between attempts grow to 30 s, and start anew only when it receives a response. A stream on which nothing
has changed has none, so the pause after one outage would also follow the next restart of a replica, or a key rotation.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Any, Final

# Two attempts fit into the default of `xdsServer.dataplaneDeregistrationDelay`.
PAUSE_S_MAX: Final = 4


def reconnecting_soon(bootstrap: Mapping[str, Any]) -> dict[str, Any]:
    """The bootstrap with short pauses between ADS streams, unless it has a retry policy."""
    found = copy.deepcopy(dict(bootstrap))
    for service in found.get("dynamicResources", {}).get("adsConfig", {}).get("grpcServices", ()):
        if "envoyGrpc" in service:
            pauses = {"baseInterval": "0.5s", "maxInterval": f"{PAUSE_S_MAX}s"}
            service["envoyGrpc"].setdefault("retryPolicy", {"retryBackOff": pauses})
    return found
