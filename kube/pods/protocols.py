"""The protocol of a port of a Service."""

from __future__ import annotations

from kube.pods.objects import Service, ServicePort
from mesh.kinds import checks

OF_KUBERNETES = {"kubernetes.io/h2c": "http2", "kubernetes.io/ws": "tcp", "kubernetes.io/wss": "tcp"}
"""The values of `appProtocol` that Kubernetes defines, and our names for them."""


def protocol_of(service: Service, port: ServicePort) -> str:
    """Return a Service port's protocol from `appProtocol`, else from Kuma's annotation; "" if neither is supported."""
    given = (port.app_protocol, service.annotations.get(f"{port.port}.service.kuma.io/protocol", ""))
    names = (OF_KUBERNETES.get(protocol, protocol.lower()) for protocol in given)
    return next((name for name in names if name and not checks.protocol_error(name)), "")
