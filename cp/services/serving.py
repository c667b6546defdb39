"""Whether the ingresses of this zone take traffic. Other zones read that from a label (mesh/proxies/serving.py)."""

from __future__ import annotations

from mesh.admission.labels import ZONE_INGRESS_LISTENER
from mesh.features import Feature
from mesh.proxies.serving import is_serving
from xds.engine import Context, derivation
from xds.model.inputs.dataplanes import closed_ports


@derivation
def is_served(ctx: Context, kind: str, mesh: str, name: str) -> bool:
    """Return whether a proxy takes traffic at a ZoneIngress or MeshZoneAddress, as far as is known.

    Nothing is known about an address that no ingress has as its own, such as that of a load balancer.
    """
    resource = ctx.get(kind, mesh, name)
    if resource is None or not Feature.SERVING_LABEL.is_enabled(ctx):
        return True
    if kind == "ZoneIngress":
        networking = resource.spec.networking
        return networking is None or networking.port not in closed_ports(ctx, kind, mesh, name)
    behind = []
    for key in ctx.lookup("by_label", "Dataplane", mesh, ZONE_INGRESS_LISTENER, "enabled"):
        dataplane = ctx.get(*key)
        if dataplane is None:
            continue
        networking = dataplane.spec.networking
        for listener in networking.listeners:
            addresses = (listener.address, networking.advertised_address)
            if listener.port == resource.spec.port and resource.spec.address in addresses:
                behind.append(listener.port not in closed_ports(ctx, *key))
    # The Dataplane of a stopped proxy is deleted after some time, and its address must not come back then.
    return any(behind) if behind else is_serving(resource)
