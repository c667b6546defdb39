"""The ReferenceGrants of the Gateway API, and their watch. Their CRD need not be installed."""

from __future__ import annotations

import msgspec

from kube.api.objects import ApiKind, ApiObject, Fields, Watch

GROUP = "gateway.networking.k8s.io"
REFERENCE_GRANT = ApiKind(GROUP, "v1beta1", "ReferenceGrant", "referencegrants")


class Peer(Fields, frozen=True):
    group: str = ""
    kind: str = ""
    namespace: str = ""
    name: str = ""


class GrantSpec(Fields, frozen=True):
    from_: tuple[Peer, ...] = msgspec.field(default=(), name="from")
    to: tuple[Peer, ...] = ()


class ReferenceGrant(ApiObject, frozen=True):
    spec: GrantSpec = GrantSpec()

    def allows(self, kind: str, namespace: str, service: str, group: str = GROUP) -> bool:
        """Return whether routes of a kind in a namespace may refer to a Service beside this grant."""
        return any(
            (each.group, each.kind, each.namespace) == (group, kind, namespace) for each in self.spec.from_
        ) and any(is_service(each.group, each.kind) and each.name in ("", service) for each in self.spec.to)


def is_service(group: str, kind: str) -> bool:
    """Return whether a reference is to a Service. Early versions of the specification wrote its group as "core"."""
    return kind == "Service" and group in ("", "core")


GRANTS: Watch[ReferenceGrant] = Watch(REFERENCE_GRANT, ReferenceGrant, optional=True)
