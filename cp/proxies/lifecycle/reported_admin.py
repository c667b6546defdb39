"""The address that a proxy reports for its admin listener, which its insight records for all replicas.

It is taken from the resource that the proxy sent, or else from the source address of its stream. Behind NAT or a load
balancer that is not the proxy's own, so replicas try it last (cp/proxies/server/envoy_admin.py).
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import Any

from mesh.kinds.proxies.addresses import is_local
from xds.config_source import NodeInfo

# Keys of the node's metadata in its insight. Kuma's bootstraps contain the port, too.
ADDRESS = "dataplane.address"
ADMIN_PORT = "dataplane.admin.port"


def reported_admin(node: NodeInfo, sent: Mapping[str, Any] | None) -> dict[str, Any]:
    """Metadata with the address and, if the resource has it, the port. sent: the resource, not validated."""
    networking = (sent or {}).get("networking")
    if not isinstance(networking, dict):
        return {ADDRESS: node.address} if node.address else {}
    address, admin = networking.get("address"), networking.get("admin")
    # A local address of another machine does not lead there.
    elsewhere = node.address and is_local(str(address)) and not is_loopback(node.address)
    port = admin.get("port") if isinstance(admin, dict) else None
    return {ADDRESS: node.address if elsewhere else address} | ({ADMIN_PORT: port} if port else {})


def is_loopback(address: object) -> bool:
    """Return whether it is an IP address such as 127.0.0.1. False for host names, whose address can change."""
    try:
        return ipaddress.ip_address(str(address)).is_loopback
    except ValueError:
        return False
