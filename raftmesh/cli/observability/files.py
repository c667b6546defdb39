"""The contents of the files that `raftmesh install observability` writes.

Only files are written, because users have their own Prometheus. A query for a renamed metric would silently show an
empty graph, so a test runs them all against a real mesh.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from importlib import resources
from pathlib import Path

import yaml

from raftmesh.cli.observability.grafana import DATASOURCE_UID, dashboards
from raftmesh_base.json_types import Json

TOKEN_FILE = "prometheus/token"
SCRAPE_INTERVAL = "15s"
# Grafana computes rates over four times this. Traffic counters only move with each report, every 15 s.
DATA_INTERVAL = "30s"


@dataclass(frozen=True, slots=True)
class Setup:
    """The inputs for the generated monitoring files.

    Attributes:
        directory: The absolute output directory.
        name: The control plane's name, for the label `control_plane`.
        replicas: The HOST:PORT of the diagnostics servers that Prometheus asks for the cluster's members.
        discovery: The URLs at which Prometheus discovers proxies; empty for a control plane without proxies.
        otlp_backend: The URL to which the collector forwards; "" to log instead.
    """

    directory: Path
    name: str
    mesh: str
    replicas: Sequence[str]
    discovery: Sequence[str]
    prometheus_url: str
    collector_address: str
    otlp_backend: str


def contents(setup: Setup) -> dict[str, str]:
    """Return the text of each file, by its path in the directory."""
    source = {"name": "raftmesh", "uid": DATASOURCE_UID, "type": "prometheus", "access": "proxy"}
    server = {"url": setup.prometheus_url, "jsonData": {"timeInterval": DATA_INTERVAL}}
    path = str(setup.directory / "grafana" / "dashboards")
    provider = {"name": "raftmesh", "folder": "raftmesh", "type": "file", "options": {"path": path}}
    documents = {
        "prometheus/prometheus.yaml": _prometheus(setup),
        "grafana/provisioning/datasources/raftmesh.yaml": {"apiVersion": 1, "datasources": [source | server]},
        "grafana/provisioning/dashboards/raftmesh.yaml": {"apiVersion": 1, "providers": [provider]},
        "otel-collector.yaml": _collector(setup),
        "meshmetric.yaml": _mesh_metric(setup.mesh),
    }
    return {
        **{name: yaml.safe_dump(document, sort_keys=False) for name, document in documents.items()},
        "prometheus/alerts.yaml": resources.files(__package__).joinpath("alerts.yaml").read_text("utf-8"),
        **{
            f"grafana/dashboards/{name}.json": json.dumps(dashboard, indent=2) + "\n"
            for name, dashboard in dashboards().items()
        },
    }


def _prometheus(setup: Setup) -> Json:
    # Every replica lists all members and all proxies; Prometheus scrapes targets with equal labels once.
    members = [
        {"url": f"http://{replica}/replicas", "refresh_interval": SCRAPE_INTERVAL}
        for replica in setup.replicas
    ]
    # A target that the user adds for another control plane keeps its own label.
    named = {
        "source_labels": ["control_plane"],
        "regex": "",
        "target_label": "control_plane",
        "replacement": setup.name,
    }
    jobs: list[Json] = [{"job_name": "raftmesh", "http_sd_configs": members, "relabel_configs": [named]}]
    if setup.discovery:
        # Prometheus 2.42 does not apply the default of `type` in `http_sd_configs`.
        token_file = str(setup.directory / TOKEN_FILE)
        servers = [
            {
                "url": f"{url}/targets",
                "refresh_interval": SCRAPE_INTERVAL,
                "authorization": {"type": "Bearer", "credentials_file": token_file},
            }
            for url in setup.discovery
        ]
        labels = [
            {"action": "labelmap", "regex": "__meta_kuma_(mesh|service|dataplane)"},
            {"target_label": "control_plane", "replacement": setup.name},
        ]
        jobs.append({"job_name": "raftmesh-proxies", "http_sd_configs": servers, "relabel_configs": labels})
    intervals = {"scrape_interval": SCRAPE_INTERVAL, "evaluation_interval": SCRAPE_INTERVAL}
    return {"global": intervals, "rule_files": ["alerts.yaml"], "scrape_configs": jobs}


def _collector(setup: Setup) -> Json:
    """Return the OpenTelemetry Collector configuration, using only components that every distribution has."""
    backend = {
        "endpoint": setup.otlp_backend,
        "tls": {"insecure": setup.otlp_backend.startswith("http:")},
        "sending_queue": {"batch": {}},
    }
    exporters: Json = {"otlp_grpc": backend} if setup.otlp_backend else {"debug": {"verbosity": "normal"}}
    processors = {"memory_limiter": {"check_interval": "1s", "limit_mib": 512}}
    pipelines = {
        signal: {"receivers": ["otlp"], "processors": list(processors), "exporters": list(exporters)}
        for signal in ("traces", "metrics", "logs")
    }
    return {
        "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": setup.collector_address}}}},
        "processors": processors,
        "exporters": exporters,
        "service": {"pipelines": pipelines},
    }


def _mesh_metric(mesh: str) -> Json:
    """Return a MeshMetric that exposes the proxies' metrics to Prometheus.

    It includes counters that are still 0, because `rate` misses the first failures of a series that starts with them.
    """
    backend = {"type": "Prometheus", "prometheus": {"port": 5670, "path": "/metrics"}}
    return {
        "type": "MeshMetric",
        "mesh": mesh,
        "name": "prometheus",
        "spec": {"default": {"sidecar": {"includeUnused": True}, "backends": [backend]}},
    }
