"""Documents of proxies and their insights."""

from typing import Any

from chaos.stored_resources import view_of
from mesh.analysis.topology import Topology, topology_of
from mesh.proxies.capabilities import DELTA, runner_flags
from raftmesh_base.json_types import Json

MESH = {"type": "Mesh", "name": "default"}
NOON = "2026-05-04T12:00:00Z"
REJECTED = {
    "rejections": [{"type": "envoy.config.listener.v3.Listener", "name": "in", "message": "bad filter"}]
}


def proxy(name: str, **states: str) -> Json:
    """A Dataplane with an inbound for each service=state."""
    inbounds = [
        {"port": 80 + n, "state": state, "tags": {"kuma.io/service": service}}
        for n, (service, state) in enumerate(states.items())
    ]
    networking = {"address": "10.0.0.1", "inbound": inbounds}
    return {"type": "Dataplane", "mesh": "default", "name": name, "networking": networking}


def insight(name: str, **stream: Any) -> Json:
    """The insight of a proxy that connected at NOON."""
    streams = [{"id": "1", "connectTime": NOON, **stream}]
    return {"type": "DataplaneInsight", "mesh": "default", "name": name, "subscriptions": streams}


def runner_insight(name: str, release: str, *, is_own: bool = True, **stream: Any) -> Json:
    """The insight of a proxy that our runner of a release has started, or else kuma-dp."""
    metadata = {"features": runner_flags({}) if is_own else [DELTA]}
    return insight(name, version={"kumaDp": {"version": release}}, **stream) | {"metadata": metadata}


def timeout(name: str, duration: str, to: str = "") -> Json:
    """A MeshTimeout for connections to one service, or to all."""
    target = {"kind": "MeshService", "name": to} if to else {"kind": "Mesh"}
    spec = {"to": [{"targetRef": target, "default": {"connectionTimeout": duration}}]}
    return {"type": "MeshTimeout", "mesh": "default", "name": name, "spec": spec}


def mesh_service(name: str, **spec: Any) -> Json:
    """A MeshService that selects the tag of its name, unless `spec` says otherwise."""
    selecting = {"selector": {"dataplaneTags": {"kuma.io/service": name}}, "ports": [{"port": 80}]}
    return {"type": "MeshService", "mesh": "default", "name": name, "spec": selecting | spec}


def topology(*documents: Json) -> Topology:
    """That of the zone `east`."""
    return topology_of(view_of([MESH, *documents], "east"), "east")
