"""MeshAccessLog: logs of connections and requests.

Formats may contain placeholders of Kuma (`%KUMA_…%`), which are replaced here, because Envoy does not know them.
Envoy cannot configure a log for a single route: for the log of one MeshHTTPRoute, a Lua filter copies the route's
identifier to the metadata that the log's filter reads.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from mesh.confinement.command_operators import restricted_in_format
from mesh.formats.log_formats import may_write_log
from mesh.kinds.base import required
from mesh.kinds.observability.meshaccesslog import KIND, Backend, Format, OpenTelemetryBackend
from xds.envoy.draft import Draft, Fields, named_extension
from xds.envoy.messages import hcm
from xds.envoy.messages.collectors import (
    any_value,
    grpc_log_fields,
    grpc_service,
    http_service,
    otel_collector,
)
from xds.envoy.policies import callers, hooks
from xds.model.gateway import GatewayListener
from xds.model.inbound import Inbound
from xds.model.inputs.policy_config import KindConfigs, config_of, text_of
from xds.model.outbound import Outbound
from xds.model.routes import Route
from xds.model.telemetry import TelemetrySource
from xds.model.transparent_proxy import Passthrough
from xds.model.zone_proxy import Chain, ZoneListener

FILE = "envoy.extensions.access_loggers.file.v3.FileAccessLog"
OTEL = "envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig"
ROUTES_NAMESPACE = "kuma.routes"
ROUTE_KEY = "route_kri"
LUA_CODE = """\
function envoy_on_request(handle)
  local meta = handle:metadata():get("route_kri")
  if meta ~= nil then
    handle:streamInfo():dynamicMetadata():set("kuma.routes", "route_kri", meta)
  end
end
"""
TCP_FORMAT = (
    "[%START_TIME%] %RESPONSE_FLAGS% %KUMA_MESH% "
    "%KUMA_SOURCE_ADDRESS_WITHOUT_PORT%(%KUMA_SOURCE_SERVICE%)"
    "->%UPSTREAM_HOST%(%KUMA_DESTINATION_SERVICE%) "
    "took %DURATION%ms, sent %BYTES_SENT% bytes, received: %BYTES_RECEIVED% bytes"
)
HTTP_FORMAT = (
    '[%START_TIME%] %KUMA_MESH% "%REQ(:METHOD)% %REQ(X-ENVOY-ORIGINAL-PATH?:PATH)% %PROTOCOL%" '
    "%RESPONSE_CODE% %RESPONSE_FLAGS% %BYTES_RECEIVED% %BYTES_SENT% %DURATION% "
    '%RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)% "%REQ(X-FORWARDED-FOR)%" "%REQ(USER-AGENT)%" '
    '"%REQ(X-B3-TRACEID?X-DATADOG-TRACEID)%" "%REQ(X-REQUEST-ID)%" "%REQ(:AUTHORITY)%" '
    '"%KUMA_SOURCE_SERVICE%" "%KUMA_DESTINATION_SERVICE%" '
    '"%KUMA_SOURCE_ADDRESS_WITHOUT_PORT%" "%UPSTREAM_HOST%"'
)
UNKNOWN = "unknown"
EXTERNAL = "external"
ANY_DESTINATION = "*"

type Values = Mapping[str, str]


callers.note(KIND)


# --- drafts --------------------------------------------------------------------------------------


@hooks.INBOUND_LISTENER.register(KIND)
def edit_inbound_listener(draft: Draft, inbound: Inbound) -> None:
    """Add logs for incoming traffic."""
    if inbound.source is not None:
        # Without tags, the workload is the service.
        values = _inbound_values(inbound.source, inbound.facts.service or inbound.source.service)
        if inbound.security is not None and inbound.capabilities.logs_callers:
            values = {**values, "%KUMA_SOURCE_SERVICE%": "%DOWNSTREAM_PEER_URI_SAN%"}
        rules = callers.rules_of(KIND.name, inbound.rules)
        if rules:
            _add_by_caller(draft, rules, values, inbound.source)
        else:
            _add(draft, _backends(inbound.configs), values, inbound.source)


@hooks.INGRESS_CHAIN.register(KIND)
@hooks.EGRESS_CHAIN.register(KIND)
def edit_zone_chain(draft: Draft, chain: Chain, listener: ZoneListener) -> None:
    """Add access logs to the filter chain for one SNI on a zone ingress or egress."""
    source = listener.source
    if source is not None:
        values = dict(_inbound_values(source, chain.service))
        if chain.security is not None:
            values["%KUMA_TRAFFIC_DIRECTION%"] = "OUTBOUND"
        _add_by_caller({"filter_chains": [draft]}, callers.rules_of(KIND.name, chain.rules), values, source)


def _add_by_caller(
    draft: Draft, rules: Iterable[callers.Rule], values: Values, source: TelemetrySource
) -> None:
    """Add client-specific access logs. Without mTLS the client is unknown, so the catch-all rule applies."""
    for rule in rules:
        backends = rule.typed(KIND).backends or ()
        for chain in draft["filter_chains"]:
            part = {"filter_chains": [chain]}
            known = "transport_socket" in chain
            only = callers.connections_of(rule) if known else None
            for backend in backends:
                for config in hcm.managers(part):
                    requests = callers.requests_of(KIND.name, rule)
                    _append(config, backend, HTTP_FORMAT, values, source, requests)
                for config in hcm.tcp_proxies(part) if known or rule.match is None else ():
                    _append(config, backend, TCP_FORMAT, values, source, only)


@hooks.GATEWAY_LISTENER.register(KIND)
def edit_gateway_listener(draft: Draft, listener: GatewayListener) -> None:
    """Add logs for traffic through a gateway, both as outbound and as inbound traffic."""
    source = listener.source
    if source is not None:
        _add(draft, _backends(listener.to_configs), _outbound_values(source, ANY_DESTINATION), source)
        _add(draft, _backends(listener.configs), _inbound_values(source, source.service), source)


def edit_direct(draft: Draft, name: str, configs: KindConfigs, source: TelemetrySource | None) -> None:
    """Add access logs to a direct-access listener, which forwards to one instance's address."""
    if source is not None:
        _add(draft, _backends(configs), _outbound_values(source, name), source)


@hooks.OUTBOUND_LISTENER.register(KIND)
def edit_outbound_listener(draft: Draft, outbound: Outbound) -> None:
    """Add logs for traffic to a destination, except for requests of routes with their own log."""
    source = outbound.source
    if source is None:
        return
    values = _outbound_values(source, outbound.display_service)
    backends = _backends(outbound.configs)
    if not outbound.http or not outbound.resource:
        _add(draft, backends, values, source)
        return
    _add(draft, backends, values, source, route_filter(""))
    by_route = {route.kri: found for route in outbound.routes if (found := _backends(route.configs))}
    for kri, found in by_route.items():
        _add(draft, found, values, source, route_filter(kri))
    if by_route:
        for manager in hcm.managers(draft):
            hcm.prepend_http_filter(manager, hcm.lua_filter(LUA_CODE))


@hooks.ROUTE.register(KIND)
def edit_route(draft: Draft, route: Route, outbound: Outbound) -> None:
    """Put a route's identifier (KRI) into its metadata if it has its own access log, for the Lua filter to read."""
    if route.kri and outbound.source is not None and _backends(route.configs):
        draft["metadata"] = {"filter_metadata": {hcm.LUA_FILTER: Fields({ROUTE_KEY: route.kri})}}


@hooks.PASSTHROUGH.register(KIND)
def edit_passthrough(draft: Draft, passthrough: Passthrough) -> None:
    """Add logs for traffic that leaves the mesh."""
    if passthrough.source is not None and passthrough.direction == "outbound":
        values = _outbound_values(passthrough.source, EXTERNAL)
        _add(draft, _backends(passthrough.configs), values, passthrough.source)


def _inbound_values(source: TelemetrySource, service: str) -> Values:
    return {
        "%KUMA_SOURCE_SERVICE%": UNKNOWN,
        "%KUMA_SOURCE_ADDRESS%": "%DOWNSTREAM_REMOTE_ADDRESS%",
        "%KUMA_SOURCE_ADDRESS_WITHOUT_PORT%": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%",
        "%KUMA_DESTINATION_SERVICE%": service,
        "%KUMA_MESH%": source.mesh,
        "%KUMA_ZONE%": source.zone,
        "%KUMA_TRAFFIC_DIRECTION%": "INBOUND",
    }


def _outbound_values(source: TelemetrySource, destination: str) -> Values:
    return {
        "%KUMA_SOURCE_SERVICE%": source.service,
        "%KUMA_SOURCE_ADDRESS%": f"{source.address}:0",
        "%KUMA_SOURCE_ADDRESS_WITHOUT_PORT%": source.address,
        "%KUMA_DESTINATION_SERVICE%": destination,
        "%KUMA_MESH%": source.mesh,
        "%KUMA_ZONE%": source.zone,
        "%KUMA_TRAFFIC_DIRECTION%": "OUTBOUND",
    }


def has_source_address(backend: Mapping[str, Any]) -> bool:
    """Whether the records of a backend (as JSON values) contain the client's address, as the default formats do."""
    if backend.get("type") == "OpenTelemetry":
        is_default = (backend.get("openTelemetry") or {}).get("body") is None
    else:
        log_format = (backend.get(str(backend.get("type")).lower()) or {}).get("format") or {}
        is_default = log_format.get("type") != "Json" and not log_format.get("plain")
    return is_default or "%KUMA_SOURCE_ADDRESS" in text_of(backend)


def route_filter(kri: str) -> Draft:
    """Return an access log filter for one MeshHTTPRoute's requests.

    Args:
        kri: The route's identifier; "" for all routes without their own log.
    """
    value: Draft = {"string_match": {"exact": kri}} if kri else {"null_match": {}}
    matcher = {"filter": ROUTES_NAMESPACE, "path": [{"key": ROUTE_KEY}], "value": value}
    return {"metadata_filter": {"matcher": matcher, "match_if_key_not_found": {"value": not kri}}}


def _backends(configs: KindConfigs) -> list[Backend]:
    config = config_of(KIND, configs)
    return [] if config is None else list(config.backends or ())


def _add(
    draft: Draft,
    backends: Iterable[Backend],
    values: Values,
    source: TelemetrySource,
    only: Draft | None = None,
) -> None:
    for backend in backends:
        for config in hcm.managers(draft):
            _append(config, backend, HTTP_FORMAT, values, source, only)
        for config in hcm.tcp_proxies(draft):
            _append(config, backend, TCP_FORMAT, values, source, only)


def _append(
    config: Draft,
    backend: Backend,
    default_format: str,
    values: Values,
    source: TelemetrySource,
    only: Draft | None,
) -> None:
    if backend.type == "Tcp" and not source.log_socket:
        return
    if backend.type == "File" and not may_write_log(required(backend.file).path, source.log_dirs):
        return  # mesh/analysis/analyzers/log_files.py reports it
    log = logger(backend, default_format, values, source)
    config.setdefault("access_log", []).append(log | {"filter": only} if only is not None else log)


# --- loggers -------------------------------------------------------------------------------------


def logger(backend: Backend, default_format: str, values: Values, source: TelemetrySource) -> Draft:
    """Return the Envoy AccessLog for a MeshAccessLog backend: File, Tcp or OpenTelemetry."""
    match backend.type:
        case "File":
            file = required(backend.file)
            return file_logger(file.path, log_format(file.format, default_format, values))
        case "Tcp":
            tcp = required(backend.tcp)
            return file_logger(
                source.log_socket, wrapped_format(tcp.address, tcp.format, default_format, values)
            )
        case _:
            return _otel_logger(required(backend.open_telemetry), default_format, values, source)


def file_logger(path: str, fields: Draft) -> Draft:
    """Return a log to a file, or to the socket of the runner."""
    return named_extension("envoy.access_loggers.file", FILE, {"path": path, "log_format": fields})


def log_format(configured: Format | None, default_format: str, values: Values) -> Draft:
    """Return the SubstitutionFormatString for a JSON or plain log format, with Kuma's placeholders replaced."""
    if configured is not None and configured.type == "Json":
        draft: Draft = {"json_format": Fields(_json(configured, values))}
    else:
        text = plain_text(configured, default_format, values)
        draft = {"text_format_source": {"inline_string": text}}
    return draft | _omission(configured)


def wrapped_format(address: str, configured: Format | None, default_format: str, values: Values) -> Draft:
    """Return a JSON log format that wraps each record with the TCP address to which the runner must forward it."""
    message = (
        _json(configured, values)
        if configured is not None and configured.type == "Json"
        else plain_text(configured, default_format, values)
    )
    return {"json_format": Fields({"address": address, "message": message})} | _omission(configured)


def _omission(configured: Format | None) -> Draft:
    return {"omit_empty_values": True} if configured is not None and configured.omit_empty_values else {}


def _json(configured: Format, values: Values) -> dict[str, str]:
    return {item.key: fill_placeholders(item.value, values) for item in configured.json or ()}


def plain_text(configured: Format | None, default_format: str, values: Values) -> str:
    """Return the configured or default plain log format, with Kuma's placeholders replaced and a final newline."""
    text = default_format if configured is None or not configured.plain else configured.plain
    return fill_placeholders(text, values) + "\n"


def fill_placeholders(text: str, values: Values) -> str:
    """Return a format with Kuma's placeholders replaced."""
    if "%KUMA_" not in text:
        return text
    result = text
    for placeholder, value in values.items():
        result = result.replace(placeholder, value)
    # Restricted command operators are authorized when the policy is written, so substitution must not create one.
    completed = set(restricted_in_format(result)) - set(restricted_in_format(text))
    completed.discard("%")  # a stray percent sign reads nothing, and Kuma produces the same text
    return text if completed else result


def source_attributes(source: TelemetrySource) -> list[Draft]:
    """Return the OpenTelemetry attributes that identify the proxy."""
    own = {"kuma.mesh": source.mesh, "kuma.zone": source.zone, "kuma.workload": source.workload}
    own["service.name"] = source.service
    return [{"key": key, "value": {"string_value": value}} for key, value in own.items() if value]


def _otel_logger(
    backend: OpenTelemetryBackend, default_format: str, values: Values, source: TelemetrySource
) -> Draft:
    cluster, collector = source.log_cluster(backend.endpoint), otel_collector(backend.endpoint)
    attributes = [
        {"key": attribute.key, "value": {"string_value": fill_placeholders(attribute.value, values)}}
        for attribute in backend.attributes or ()
    ]
    if backend.body is None:
        body: Draft = {"string_value": fill_placeholders(default_format, values)}
    else:
        body = any_value(backend.body, lambda text: fill_placeholders(text, values))
    fields: Draft = {
        "body": body,
        "attributes": {"values": attributes},
        "resource_attributes": {"values": source_attributes(source)},
    }
    if collector.over_http:
        fields |= {"log_name": KIND.name, "http_service": http_service(collector, cluster, "logs")}
    else:
        service = grpc_service(collector, cluster)
        fields |= grpc_log_fields(KIND.name, service, has_log_service=source.otel_log_service)
    return named_extension("envoy.access_loggers.open_telemetry", OTEL, fields)
