"""Find the token with which each instance last connected, and so obtained its certificates. There is no I/O."""

from collections.abc import Iterable
from typing import NamedTuple

from cp.auth.tokens import of_proxies, read_revocations
from mesh.kinds.security.revoked_certificates import egress_instance
from mesh.kinds.security.revoked_instances import Instance, instance_id
from mesh.proxies.coverage import has_mesh_ca
from mesh.proxies.credential import credential_in
from mesh.reader import Reader
from mesh.resource import Resource
from mesh.view import View

_OF_DATAPLANE = "DataplaneInsight"
OF_EGRESS = "ZoneEgressInsight"


class Holder(NamedTuple):
    """An instance with its last insight, which may have been deleted."""

    instance: Instance
    insight: Resource

    @property
    def mark(self) -> str:
        """The mark for a revocation of the certificates that it has obtained so far. Global computes the same."""
        last_stream = [stream.id for stream in self.insight.spec.subscriptions[-1:]]
        return instance_id(self.instance.id, credential_in(self.insight).id, *last_stream)


def holders(view: View, departed: Iterable[Resource], mesh: str, zone: str) -> list[Holder]:
    """Return the instances that may have a certificate of a mesh, those that still have an insight first.

    Args:
        departed: The insights that were deleted, newest first.
        zone: The zone of this control plane; "" on Global.
    """
    scopes = [(_OF_DATAPLANE, mesh), *([(OF_EGRESS, "")] if has_mesh_ca(view, mesh) else [])]
    current = (insight for scope in scopes for insight in view.list(*scope))
    found: dict[Instance, Resource] = {}
    # A proxy that has deregistered still has its certificate. If another has taken its name, that one decides.
    for insight in (*current, *(last for last in departed if (last.kind, last.mesh) in scopes)):
        token = credential_in(insight)
        own_zone = zone or insight.zone
        if insight.kind == OF_EGRESS:
            found.setdefault(egress_instance(mesh, own_zone, insight.display_name), insight)
        elif name := token.name or token.used_by:
            found.setdefault(Instance(mesh, own_zone, name), insight)
    return [Holder(*pair) for pair in found.items()]


def has_revoked_token(reader: Reader, insight: Resource) -> bool:
    """Return whether a proxy last connected with a token that is revoked here, or that its zone reports as revoked."""
    token = credential_in(insight)
    return token.revoked or read_revocations(reader, of_proxies(insight.mesh)).covers(token.claims)
