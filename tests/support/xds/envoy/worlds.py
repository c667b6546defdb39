"""The xDS node of a proxy, and its snapshot as JSON."""

from collections.abc import Iterable
from typing import Any

from chaos.proxy_nodes import OWN, ProxyKind
from chaos.stored_resources import resource as resource
from chaos.stored_resources import view_of as view_of
from raftmesh_base.json_types import Json
from tests.support.xds.envoy.collected import keep
from xds import proto
from xds.config_source import NodeInfo
from xds.engine import Engine
from xds.envoy.plans.sidecar import sidecar_plan
from xds.model.inputs.client import Client
from xds.types import ROUTE, Encoded, Snapshot


def node(
    name: str, *, mesh: str = "default", kind: ProxyKind = OWN, features: Iterable[str] = (), **metadata: Any
) -> NodeInfo:
    """The node of a proxy, whose runner also announces these features."""
    return NodeInfo(
        f"{mesh}.{name}", metadata=kind.announcing(*features).metadata | {"accessLogDir": "/"} | metadata
    )


def derive_snapshot(engine: Engine, mesh: str, name: str, client: Client) -> Snapshot | None:
    """The resources in a proxy's plan, without its certificates; None if its Dataplane or Mesh does not exist."""
    plan = engine.get(sidecar_plan, mesh, name, client)
    if plan is None:
        return None
    result: dict[str, dict[str, Encoded]] = {}
    for item in (*plan.items, *(item for group in plan.groups for item in engine.result(group))):
        if (encoded := engine.result(item.query)) is not None:
            result.setdefault(item.type_url, {}).setdefault(item.name, encoded)
    return result


def rendered(snapshot: Snapshot | None) -> Json:
    """A snapshot as the JSON that `_config` shows: type URL without prefix -> name -> resource."""
    assert snapshot is not None
    keep(snapshot)
    result: Json = {}
    for type_url, resources in snapshot.items():
        for name in resources:
            message = proto.parse(proto.msg_of_url(type_url), resources[name].body)
            result.setdefault(type_url, {})[name] = proto.to_json(message)
    return result


def route_config(config: Json, manager: Json) -> Json:
    """The routes of an HTTP connection manager in a rendered snapshot, whether they are inline or come by RDS."""
    return config[ROUTE][manager["rds"]["routeConfigName"]] if "rds" in manager else manager["routeConfig"]


def policy_logs(holder: Json) -> list[Json]:
    """The access logs of a filter, without the loggers that count traffic or serve `tap`."""
    return [
        log
        for log in holder.get("accessLog", [])
        if log["name"] != "envoy.access_loggers.stats"
        and log["typedConfig"].get("commonConfig", log["typedConfig"]).get("logName") != "tap"
    ]


def dns_type(cluster: Json) -> str:
    """Whether a rendered cluster has one endpoint for all addresses of a name, LOGICAL_DNS, or is STRICT_DNS."""
    is_logical = cluster["clusterType"]["typedConfig"].get("allAddressesInSingleEndpoint")
    return "LOGICAL_DNS" if is_logical else "STRICT_DNS"
