"""The settings that take effect with `environment: kubernetes`. Names are Kuma's if Kuma has the setting."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from cp.runtime.settings.injector import Injector
from cp.runtime.settings.section import Limits, Port, Section, TlsVersion

ObjectName = Annotated[
    str,
    Meta(
        pattern=r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$",
        description="a name of at most 63 lower-case letters, digits and hyphens",
    ),
]


class KubernetesStore(Section, frozen=True):
    """system_namespace: has the Secrets of meshes, and the policies that apply to all namespaces."""

    system_namespace: ObjectName = "kuma-system"


class AdmissionServer(Section, frozen=True):
    """The webhooks that the API server calls.

    address: to listen on; "" for all, IPv4 and IPv6. client_ca_file: if set, only clients with a certificate that it
    verifies are served; the API server must then be configured to present one.
    """

    address: str = ""
    port: Port = 5443
    client_ca_file: str = ""
    tls_cert_file: str = ""
    tls_key_file: str = ""
    tls_min_version: TlsVersion = ""
    tls_max_version: TlsVersion = ""
    tls_cipher_suites: tuple[str, ...] = ()
    # The API server opens a connection for each concurrent request, and keeps it for 90 s. If this side closed it
    # first, a request could be lost.
    limits: Limits = Limits(connections_per_address=1_000, idle_timeout=120.0)


class Kubernetes(Section, frozen=True):
    """For `environment: kubernetes` (docs/kubernetes/README.md).

    kubeconfig: the file with the address of the API server and the credentials; "" for the service account of the pod,
    else $KUBECONFIG. namespaces: the only ones to watch, besides the system namespace; empty for all.
    control_plane_service_name: of the Service in the system namespace at which proxies reach the control plane.
    workload_labels: the first of these labels that a pod has names its workload; without any, its service account does.
    zone_proxy_namespaces: the only ones besides the system namespace whose Services can make a pod a zone proxy; `*`
    for all. inbound_tags_disabled: in meshes with only MeshServices, inbounds have no tags, as in Kuma 3.0.
    trusted_namespaces: those that may patch their proxies, and route or log their callers' requests anywhere, as in
    Kuma (docs/security/confinement.md); `*` for all.
    gateway_instances: create a Deployment and a Service for each MeshGatewayInstance.
    gateways: implement the GatewayClasses and Gateways of the Gateway API, each with a Deployment and a Service.
    gateway_secrets: let Gateways use the TLS Secrets of all watched namespaces, not only of the system namespace.
    """

    kubeconfig: str = ""
    namespaces: tuple[ObjectName, ...] = ()
    control_plane_service_name: ObjectName = "kuma-control-plane"
    workload_labels: tuple[str, ...] = ()
    zone_proxy_namespaces: tuple[str, ...] = ()
    trusted_namespaces: tuple[str, ...] = ()
    inbound_tags_disabled: bool = False
    gateway_instances: bool = False
    gateways: bool = False
    gateway_secrets: bool = False
    injector: Injector = Injector()
    admission_server: AdmissionServer = AdmissionServer()
