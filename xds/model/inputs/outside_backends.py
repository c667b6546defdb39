"""The backends of gateways that are outside the mesh. A record's name is SERVICE.NAMESPACE.PORT (ADR 234)."""

from __future__ import annotations

from mesh.records import OUTSIDE_BACKEND
from xds.encode import endpoint_rest, socket_endpoint_frame
from xds.engine import Context, derivation
from xds.model.inputs.endpoints import Endpoint


@derivation
def outside_protocol(ctx: Context, record: str) -> str:
    """Return the protocol of a backend, or "" if it has no record. Changes of its endpoints end here."""
    backend = OUTSIDE_BACKEND.get(ctx, record)
    return "" if backend is None else backend.protocol


def outside_endpoints(ctx: Context, record: str, zone: str) -> tuple[Endpoint, ...]:
    """Return the ready endpoints of a backend, all of which are in the gateway's zone."""
    backend = OUTSIDE_BACKEND.get(ctx, record)
    rest = endpoint_rest((), ())
    return tuple(
        Endpoint(zone, socket_endpoint_frame(address, port, rest), (), address, port)
        for address, port in (backend.endpoints if backend is not None else ())
    )
