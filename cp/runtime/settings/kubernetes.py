"""The settings that take effect with `environment: kubernetes`. Names are Kuma's if Kuma has the setting."""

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
    """The location of the control plane's own objects on Kubernetes.

    Attributes:
        system_namespace: The control plane's namespace. It holds the Secrets of meshes, and the policies that apply to
            all namespaces.
    """

    system_namespace: ObjectName = "kuma-system"


class AdmissionServer(Section, frozen=True):
    """The server of the admission webhooks, which the Kubernetes API server calls.

    Attributes:
        address: The IP address to listen on. If empty, the server listens on all IPv4 and IPv6 addresses.
        client_ca_file: The file with the CA certificates that verify clients. If set, clients without such a
            certificate are refused, so the Kubernetes API server must be configured to present one.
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
    """Settings that take effect with `environment: kubernetes` (docs/howto/kubernetes.md).

    Attributes:
        kubeconfig: The kubeconfig file with the API server's address and the credentials. If empty, the pod's service
            account is used, or else `$KUBECONFIG`.
        namespaces: The namespaces to watch in addition to the system namespace. If empty, all are watched.
        control_plane_service_name: The name of the Service in the system namespace at which proxies reach the control
            plane.
        workload_labels: The pod labels that name a pod's workload; the first one that the pod has is used. If it has
            none of them, the workload is named after its service account.
        zone_proxy_namespaces: The namespaces, in addition to the system namespace, whose Services can make a pod a zone
            proxy; `*` means all.
        trusted_namespaces: The namespaces whose policies may patch their proxies, and route or log their callers'
            requests anywhere, as in Kuma (docs/howto/share-a-cluster.md); `*` means all.
        inbound_tags_disabled: Whether inbounds have no tags in meshes that use only MeshServices, as in Kuma 3.0.
        gateway_instances: Whether to create a Deployment and a Service for each MeshGatewayInstance.
        gateways: Whether to implement the Gateway API's GatewayClasses and Gateways. Each Gateway gets a Deployment and
            a Service.
        gateway_secrets: Whether Gateways may use the TLS Secrets of all watched namespaces, and not only those of the
            system namespace.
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
