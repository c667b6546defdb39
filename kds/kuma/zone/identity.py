"""What a zone tells Global about itself: in the metadata of each call, and in each request for resources."""

from __future__ import annotations

from dataclasses import dataclass, field
from urllib.parse import quote

ZONE_FEATURES = ("zone-ping-health", "hash-suffix")
# Only zones of raftmesh send these.
KEY_HEADER = "cluster-key"
LOG_HEADER = "cluster-log"
MESHES_HEADER = "zone-meshes"
GLOBAL_HEADER = "global-id"
PERMITTED_HEADER = "zone-permitted"
# Marks the health check with which a cluster asks whether it could join.
JOINING_HEADER = "zone-joining"


@dataclass(frozen=True, slots=True, kw_only=True)
class ZoneIdentity:
    """name: of the zone. instance: the unique name of this process. version: of Kuma, whose protocol this is. config:
    the settings as JSON, without secrets. token: a zone token, "" if Global needs none. cluster: the id of the zone's
    cluster. key: a secret of that cluster, by which a Global of raftmesh knows that a new leader is of the same zone.
    log: the identity of the cluster's log, which a restore changes (cp/zones/claims.py).
    meshes, global_id: how many meshes the zone has, and the id of the Global that they are from (kds/takeover.py).
    permitted: see mesh.records.links.Position."""

    name: str
    instance: str = ""
    version: str = ""
    config: str = ""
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
