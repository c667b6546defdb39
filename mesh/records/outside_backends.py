"""The value of the record for a Gateway's backend that is outside the mesh (ADR 234)."""

from __future__ import annotations

from msgspec import Struct


class OutsideBackend(Struct, frozen=True):
    """One port of a Kubernetes Service that has no MeshService.

    Attributes:
        protocol: The port's protocol, such as "http2"; "tcp" if it declares none.
        endpoints: The IP address and the port of each ready endpoint, sorted.
    """

    protocol: str
    endpoints: tuple[tuple[str, int], ...] = ()
