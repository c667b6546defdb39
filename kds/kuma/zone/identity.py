"""The identity that a zone presents to Global in gRPC metadata and in its resource subscriptions."""

from dataclasses import dataclass, field
from urllib.parse import quote

ZONE_FEATURES = ("zone-ping-health", "hash-suffix")
# Only raftmesh zones send these headers.
KEY_HEADER = "cluster-key"
LOG_HEADER = "cluster-log"
MESHES_HEADER = "zone-meshes"
GLOBAL_HEADER = "global-id"
PERMITTED_HEADER = "zone-permitted"
# Marks the health check with which a cluster asks whether it could join.
JOINING_HEADER = "zone-joining"


@dataclass(frozen=True, slots=True, kw_only=True)
class ZoneIdentity:
    """The name, credentials and state with which a zone identifies itself to Global.

    Attributes:
        version: The Kuma version whose protocol the zone speaks.
        token: The zone token, or "" if Global requires none.
        cluster: The ID of the zone's cluster.
        key: A cluster secret, by which a raftmesh Global recognizes a new leader as part of the same zone.
        log: The ID of the cluster's log, which changes with a restore (cp/zones/claims.py).
        meshes: The number of meshes in the zone (kds/takeover.py).
        global_id: The ID of the Global from which these meshes came.
        permitted: The index in Global's log of the last known permission change (mesh.records.links.Position).
    """

    name: str
    version: str = ""
    token: str = field(default="", repr=False)
    cluster: str = ""
    key: str = field(default="", repr=False)
    log: str = ""
    meshes: int | None = None
    global_id: str = ""
    permitted: int = 0

    @property
    def metadata(self) -> tuple[tuple[str, str], ...]:
        """The gRPC metadata of each call."""
        pairs = [
            ("client-id", self.name),
            ("kds-version", "v3"),
            ("version", self.version),
            ("zone-version", "v3"),
            ("cluster-id", self.cluster),
            *(("features", feature) for feature in ZONE_FEATURES),
        ]
        if self.key:
            pairs.append((KEY_HEADER, self.key))
        if self.log:
            pairs.append((LOG_HEADER, quote(self.log, safe="/")))
        if self.meshes is not None:
            pairs += [(MESHES_HEADER, str(self.meshes)), (GLOBAL_HEADER, quote(self.global_id, safe=""))]
        if self.permitted:
            pairs.append((PERMITTED_HEADER, str(self.permitted)))
        return (*pairs, ("authorization", f"Bearer {self.token}")) if self.token else tuple(pairs)
