"""Keeps a Deployment and a Service for each MeshGatewayInstance.

Both have the instance as their owner, so Kubernetes deletes them with it. They are only written when what is derived
from the instance changes, so `kubectl rollout restart` and autoscalers are not undone.
"""

import json
from collections.abc import Iterable
from typing import Final

from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.settings.schema import Config
from dp.runner import READINESS_PORT
from kube.api.cluster import Cluster
from kube.api.objects import NAMESPACE, SERVICE, ApiKind, Ref, Watch
from kube.api.owned import Owner, write_owned
from kube.injection import containers, keys
from kube.injection.injector import mesh_name
from kube.injection.trust import control_plane_ca
from kube.resources.gateway_instances import GATEWAY_INSTANCE, InstanceSpec, spec_of
from kube.source.translation import Condition, with_conditions
from mesh.kinds.proxies.pods import service_tag
from mesh.policy.matching.proxy import gateway_for
from mesh.policy.metadata import Meta
from mesh.resource import MESH, SERVICE_TAG, ZONE, ResourceKey
from mesh.view import View
from raftmesh_base.json_types import Json

DEPLOYMENT: Final = ApiKind("apps", "v1", "Deployment", "deployments")
OF_INSTANCE: Final = "raftmesh.io/gateway-instance"
_STOP_S: Final = 10  # after the drain
INSTANCES: Watch[Json] = Watch(GATEWAY_INSTANCE, dict, optional=True)
_OWNED: tuple[Watch[Json], ...] = tuple(
    Watch(kind, dict, labels=OF_INSTANCE, keep=lambda found: found.get("status") or {})
    for kind in (DEPLOYMENT, SERVICE)
)


def tags_of(instance: Json, spec: InstanceSpec) -> dict[str, str]:
    """Return the Dataplane tags of a MeshGatewayInstance's pods, by which a MeshGateway selects them."""
    return {
        SERVICE_TAG: service_tag(instance["metadata"]["name"], instance["metadata"]["namespace"]),
        **spec.tags,
    }


def admin_port(config: Config) -> int:
    """Return the port of Envoy's admin interface in a gateway's pod, unless an annotation names another."""
    return config.bootstrap_server.params.admin_port or 9901


def service_of(instance: Json, spec: InstanceSpec, ports: Iterable[int]) -> Json:
    """Return the manifest of the Service that exposes a MeshGatewayInstance's pods at the given ports. Pure."""
    added, is_node_port = spec.service_template.metadata, spec.service_type == "NodePort"
    return {
        "metadata": {"labels": added.labels, "annotations": {**added.annotations, keys.GATEWAY: "builtin"}},
        "spec": {
            "type": spec.service_type,
            "selector": {"app": instance["metadata"]["name"]},
            "ports": [
                {"name": str(port), "port": port} | ({"nodePort": port} if is_node_port else {})
                for port in dict.fromkeys(ports)
            ],
            "loadBalancerIP": spec.service_template.spec.load_balancer_ip,
        },
    }


def deployment_of(instance: Json, spec: InstanceSpec, mesh: str, config: Config, ca: str) -> Json:
    """Return the Deployment manifest for a MeshGatewayInstance's proxy pods. Pure. Raises Refused.

    The pods meet the Pod Security level `restricted`.
    """
    added, pod, selector = (
        spec.pod_template.metadata,
        spec.pod_template.spec,
        {"app": instance["metadata"]["name"]},
    )
    values = keys.read_annotations({**(instance["metadata"].get("annotations") or {}), **added.annotations})
    admin = values.get(keys.ADMIN_PORT) or admin_port(config)
    ports = containers.Ports(0, 0, 0, admin, READINESS_PORT, 0, 0)
    url = containers.control_plane_url(config)
    plan = containers.Plan(config.runtime.kubernetes.injector, values, ports, mesh, url, ca)
    container: Json = containers.sidecar(plan) | {"name": "kuma-gateway"}
    del container["lifecycle"]  # SIGTERM drains, unless the hook has begun that
    container["resources"] = container["resources"] if spec.resources is None else spec.resources
    is_read_only = pod.container.security_context.read_only_root_filesystem
    container["securityContext"]["readOnlyRootFilesystem"] = is_read_only
    tags = json.dumps(tags_of(instance, spec), sort_keys=True)
    template = {
        "metadata": {
            "labels": {**added.labels, **selector, MESH: mesh, keys.INJECTION: "disabled"},
            "annotations": added.annotations
            | containers.safe_to_evict(added.annotations, containers.volumes(plan))
            | {keys.GATEWAY: "builtin", keys.TAGS: tags, keys.ADMIN_PORT: str(admin)},
        },
        "spec": {
            "serviceAccountName": pod.service_account_name,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "terminationGracePeriodSeconds": int(plan.drain_time_s) + _STOP_S,
            "securityContext": {
                "fsGroup": pod.security_context.fs_group,
                "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}],
            },
            "containers": [container],
            "volumes": containers.volumes(plan),
        },
    }
    wanted = {"replicas": spec.replicas, "selector": {"matchLabels": selector}, "template": template}
    return {"metadata": {"labels": {}, "annotations": {}}, "spec": wanted}


def _readiness(service: Json, deployment: Json) -> Condition:
    if not (deployment.get("status") or {}).get("availableReplicas"):
        return Condition(
            "Ready", False, "DeploymentNotAvailable", "no pod is ready; see the Events of the pods"
        )
    if service["spec"]["type"] == "LoadBalancer" and not _balancer(service):
        return Condition("Ready", False, "LoadBalancerAddressNotReady", "its Service has no address yet")
    return Condition("Ready", True, "Ready")


def _balancer(service: Json) -> Json | None:
    return (service.get("status") or {}).get("loadBalancer") or None


class Gateways:
    """Reconciles the Deployment, Service and status of each MeshGatewayInstance."""

    def __init__(self, context: Context) -> None:
        cluster = context.services.get(Cluster)
        self._config, self._api = context.config, cluster.api
        watched = [cluster.watch(watch, context.on_stop) for watch in (INSTANCES, *_OWNED)]
        self._instances = watched[0]
        for objects in watched:
            context.on_stop(objects.subscribe(lambda ref, old, new: context.enqueue(ref)))

    def keys(self, view: View) -> Iterable[Ref]:
        return self._instances.refs()

    def of_gateway(self, key: ResourceKey, view: View) -> Iterable[Ref]:
        return self._instances.refs()

    async def reconcile(self, ref: Ref, view: View, now: float) -> None:
        """Update a MeshGatewayInstance's Deployment, Service and status.

        Raises ApiFailure and OSError, which cause a retry.
        """
        instance = self._instances.get(*ref)
        if instance is None or instance["metadata"].get("deletionTimestamp"):
            return
        before = instance.get("status") or {}
        try:
            ready, balancer = await self._provide(instance, view)
        except (ValueError, keys.Refused) as error:
            ready, balancer = Condition("Ready", False, "Invalid", str(error)), before.get("loadBalancer")
        conditions = with_conditions(before.get("conditions"), [ready], instance["metadata"]["generation"])
        if (conditions, balancer) != (before.get("conditions"), before.get("loadBalancer") or None):
            status = {"conditions": conditions, "loadBalancer": balancer}
            await self._api.patch(GATEWAY_INSTANCE, *ref, {"status": status}, "status")

    async def _provide(self, instance: Json, view: View) -> tuple[Condition, Json | None]:
        """Write the Deployment and Service, and return the `Ready` condition and the load balancer's status.

        Without a MeshGateway both are left unchanged, because it may only be being renamed.
        """
        config, spec = self._config, spec_of(instance)
        namespace = await self._api.get(NAMESPACE, "", instance["metadata"]["namespace"]) or {}
        mesh, zone = mesh_name(instance, namespace.get("metadata", {})), {ZONE: config.multizone.zone.name}
        tags = tags_of(instance, spec) | zone
        if (gateway := gateway_for(view, Meta("Dataplane", mesh, "", zone), tags)) is None:
            message = (
                f"no MeshGateway of the mesh {mesh!r} selects {SERVICE_TAG}: {tags[SERVICE_TAG]}; create one"
            )
            return Condition("Ready", False, "NoGatewayMatched", message), None
        ports = (listener["port"] for listener in (gateway.spec.get("conf") or {}).get("listeners") or ())
        pods = deployment_of(instance, spec, mesh, config, control_plane_ca(config))
        metadata = instance["metadata"]
        owner = Owner(
            GATEWAY_INSTANCE, Ref(metadata["namespace"], metadata["name"]), metadata["uid"], OF_INSTANCE
        )
        service = await write_owned(
            self._api, SERVICE, metadata["name"], owner, service_of(instance, spec, ports)
        )
        deployment = await write_owned(self._api, DEPLOYMENT, metadata["name"], owner, pods)
        return _readiness(service, deployment), _balancer(service)


CONTROLLER: Controller[Ref] = Controller(
    name="gateway-instances",
    mode="zone",
    enabled=lambda config: config.runtime.kubernetes.gateway_instances,
    state=Gateways,
    watches={"MeshGateway": Gateways.of_gateway},
    resync=Gateways.keys,
    resync_s=60.0,
    reconcile=Gateways.reconcile,
    needs_current_view=True,
)
