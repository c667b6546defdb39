"""A zone whose proxies report under a clock of the test: `web` and `job` may call `api` and `db`."""

from typing import Any

from chaos.builders import MTLS, TRANSPARENT, dataplane, mesh, mesh_service, policy
from chaos.traffic_reports import encode_report
from cp.runtime.settings.schema import Config
from cp.write.impact import Derivation
from mesh.resource import ResourceKey
from mesh.view import Change
from observe.traffic.counting.collector import Collector
from observe.traffic.edges import Query, encode_part
from observe.traffic.ended_calls import EndedCall, ending_calls
from observe.traffic.reachability import Reachability
from observe.traffic.summary import Summary, summarise
from raftmesh_base.json_types import Json
from tests.support.xds.envoy.worlds import view_of
from xds.config_source import NodeInfo
from xds.server.load_reports import Load, LoadHandle
from xds.server.stat_reports import Report, decode_report

START = 1_800_000_000.0  # a full minute
API, DB = "default_api___msvc_80", "default_db___msvc_80"
HTTP = {"kuma.io/protocol": "http"}


def identities(*names: str) -> list[Json]:
    return [{"spiffeID": {"type": "Exact", "value": f"spiffe://default/{name}"}} for name in names]


def allowing(*names: str, **more: Any) -> Json:
    return policy("MeshTrafficPermission", "all", rules=[{"default": {"allow": identities(*names), **more}}])


def routed(to: str) -> Json:
    """Requests for `api` go to another service."""
    rule = {
        "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
        "default": {"backendRefs": [{"kind": "MeshService", "name": to, "port": 80}]},
    }
    return policy(
        "MeshHTTPRoute", "api", to=[{"targetRef": {"kind": "MeshService", "name": "api"}, "rules": [rule]}]
    )


DOCUMENTS = (
    mesh(mtls=MTLS, meshServices={"mode": "Exclusive"}),
    allowing("web", "job"),
    dataplane("web", address="10.0.0.1", networking=TRANSPARENT, tags={"version": "v1"}),
    dataplane("job", address="10.0.0.2", networking=TRANSPARENT),
    dataplane("api", address="10.0.0.3", tags=HTTP),
    dataplane("next", address="10.0.0.4", tags=HTTP),
    dataplane("db", address="10.0.0.5"),
    mesh_service("api", vip="241.0.0.1"),
    mesh_service("next", vip="241.0.0.2"),
    mesh_service("empty", vip="241.0.0.3"),
    mesh_service("db", protocol="tcp", vip="241.0.0.4"),
)


def load(cluster: str, succeeded: int = 30, failed: int = 0, zone: str = "") -> Load:
    return cluster, zone, succeeded + failed, succeeded, failed, 0


class Zone:
    """more: documents that are added, or replace those of their name."""

    def __init__(self, *more: Json) -> None:
        self.view = view_of({(each["type"], each["name"]): each for each in (*DOCUMENTS, *more)}.values())
        self.now = START
        self.collector = Collector(Config(), lambda: self.view, lambda: self.now)
        self.reporters: dict[str, LoadHandle] = {}

    def report(self, seconds: float = 30, **loads: list[Load]) -> None:
        """Let time pass; then each named proxy reports."""
        self.now += seconds
        for name, own in loads.items():
            if name not in self.reporters:
                self.reporters[name] = self.collector.connect(f"default.{name}")
            self.reporters[name].report(seconds, iter(own))

    def count(self, seconds: float = 15, **reports: Report) -> None:
        """Let time pass; then each named proxy sends its statistics."""
        self.now += seconds
        for name, report in reports.items():
            self.collector.receive(NodeInfo(f"default.{name}"), seconds, decode_report(encode_report(report)))

    def summary(self, window_s: float = 0, **more: Any) -> Summary:
        query = Query(START, window_s=window_s, **more)
        return summarise(query, {"n1": [encode_part(self.collector.respond(query))]}, self.now)

    def reachability(self) -> Reachability:
        return Reachability(self.view, Derivation(self.view, Config()).paths(["default"]), "default")

    def ended_by(self, *written: Json | tuple[str, str]) -> set[str]:
        """The calls that end if documents are applied, and (kind, name) are deleted."""
        calls = self.calls_ended_by(*written)
        return {f"{source.name} {target.name} {reason}" for (source, target), _, reason, _ in calls}

    def calls_ended_by(self, *written: Json | tuple[str, str]) -> list[EndedCall]:
        changes: list[Change] = [
            (each.key, each) for each in view_of(d for d in written if isinstance(d, dict))
        ]
        changes += [
            (ResourceKey(each[0], "default", each[1]), None) for each in written if isinstance(each, tuple)
        ]
        paths = Derivation(self.view, Config()).impact(changes, ["default"]).paths
        assert paths is not None, "no proxy changes"
        after, _ = self.view.with_changes(2, changes)
        old, new = Reachability(self.view, paths[0], "default"), Reachability(after, paths[1], "default")
        return list(ending_calls(self.summary(), old, new))
