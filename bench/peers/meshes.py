"""The variants of the mesh on which control planes are compared."""

from enum import StrEnum

from chaos import traffic_reports
from raftmesh_base.json_types import Json
from tests.support.peers import documents
from tests.support.peers.documents import INSTANCES, MESH, PORT, TRUST_DOMAIN, UPSTREAMS

_REQUESTS = 100


class MeshVariant(StrEnum):
    """The security and the proxies of a mesh."""

    PLAIN = "plain"
    """Neither mTLS nor reports."""
    README = "readme"
    """The identity and the permission of `raftmesh mesh init --allow-all`. Proxies have tokens, runners and traffic."""
    UNEQUAL = "unequal"
    """Like PLAIN, but each proxy has its own ports, so that no two proxies have an equal listener."""
    KUMA = "kuma"
    """`Mesh.mtls`, and no reports. Kuma is compared on this one."""

    @property
    def secrets(self) -> int:
        """The number of secrets that a proxy needs for mTLS."""
        return 2 if self in (MeshVariant.README, MeshVariant.KUMA) else 0

    @property
    def has_tokens(self) -> bool:
        """Whether each proxy authenticates with a token of its own."""
        return self is MeshVariant.README

    @property
    def has_runners(self) -> bool:
        """Whether each proxy has the health stream and the pings of our runner."""
        return self is MeshVariant.README

    @property
    def environment(self) -> dict[str, str]:
        """The settings of its control plane."""
        if not self.has_tokens:
            return {}
        return {
            "KUMA_DP_SERVER_AUTHN_DP_PROXY_TYPE": "dpToken",
            "KUMA_DP_SERVER_AUTHN_ZONE_PROXY_TYPE": "zoneToken",
        }

    def settings(self) -> list[Json]:
        """Return the Mesh, and the resources that secure it."""
        if self is MeshVariant.KUMA:
            return documents.settings()
        return documents.readme_settings() if self is MeshVariant.README else documents.plain_settings()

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
