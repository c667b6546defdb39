"""Provides a Deployment, a Service and a ServiceAccount for each Gateway that has a MeshGateway.

They are those of a MeshGatewayInstance, and belong to the Gateway, so Kubernetes deletes them with it. The number of
replicas is never written: it belongs to `kubectl scale` or an autoscaler.
"""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.settings.schema import Config
from kube.api.client import ApiFailure
from kube.api.cluster import Cluster
from kube.api.objects import NAMESPACES, SERVICE, ApiKind, Event, Ref, Watch
from kube.api.owned import Owner, write_owned
from kube.gateway_api.attachment import mesh_of_gateway
from kube.gateway_api.objects import (
    CLASSES,
    GATEWAY,
    GATEWAYS,
    LABEL_CHARS_MAX,
    Gateway,
    GatewayClass,
    instance_name,
    mesh_gateway_name,
    shortened,
)
from kube.injection import keys
from kube.injection.gateways import DEPLOYMENT, deployment_of, service_of
from kube.injection.trust import control_plane_ca
from kube.pods.translators import SERVICES
from kube.resources.gateway_instances import spec_of
from kube.source.translation import Condition, Inputs
from mesh.documents.ownership import SOURCE_KIND
from mesh.kinds.proxies.meshgateway import MESH_GATEWAY
from mesh.kinds.proxies.pods import service_tag
from mesh.resource import SERVICE_TAG, ResourceKey
from mesh.view import View
from raftmesh_base.json_types import Json

SERVICE_ACCOUNT: Final = ApiKind("", "v1", "ServiceAccount", "serviceaccounts")
SERVICE_TYPE: Final = "raftmesh.io/service-type"
"""The annotation of a Gateway, or of its class, with the type of its Service."""
GATEWAY_NAME: Final = "gateway.networking.k8s.io/gateway-name"
_SERVICE_TYPES: Final = ("LoadBalancer", "ClusterIP")
_OF_GATEWAY: Final = "raftmesh.io/gateway"
_RESERVED_DOMAINS: Final = ("kuma.io/", "raftmesh.io/")


class Provided(NamedTuple):
    """The state of a Gateway's Deployment or Service.

    Attributes:
        gateway: The name of the Gateway that owns it.
        is_available: Whether the Deployment has an available pod.
        ports: The ports of the Service.
        addresses: The type and the value of each address at which clients reach the Service.
    """

    gateway: str
    is_available: bool = False
    ports: frozenset[int] = frozenset()
    addresses: tuple[tuple[str, str], ...] = ()


def _owner_name(document: Json) -> str:
    owners = document["metadata"].get("ownerReferences") or ()
    return next((owner["name"] for owner in owners if owner["kind"] == GATEWAY.kind), "")


def _deployment_state(document: Json) -> Provided:
    return Provided(_owner_name(document), bool((document.get("status") or {}).get("availableReplicas")))


def _service_state(document: Json) -> Provided:
    spec = document["spec"]
    if spec.get("type") == "LoadBalancer":
        balancer = (document.get("status") or {}).get("loadBalancer") or {}
        addresses = [
            (address_type, ingress[field])
            for ingress in balancer.get("ingress") or ()
            for field, address_type in (("ip", "IPAddress"), ("hostname", "Hostname"))
            if ingress.get(field)
        ]
    else:
        addresses = [("IPAddress", address) for address in spec.get("clusterIPs") or ()]
    ports = frozenset(port["port"] for port in spec.get("ports") or ())
    return Provided(_owner_name(document), ports=ports, addresses=tuple(addresses))


DEPLOYMENTS: Watch[Provided] = Watch(DEPLOYMENT, dict, labels=_OF_GATEWAY, keep=_deployment_state)
GATEWAY_SERVICES: Watch[Provided] = Watch(SERVICE, dict, labels=_OF_GATEWAY, keep=_service_state)


def class_problem(gateway_class: GatewayClass) -> str:
    """Return why a GatewayClass is invalid, or an empty string."""
    if gateway_class.spec.parameters_ref is not None:
        return f"spec.parametersRef: is not supported; use the annotation {SERVICE_TYPE}"
    return _service_type_problem(gateway_class)


def _service_type_problem(obj: Gateway | GatewayClass) -> str:
    if obj.metadata.annotations.get(SERVICE_TYPE, _SERVICE_TYPES[0]) in _SERVICE_TYPES:
        return ""
    return f"annotation {SERVICE_TYPE}: must be {' or '.join(_SERVICE_TYPES)}"


def gateway_problem(gateway: Gateway, gateway_class: GatewayClass) -> Condition | None:
    """Return a false `Accepted` condition if a Gateway or its class has invalid or unsupported settings; else None."""
    reason, message = next(_problems(gateway, gateway_class), ("", ""))
    return Condition("Accepted", False, reason, message) if reason else None


def _problems(gateway: Gateway, gateway_class: GatewayClass) -> Iterator[tuple[str, str]]:
    spec = gateway.spec
    if problem := class_problem(gateway_class):
        yield "InvalidParameters", f"its GatewayClass is invalid: {problem}"
    if problem := _service_type_problem(gateway):
        yield "InvalidParameters", problem
    if spec.infrastructure.parameters_ref is not None:
        yield "InvalidParameters", "spec.infrastructure.parametersRef: is not supported; remove it"
    # Such keys configure the proxy and its identity, and the right to write Gateways is not the right to run pods.
    for key in (*spec.infrastructure.labels, *spec.infrastructure.annotations):
        if any(domain in key for domain in _RESERVED_DOMAINS):
            yield (
                "InvalidParameters",
                f"spec.infrastructure: the key {key} is reserved for the mesh; remove it",
            )
    if any(
        address.get("value") or address.get("type", "IPAddress") != "IPAddress" for address in spec.addresses
    ):
        remedy = "ask the load balancer for one in spec.infrastructure.annotations"
        yield "UnsupportedAddress", f"spec.addresses: static addresses are not supported; {remedy}"
    if spec.tls.get("backend"):
        yield "Invalid", "spec.tls.backend: is not supported; the mesh's mTLS protects calls to backends"
    if (spec.allowed_listeners.get("namespaces") or {}).get("from", "None") != "None":
        yield "Invalid", "spec.allowedListeners: ListenerSets are not supported; remove it"


def name_conflict(inputs: Inputs, gateway: Gateway) -> str:
    """Return an error message if an unrelated Service has the name that a Gateway's Service needs; otherwise ""."""
    name = instance_name(gateway)
    service = inputs.get(SERVICES, gateway.metadata.namespace, name)
    if service is None or _OF_GATEWAY in service.labels:
        return ""
    return f"metadata.name: another Service has the name {name}; delete it, or rename the Gateway"


def proxy_tags(gateway: Gateway) -> dict[str, str]:
    """Return the tags of a Gateway's proxies, by which its MeshGateway selects them."""
    return {
        SERVICE_TAG: service_tag(instance_name(gateway), gateway.metadata.namespace),
        # A MeshGatewayInstance can have the same service, and its pods must not serve the routes of this Gateway.
        GATEWAY_NAME: shortened(gateway.metadata.name, LABEL_CHARS_MAX),
    }


def objects_of(
    gateway: Gateway, gateway_class: GatewayClass, mesh: str, ports: Iterable[int], config: Config, ca: str
) -> dict[ApiKind, Json]:
    """Return the ServiceAccount, Service and Deployment manifests for a valid Gateway, by kind, in creation order.

    Pure. Raises Refused.
    """
    name = instance_name(gateway)
    infrastructure = gateway.spec.infrastructure
    tags = proxy_tags(gateway)
    metadata = {
        "labels": infrastructure.labels | {GATEWAY_NAME: tags[GATEWAY_NAME]},
        "annotations": infrastructure.annotations,
    }
    annotations = gateway_class.metadata.annotations | gateway.metadata.annotations
    instance = {
        "metadata": {"name": name, "namespace": gateway.metadata.namespace},
        "spec": {
            "tags": tags,
            "serviceType": annotations.get(SERVICE_TYPE, _SERVICE_TYPES[0]),
            "serviceTemplate": {"metadata": metadata},
            # With a MeshIdentity, the service account is the gateway's identity, so no other workload may share it.
            "podTemplate": {"metadata": metadata, "spec": {"serviceAccountName": name}},
        },
    }
    spec = spec_of(instance)
    deployment = deployment_of(instance, spec, mesh, config, ca) | {"metadata": metadata}
    del deployment["spec"]["replicas"]
    return {
        SERVICE_ACCOUNT: {"metadata": metadata},
        SERVICE: service_of(instance, spec, ports),
        DEPLOYMENT: deployment,
    }


class GatewayDeployments:
    """Reconciles the Deployment, Service and ServiceAccount of each Gateway."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._cluster = context.services.get(Cluster)
        self._gateways = self._cluster.watch(GATEWAYS, context.on_stop)
        self._classes = self._cluster.watch(CLASSES, context.on_stop)
        self._namespaces = self._cluster.watch(NAMESPACES, context.on_stop)
        context.on_stop(self._gateways.subscribe(self._gateway_changed))
        context.on_stop(self._classes.subscribe(lambda ref, old, new: self._enqueue_all()))
        context.on_stop(self._namespaces.subscribe_to_state(self._enqueue_all))
        for watch in (DEPLOYMENTS, GATEWAY_SERVICES):
            provided = self._cluster.watch(watch, context.on_stop)
            context.on_stop(provided.subscribe(self._provided_changed))

    def _gateway_changed(self, ref: Ref, old: Gateway | None, new: Gateway | None) -> None:
        # The status changes with each attached route, and has no bearing on the pods.
        if new is not None and (old is None or (old.metadata, old.spec) != (new.metadata, new.spec)):
            self._context.enqueue(ref)

    def _provided_changed(self, ref: Ref, old: Provided | None, new: Provided | None) -> None:
        if old is not None and new is None:
            self._context.enqueue(Ref(ref.namespace, old.gateway))

    def _enqueue_all(self) -> None:
        for ref in self._gateways.refs():
            self._context.enqueue(ref)

    def keys(self, view: View) -> Iterable[Ref]:
        return self._gateways.refs()

    def of_mesh_gateway(self, key: ResourceKey, view: View) -> Iterable[Ref]:
        neighbours = self._gateways.values(key.name.rpartition(".")[2])
        return [gateway.metadata.ref for gateway in neighbours if mesh_gateway_name(gateway) == key.name]

    async def reconcile(self, ref: Ref, view: View, now: float) -> None:
        """Create or update a Gateway's ServiceAccount, Service and Deployment.

        They are left unchanged while the Gateway is invalid, or has no listener to serve.
        Raises ApiFailure and OSError, after which the key is retried.
        """
        gateway = self._gateways.get(*ref)
        namespace = self._namespaces.get("", ref.namespace)
        if gateway is None or namespace is None or gateway.metadata.deletion_timestamp:
            return
        gateway_class = self._classes.get("", gateway.spec.gateway_class_name)
        if gateway_class is None or gateway_problem(gateway, gateway_class):
            return
        mesh = mesh_of_gateway(gateway, namespace)
        stored = MESH_GATEWAY.get(view, mesh, mesh_gateway_name(gateway))
        if stored is None or stored.spec.conf is None or stored.labels.get(SOURCE_KIND) != GATEWAY.kind:
            return

        config = self._context.config
        ports = sorted({listener.port for listener in stored.spec.conf.listeners})
        owner = Owner(GATEWAY, ref, gateway.metadata.uid, _OF_GATEWAY)
        try:
            objects = objects_of(gateway, gateway_class, mesh, ports, config, control_plane_ca(config))
            for kind, wanted in objects.items():
                await write_owned(self._cluster.api, kind, instance_name(gateway), owner, wanted)
        except (ValueError, keys.Refused) as error:
            self._cluster.events.emit(GATEWAY, gateway.metadata, Event("NotProvided", str(error)))
        except ApiFailure as failure:
            if failure.code == 403:  # such as a ResourceQuota
                self._cluster.events.emit(GATEWAY, gateway.metadata, Event("NotProvided", str(failure)))
            raise


CONTROLLER: Controller[Ref] = Controller(
    name="gateway-deployments",
    mode="zone",
    enabled=lambda config: config.runtime.kubernetes.gateways,
    state=GatewayDeployments,
    watches={"MeshGateway": GatewayDeployments.of_mesh_gateway},
    resync=GatewayDeployments.keys,
    resync_s=60.0,
    reconcile=GatewayDeployments.reconcile,
    needs_current_view=True,
)
