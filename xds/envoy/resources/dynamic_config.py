"""Configuration for the runner, which Envoy serves on a local socket.

The runner requests `/dns` and `/meshmetric` with the entity tag of its last version; Envoy responds with 304, or with
the new document. So the runner's configuration is sent on the same stream as all other resources, in order.
"""

import hashlib
import json
import re
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from mesh.formats import regexes
from mesh.formats.durations import canonical
from mesh.kinds.observability import meshmetric
from mesh.resource import K8S_NAMESPACE, WORKLOAD, ZONE
from xds import demand_requests
from xds.encode import version_of, with_version
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, duration_ns, encode_draft, named_extension, wrap_value
from xds.envoy.messages import hcm, holding
from xds.envoy.messages.collectors import otel_collector
from xds.envoy.resources.opa import serve_document
from xds.model.inputs.addresses.names import DOMAINS_ON_DEMAND, Asking, Names, addresses_by_name, loaded_names
from xds.model.inputs.addresses.stopped_services import stopped_services
from xds.model.inputs.client import SOCKET_STEM_CHARS_MAX
from xds.model.inputs.dataplanes import DataplaneFacts
from xds.model.inputs.facts import Pairs
from xds.model.inputs.policy_config import KindConfigs, config_of
from xds.types import LISTENER, STAT_SCOPE, Encoded

DNS_TTL_S = 30
NAME = "_kuma:dynamicconfig"
UNIFIED_NAME = "system_dynamicconfig"
_NOT_IN_LABELS = re.compile(r"[^a-zA-Z0-9_]")
_REFRESH = "1m0s"
_ON_DEMAND = "envoy.extensions.filters.http.on_demand.v3.OnDemand"
_VERSION_MARK = "^"
_NAME_REQUEST_HEADER = "x-question"
_LABELS_OF_NAMES = {"kuma_workload": WORKLOAD, "k8s_kuma_io_namespace": K8S_NAMESPACE, "kuma_io_zone": ZONE}


@dataclass(frozen=True, slots=True)
class Dynamic:
    """The inputs of the listener from which the runner fetches its configuration.

    Attributes:
        metrics: The `/meshmetric` document, or "".
        names: The inputs of the `/dns` document; None to omit it.
        labels: The labels for the runner's DNS metrics.
        otel: The `/otel` document, or "".
        asking: The DNS names that are loaded on demand; None if `/dns` lists all.
        opa: Whether to serve `/opa`.
        lists_stopped: Whether `/dns` lists the stopped services.
        has_identity: For `/identity-readiness`, whether the proxy needs a certificate; None to omit the document.
    """

    socket: str
    metrics: str
    names: Names | None
    labels: Pairs
    unified: bool
    otel: str = ""
    asking: Asking | None = None
    opa: bool = False
    lists_stopped: bool = False
    has_identity: bool | None = None

    @property
    def name(self) -> str:
        return UNIFIED_NAME if self.unified else NAME


@derivation
def dynamic_listener(ctx: Context, value: Dynamic) -> Encoded:
    """Return the Unix socket listener that serves the runner its DNS, metrics, OpenTelemetry and OPA configuration."""
    documents = {}
    if value.names is not None:
        documents["dns"] = _names_document(ctx, value, value.names)
    if value.metrics:
        documents["meshmetric"] = value.metrics
    if value.otel:
        documents["otel"] = value.otel
    if value.has_identity is not None:
        # Without a hash, any valid certificate counts, so a renewal changes neither this listener nor the readiness.
        documents["identity-readiness"] = _text({"required": value.has_identity})
    routes = [route for key, body in documents.items() for route in _routes(value, key, body)]
    config: Draft = {
        "virtual_hosts": [{"name": value.name, "domains": ["*"], "routes": routes}],
        "max_direct_response_body_size_bytes": wrap_value(
            max((len(body.encode()) for body in documents.values()), default=1)
        ),
    }
    manager = hcm.http_manager(value.name, config)
    manager["typed_config"]["internal_address_config"] = hcm.networks(hcm.LOOPBACK)
    if value.opa:
        serve_document(manager["typed_config"])
    if value.names is not None and value.asking is not None:
        _add_name_request_route(manager["typed_config"])
    draft: Draft = {
        "name": value.name,
        "address": {"pipe": {"path": value.socket}},
        "filter_chains": [{"filters": [manager]}],
    }
    if value.unified:
        draft["stat_prefix"] = value.name
    listener = encode_draft(LISTENER, draft)
    if value.names is None or value.asking is None:
        return listener
    # The names that the runner has asked for change the listener, but neither of these hashes.
    settings = version_of(_text([value.metrics, value.otel, value.opa, value.labels]).encode())
    hostnames = version_of(_records(loaded_names(ctx, value.names, value.asking._replace(names=()))).encode())
    return with_version(LISTENER, listener, _VERSION_MARK.join((listener.version, settings, hostnames)))


def has_same_settings(before: str, after: str, *, loads_more: bool) -> bool:
    """Return whether two versions of the runner's configuration listener differ only in on-demand DNS names.

    Args:
        loads_more: The later one has further destinations, so the host names cannot be compared.
    """
    compared = slice(1, 2 if loads_more else 3)
    return (
        _VERSION_MARK in after
        and before.split(_VERSION_MARK)[compared] == after.split(_VERSION_MARK)[compared]
    )


def _add_name_request_route(manager: Draft) -> None:
    """Add the route through which the runner requests a DNS name on demand.

    Envoy subscribes to the cluster that a request header names, and the control plane responds by updating `/dns`.
    """
    source = {"odcds": {"source": holding.SOURCE, "timeout": duration_ns(1_000_000)}}
    hcm.insert_http_filter(manager, named_extension("envoy.filters.http.on_demand", _ON_DEMAND, source))
    is_name_request = {
        "name": _NAME_REQUEST_HEADER,
        "string_match": {"prefix": f"{demand_requests.PREFIX}{demand_requests.NAME}:"},
    }
    route = {
        "match": {"path": "/dns/question", "headers": [is_name_request]},
        "route": {"cluster_header": _NAME_REQUEST_HEADER},
    }
    manager["route_config"]["virtual_hosts"][0]["routes"].append(route)


def _routes(value: Dynamic, key: str, body: str) -> Iterator[Draft]:
    path = f"/{key}"
    name = f"{value.name}_{key}" if value.unified else f"{value.name}:{path}"
    tag = hashlib.sha256(body.encode()).hexdigest()
    known = {"name": "If-None-Match", "string_match": {"exact": tag}}
    unchanged: Draft = {"match": {"path": path, "headers": [known]}, "direct_response": {"status": 304}}
    yield unchanged | ({"name": f"{name}_not_modified"} if value.unified else {})
    yield {
        "name": name,
        "match": {"path": path},
        "direct_response": {"status": 200, "body": {"inline_string": body}},
        "response_headers_to_add": [{"header": {"key": "Etag", "value": tag}}],
    }


# --- documents -----------------------------------------------------------------------------------


def _names_document(ctx: Context, value: Dynamic, names: Names) -> str:
    rest = f'"ttl":{DNS_TTL_S},"extraLabels":{_text(dict(value.labels))}'
    if value.lists_stopped and (stopped := stopped_services(ctx, names, value.asking)):
        rest += f',"stoppedServices":{_text(stopped)}'
    if value.asking is None:
        return f'{{"records":{name_records(ctx, names)},{rest}}}'
    records = _records(loaded_names(ctx, names, value.asking))
    on_demand = _text({"domains": DOMAINS_ON_DEMAND, "asked": value.asking.names})
    return f'{{"records":{records},{rest},"onDemand":{on_demand}}}'


@derivation
def name_records(ctx: Context, names: Names) -> str:
    """Return the DNS records for destinations as a JSON list. It is memoized because it is long and widely shared."""
    return _records(addresses_by_name(ctx, names))


def _records(by_name: Iterable[tuple[str, tuple[str, ...]]]) -> str:
    return _text([{"name": name, "ips": list(addresses)} for name, addresses in by_name])


def name_labels(facts: DataplaneFacts) -> Pairs:
    """Return the labels for the runner's DNS metrics."""
    known = dict(facts.labels)
    labels = {label: known.get(key, "") for label, key in _LABELS_OF_NAMES.items()} | {"mesh": facts.mesh}
    return tuple((label, labels[label]) for label in sorted(labels) if labels[label])


def metric_document(
    proxy: KindConfigs,
    facts: DataplaneFacts,
    work_dir: str,
    *,
    unified: bool = False,
    piped: Container[str] = (),
    counts_traffic: bool = False,
) -> str:
    """Return the `/meshmetric` JSON document, which tells the runner which metrics to expose, and to whom.

    Returns "" without a MeshMetric backend.

    Args:
        piped: The collector endpoints to omit, because the `/otel` document covers them.
        counts_traffic: Whether Envoy keeps traffic statistics for the control plane, which are then excluded.
    """
    config = config_of(meshmetric.KIND, proxy)
    if config is None or not config.backends:
        return ""
    # A zone proxy has no application beside it.
    applications = [] if facts.is_zone_proxy else config.applications or ()
    sidecar = None if config.sidecar is None else _sidecar(config.sidecar)
    if counts_traffic:
        sidecar = sidecar or {}
        own = {"type": "Prefix", "match": f"envoy_{STAT_SCOPE}_"}
        sidecar.setdefault("profiles", {}).setdefault("exclude", []).append(own)
    metrics = {
        "applications": [_application(found) for found in applications] or None,
        "backends": list(_backends(config.backends, work_dir, piped)),
        "sidecar": sidecar,
        "extraLabels": extra_labels(facts, unified=unified),
    }
    return _text({"observability": {"metrics": metrics}})


def _text(document: Any) -> str:
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False)


def _application(application: Any) -> dict[str, Any]:
    document = {
        "name": application.name,
        "address": application.address,
        "port": application.port,
        "path": application.path,
    }
    return {key: value for key, value in document.items() if value is not None}


def _backends(found: Iterable[Any], work_dir: str, piped: Container[str]) -> Iterator[dict[str, Any]]:
    """Yield the `/meshmetric` backends: one for all Prometheus scrapers, and one per OpenTelemetry collector."""
    backends = list(found)
    if any(backend.type == "Prometheus" for backend in backends):
        yield {"type": "Prometheus"}
    for backend in (candidate for candidate in backends if candidate.type == "OpenTelemetry"):
        if backend.open_telemetry.endpoint in piped:
            continue
        collector = otel_collector(backend.open_telemetry.endpoint)
        name = collector.name
        refresh = backend.open_telemetry.refresh_interval
        push = {
            "endpoint": f"{work_dir}/kuma-otel-{name}"[:SOCKET_STEM_CHARS_MAX] + ".sock",
            "refreshInterval": _REFRESH if refresh is None else canonical(refresh),
        }
        if collector.over_http:
            push["path"] = collector.signal_path("metrics")
        yield {"type": backend.type, "name": name, "openTelemetry": push}


def _selector(selector: meshmetric.Selector) -> dict[str, str]:
    is_invalid = selector.type == "Regex" and regexes.pattern_error(selector.match)
    return {"type": selector.type, "match": regexes.NOTHING if is_invalid else selector.match}


def _sidecar(sidecar: Any) -> dict[str, Any]:
    document: dict[str, Any] = {}
    if sidecar.profiles is not None:
        profiles: dict[str, Any] = {}
        if sidecar.profiles.append_profiles is not None:
            profiles["appendProfiles"] = [{"name": p.name} for p in sidecar.profiles.append_profiles]
        for side in ("exclude", "include"):
            selectors = getattr(sidecar.profiles, side)
            if selectors is not None:
                profiles[side] = [_selector(selector) for selector in selectors]
        document["profiles"] = profiles
    if sidecar.include_unused is not None:
        document["includeUnused"] = sidecar.include_unused
    return document


def _role(facts: DataplaneFacts) -> str:
    if facts.gateway:
        return "gateway"
    kinds = {listener.kind for listener in facts.listeners}
    if kinds == {"ZoneIngress", "ZoneEgress"}:
        return "zone-proxy"
    return {"ZoneIngress": "zone-ingress", "ZoneEgress": "zone-egress"}[kinds.pop()] if kinds else "sidecar"


def tag_labels(tags: Pairs) -> dict[str, str]:
    """Convert tags to metric labels. Each tag also gets a plural label with all its values: `versions=",v1,v2,"`.

    Args:
        tags: Must be sorted, so that a tag `versions` takes precedence over the plural of `version`.
    """
    values: dict[str, list[str]] = {}
    for key, value in tags:
        values.setdefault(key, []).append(value)
    labels = {}
    for key, tag_values in values.items():
        labels[_NOT_IN_LABELS.sub("_", key)] = tag_values[0]
        labels[_NOT_IN_LABELS.sub("_", f"{key}s")] = f",{','.join(tag_values)},"
    return labels


def extra_labels(facts: DataplaneFacts, *, unified: bool) -> dict[str, str]:
    """Return the labels of all metrics: the identity of the proxy, and unless names are unified, its tags."""
    labels = {"kuma.proxy_role": _role(facts), "mesh": facts.mesh, "zone": facts.zone}
    workload = "" if facts.is_zone_proxy else dict(facts.labels).get(WORKLOAD, "")
    if workload:
        labels["kuma.workload"] = workload
    if not unified:
        labels = tag_labels(facts.tags) | labels | {"dataplane": facts.name}
        if not workload:
            labels["service"] = facts.service
    return {key: labels[key] for key in sorted(labels)}
