"""The variants of the mesh on which control planes are compared."""

from __future__ import annotations

from enum import StrEnum

from chaos import traffic_reports
from tests.support.peers import documents
from tests.support.peers.documents import INSTANCES, MESH, PORT, UPSTREAMS, Json

TRUST_DOMAIN = f"{MESH}.default.mesh.local"
_REQUESTS = 100


class MeshVariant(StrEnum):
    """The security and the proxies of a mesh."""

    PLAIN = "plain"
    """Neither mTLS nor reports."""
    README = "readme"
    """The identity and the permission of `raftmesh mesh init --allow-all`, and proxies that report their traffic."""
    UNEQUAL = "unequal"
    """Like PLAIN, but each proxy has its own ports, so that no two proxies have an equal listener."""
    KUMA = "kuma"
    """`Mesh.mtls`, and no reports. Kuma is compared on this one."""

    @property
    def secrets(self) -> int:
        """The number of secrets that a proxy needs for mTLS."""
        return 2 if self in (MeshVariant.README, MeshVariant.KUMA) else 0

    def settings(self) -> list[Json]:
        """Return the Mesh, and the resources that secure it."""
        if self is MeshVariant.KUMA:
            return documents.settings()
        mesh = {"type": "Mesh", "name": MESH, "meshServices": {"mode": "Exclusive"}}
        if self is not MeshVariant.README:
            return [mesh]
        bundled = {"autogenerate": {"enabled": True}, "insecureAllowSelfSigned": True}
        identity = {
            "selector": {"dataplane": {"matchLabels": {}}},
            "spiffeID": {"trustDomain": TRUST_DOMAIN, "path": "/service/{{ .Service }}"},
            "provider": {"type": "Bundled", "bundled": bundled},
        }
        clients = {"spiffeID": {"type": "Prefix", "value": f"spiffe://{TRUST_DOMAIN}/"}}
        permission = {"rules": [{"default": {"allow": [clients]}}]}
        return [
            mesh,
            {"type": "MeshIdentity", "mesh": MESH, "name": "main", "spec": identity},
            {"type": "MeshTrafficPermission", "mesh": MESH, "name": "allow-all", "spec": permission},
        ]

    def dataplane(self, number: int, proxies: int) -> Json:
        """Return one proxy of a mesh with so many. The first one is the same in all variants."""
        document = documents.dataplane(number, proxies)
        if self is MeshVariant.UNEQUAL:
            networking = document["networking"]
            networking["inbound"][0]["servicePort"] += number
            for outbound in networking["outbound"]:
                outbound["port"] += number
        return document


def traffic_report(number: int, proxies: int) -> bytes:
    """Return the encoded statistics of a proxy whose calls to and from its neighbours all succeed."""
    services = proxies // INSTANCES
    parts = []
    for step in range(1, min(UPSTREAMS, services) + 1):
        cluster = f"{MESH}_s{(number + step) % services}__default_msvc_{PORT}"
        caller = f"spiffe://{TRUST_DOMAIN}/service/s{(number - step) % services}"
        parts.append(traffic_reports.sent(cluster, _REQUESTS))
        parts.append(traffic_reports.received(PORT, _REQUESTS, peer=caller, ms=3.0 if step == 1 else None))
    return traffic_reports.encode_report(traffic_reports.report_of(*parts))
