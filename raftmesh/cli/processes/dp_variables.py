"""The options of the runner that, as in kuma-dp, only environment variables set."""

from __future__ import annotations

import os
from dataclasses import replace

from dp.errors import BadInput
from dp.options import Options
from mesh.formats.booleans import parse_bool
from mesh.formats.durations import parse_s
from raftmesh.cli.processes.dp_flags import env

SPIRE_SOCKET = "/tmp/spire-agent/public/api.sock"
# The feature that each variable announces to the control plane, or withholds.
_FEATURES = {
    "DATAPLANE_RUNTIME_REUSE_PORT_ENABLED": "feature-reuse-port",
    "DATAPLANE_RUNTIME_STRICT_INBOUND_PORTS_ENABLED": "feature-strict-inbound-ports",
    "DATAPLANE_RUNTIME_UNIFIED_RESOURCE_NAMING_ENABLED": "feature-unified-resource-naming",
}


def with_variables(options: Options) -> Options:
    """Return the options with what these variables say. Raises BadInput."""
    features = {feature: value for name, feature in _FEATURES.items() if (value := _switch(name)) is not None}
    return replace(
        options,
        features={**options.features, **features},
        ipv6=_switch("DATAPLANE_RUNTIME_IPV6_ENABLED"),
        otel={} if _switch("DATAPLANE_RUNTIME_OTEL_PIPE_ENABLED") is False else options.otel,
        spire_socket=options.spire_socket
        or (SPIRE_SOCKET if _switch("DATAPLANE_RUNTIME_SPIRE_SUPPORTED") else ""),
        system_ca_path=_file("DATAPLANE_RUNTIME_DYNAMIC_SYSTEM_CA_PATH"),
        heap_bytes_max=_count("DATAPLANE_RESOURCES_MAX_MEMORY_BYTES"),
        backoff_max_s=_seconds("CONTROL_PLANE_RETRY_BACKOFF") or options.backoff_max_s,
    )


def _switch(name: str) -> bool | None:
    try:
        return parse_bool(text) if (text := env(name)) else None
    except ValueError as error:
        raise BadInput(f"KUMA_{name}: {error}") from None


def _file(name: str) -> str:
    if (path := env(name)) and not os.path.isfile(path):
        raise BadInput(f"KUMA_{name}: {path} is not a file")
    return path and os.path.abspath(path)


def _count(name: str) -> int:
    text = env(name) or "0"
    if not (text.isascii() and text.isdecimal() and len(text) < 19):
        raise BadInput(f"KUMA_{name}: {text[:40]!r} must be a whole number")
    return int(text)


def _seconds(name: str) -> float:
    try:
        return max(parse_s(env(name) or "0s"), 0.0)
    except ValueError as error:
        raise BadInput(f"KUMA_{name}: {error}") from None
