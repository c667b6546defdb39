"""The demo's clusters with services by tags, as in Kuma 2.14 (`meshServices.mode: Disabled`), for tests and benchmarks.

In such a mesh the control plane generates no MeshServices, so the log only holds what a test has written, and proxies
can call each other without further resources.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from mesh.formats import yaml_loader
from raftmesh.demo import cluster, local, proxies, scenario, zones

_BACKEND = {"kuma.io/service": "backend"}
MESH_DOCUMENT = {key: value for key, value in zones.MESH_DOCUMENT.items() if key != "meshServices"}
PERMISSION: dict[str, Any] = zones.PERMISSION | {
    "spec": {
        "targetRef": {"kind": "Mesh"},
        "from": [{"targetRef": {"kind": "Mesh"}, "default": {"action": "Allow"}}],
    }
}


class Cluster(cluster.Cluster):
    """A cluster whose default mesh has services by tags."""

    def __init__(
        self,
        directory: Path,
        names: Sequence[str],
        ports: Iterator[int],
        settings: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(directory, names, ports, settings)
        _tag_default_mesh(self)


class LocalMesh(local.LocalMesh):
    """The demo mesh with services by tags."""

    def __init__(self, directory: Path, *, ports: Sequence[int], keep: bool = False) -> None:
        super().__init__(directory, ports=ports, keep=keep)
        _tag_default_mesh(self.cluster)
        for service in self.services:
            _tag_service(service)


class LocalZones(zones.LocalZones):
    """The demo's zones with services by tags."""

    DOCUMENTS = (MESH_DOCUMENT, PERMISSION)

    def __init__(self, directory: Path, **options: Any) -> None:
        super().__init__(directory, **options)
        for zone in self.zones:
            _tag_service(zone.service)


def dataplane(
    name: str, service: str, version: str, inbound: int, port: int, outbound: int | None
) -> dict[str, Any]:
    """As in raftmesh/demo/proxies.py."""
    return _tagged(proxies.dataplane(name, service, version, inbound, port, outbound))


def make_service(*arguments: Any) -> proxies.Service:
    """As in raftmesh/demo/proxies.py."""
    return _tag_service(proxies.make_service(*arguments))


def route_to(version: str) -> dict[str, Any]:
    """A MeshHTTPRoute that sends every request for `backend` to the instances with one `version` tag."""
    route = scenario.route_to(version)
    backend = {"kind": "MeshServiceSubset", "name": "backend", "tags": {"version": version}, "weight": 100}
    route["spec"]["to"][0]["rules"][0]["default"]["backendRefs"] = [backend]
    return route


def _tagged(document: dict[str, Any]) -> dict[str, Any]:
    version = document.pop("labels")["version"]
    for inbound in document["networking"]["inbound"]:
        del inbound["name"]
        inbound["tags"]["version"] = version
    for outbound in document["networking"].get("outbound", ()):
        del outbound["backendRef"]
        outbound["tags"] = dict(_BACKEND)
    return document


def _tag_service(service: proxies.Service) -> proxies.Service:
    path = service.token_path.with_suffix(".yaml")
    path.write_text(yaml.safe_dump(_tagged(yaml_loader.load(path.read_text())), sort_keys=False))
    return service


def _tag_default_mesh(control_plane: cluster.Cluster) -> None:
    for replica in control_plane.replicas:
        config = yaml_loader.load(replica.config_path.read_text())
        config["defaults"] = {"meshServicesMode": "Disabled"} | config.get("defaults", {})
        replica.config_path.write_text(yaml.safe_dump(config, sort_keys=False))
