"""The access logger of `raftmesh tap`.

Changing a logger drains the connections of its listener. So it is always there, and its filter reads Envoy's runtime,
by default logging nothing. It has no credential either: its cluster adds the proxy's token.

Envoy's tap filter would serve only one reader, and show all headers.
"""

from functools import cache
from typing import Any

from xds.envoy.draft import Draft, message, named_extension
from xds.envoy.messages.collectors import grpc_log_fields

CLUSTER = "system_tap"
SHARE_KEY, STATUS_MIN_KEY, STATUS_MAX_KEY = (
    f"raftmesh.tap.{name}" for name in ("share", "status_min", "status_max")
)
MILLION = 1_000_000
"""The value of SHARE_KEY at which every request is logged."""

FIELDS = {
    "time": "%START_TIME(%s.%3f)%",
    "duration_us": "%COMMON_DURATION(DS_RX_BEG:DS_TX_END:us)%",
    "duration_ms": "%DURATION%",
    "status": "%RESPONSE_CODE%",
    "grpc_status": "%GRPC_STATUS_NUMBER%",
    "flags": "%RESPONSE_FLAGS%",
    "details": "%RESPONSE_CODE_DETAILS%",
    "cluster": "%UPSTREAM_CLUSTER_RAW%",
    "upstream": "%UPSTREAM_REMOTE_ADDRESS%",
    "downstream": "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS%",
    "local": "%DOWNSTREAM_LOCAL_ADDRESS%",
    "peer": "%DOWNSTREAM_PEER_URI_SAN%",
    "method": "%REQ(:METHOD):32%",
    "path": "%PATH(NQ:PATH):256%",
}
"""The fields of a tap log entry, one per line after the direction. They include no headers and no query string."""

_LOG = "envoy.config.accesslog.v3.AccessLog"
_OTEL = "envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig"


@cache
def logger(*, is_inbound: bool, has_log_service: bool) -> Any:
    """Return the AccessLog through which an HTTP connection manager reports requests to `raftmesh tap`.

    Args:
        is_inbound: Whether the requests go to the proxy's own application.
        has_log_service: The proxy's capability `otel_log_service`.
    """
    service = {"envoy_grpc": {"cluster_name": CLUSTER}, "timeout": {"seconds": 5}}
    body = "\n".join(("inbound" if is_inbound else "outbound", *FIELDS.values()))
    fields = {
        **grpc_log_fields("tap", service, has_log_service=has_log_service),
        "body": {"string_value": body},
    }
    sample = {
        "runtime_key": SHARE_KEY,
        "percent_sampled": {"denominator": "MILLION"},
        "use_independent_randomness": True,
    }
    filters = [{"runtime_filter": sample}, _status("GE", STATUS_MIN_KEY), _status("LE", STATUS_MAX_KEY)]
    extension = named_extension("envoy.access_loggers.open_telemetry", _OTEL, fields)
    return message(_LOG, extension | {"filter": {"and_filter": {"filters": filters}}})


def _status(operator: str, key: str) -> Draft:
    return {"status_code_filter": {"comparison": {"op": operator, "value": {"runtime_key": key}}}}
