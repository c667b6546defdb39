"""Whether a proxy takes traffic, according to the newest stream in its insight (ADR 66).

| state | since | until |
|---|---|---|
| `starting` | a new Envoy connected | it has accepted its listeners |
| none | | |
| `draining` | a health report showed that kuma-dp stops it | a report shows otherwise, or a new Envoy connects |
| `goodbye` | its runner said that it stops, or the instance was revoked | a new Envoy connects |

A proxy with a state is no endpoint, and neither is a port whose listener Envoy refused. Without an insight nothing is
known against a proxy. Other zones do not get insights, so they read the label SERVING instead.

The sidecar of a terminating pod serves on after its `goodbye`, so it is used if there is no other endpoint (ADR 253).
"""

from __future__ import annotations

from dataclasses import dataclass

from mesh.kinds.proxies.dataplane_networking import Inbound
from mesh.resource import SERVING, Resource

LABELLED_KINDS = ("ZoneIngress", "MeshZoneAddress")


@dataclass(frozen=True, slots=True)
class ClosedPorts:
    """The ports at which a proxy takes no traffic: `port in closed`.

    Attributes:
        is_leaving: Whether it has deregistered, but is still connected and has all its listeners.
    """

    all: bool = False
    ports: tuple[int, ...] = ()
    is_leaving: bool = False

    def __contains__(self, port: int) -> bool:
        return self.all or port in self.ports


NONE_CLOSED, ALL_CLOSED = ClosedPorts(), ClosedPorts(all=True)


def closed_ports_in(insight: Resource | None) -> ClosedPorts:
    """Return the closed ports of the proxy with this insight."""
    if insight is None or not insight.spec.subscriptions:
        return NONE_CLOSED
    last = insight.spec.subscriptions[-1]
    if last.state == "goodbye" and insight.spec.is_online and not last.refused_ports:
        return ClosedPorts(all=True, is_leaving=True)
    if last.state:
        return ALL_CLOSED
    return ClosedPorts(ports=last.refused_ports) if last.refused_ports else NONE_CLOSED


def has_deregistered(insight: Resource | None) -> bool:
    """Return whether a proxy is known to stop, or to have stopped, on purpose."""
    newest = insight.spec.subscriptions[-1:] if insight is not None else ()
    return any(each.state in ("draining", "goodbye") for each in newest)


def takes_traffic(inbound: Inbound, closed: ClosedPorts) -> bool:
    """Return whether an inbound of a Dataplane is an endpoint."""
    return inbound.is_ready and inbound.port not in closed


def is_serving(resource: Resource) -> bool:
    """Return whether other zones may send traffic to a ZoneIngress or MeshZoneAddress."""
    return resource.labels.get(SERVING) != "false"


def serving_labels(resource: Resource, *, serving: bool) -> dict[str, str]:
    """Return the labels of a ZoneIngress or MeshZoneAddress for which `is_serving` has this result."""
    others = {key: value for key, value in resource.labels.items() if key != SERVING}
    return others if serving else {**others, SERVING: "false"}
