"""The features that need a cluster version, and whether a cluster may use them yet (ADR 71).

The cluster version is a number that every replica supports. It is stored in the log, and only rises: a new cluster
starts at the newest, and an upgraded one stays at its version until `raftmesh cluster finish-upgrade`. Whatever an
older replica would misread, ignore unsafely or fail on is a feature, and is neither stored nor issued before that.
"""

from __future__ import annotations

from enum import Enum

from mesh.reader import Reader
from mesh.records import CLUSTER_VERSION
from mesh.resource import Resource

# The version of a log without the record, which release 0.1.0 wrote.
FIRST = 1


class Feature(Enum):
    """The cluster version that each feature needs, and the feature's name in messages."""

    # Release 0.1.0 ignores these limits of a token, and would admit more than the token says.
    BOUND_TOKENS = 2, "a token that is bound to a Dataplane"
    TOKENS_OF_ONE_ZONE = 2, "a dataplane token for one zone"
    READY_ROLES = 2, "a token with a ready role"
    # It would go on serving such an instance, and send servers no rule against it.
    REVOKED_INSTANCES = 2, "revoking an instance"
    # It refuses these tokens.
    GATEWAY_TOKENS = 2, "a token for the type gateway"
    JOIN_TOKENS = 2, "a join token for proxies"
    LOCAL_SIGNING_KEYS = 2, "a zone's own signing key"
    # It ignores a zone's permissions, and would admit the zone from everywhere, and send it everything.
    ZONE_LIMITS = 2, "limiting the addresses, meshes or secrets of a zone, or admitting it without a token,"
    # It knows nothing of these.
    SERVING_LABEL = 2, "the label raftmesh.io/serving"
    # It does not send this secret, so Global would take it for another cluster.
    ZONE_IDENTITY = 2, "the secret that binds the name of a zone to its cluster"
    # It does not know this kind.
    ZONE_SERVICES = 2, "the kind ZoneServices"
    # It refuses these reports, and its listeners lack the loggers, so each failover would drain all connections.
    TRAFFIC_STATS = 2, "counting every request in proxies"
    # Its listeners lack the matcher for statistics, so each failover would drain all connections.
    LEAN_STATS = 2, "leaving out the statistics of outbound listeners"
    # It sends listeners whole, so each failover would drain all connections.
    FILTER_DISCOVERY = 2, "changing filters without closing connections"
    # As the leader, it would neither watch a guarded change nor undo it.
    GUARDS = 2, "a guard or a canary"
    # It cannot read a role with this access, nor the queries of a tap.
    TAP = 2, "tap"
    # It cannot read this query.
    STALLED_CONTROLLERS = 2, "asking the leader which controllers it runs"
    # It would take the listeners that hold connections away from a proxy, and not answer its questions.
    ON_DEMAND = 2, "loading destinations on demand"
    # It does not know these kinds, and would configure proxies that admit every request.
    REQUEST_POLICIES = 2, "a policy that Kuma does not have"
    # It ignores the label, and would let other policies override such a policy.
    BINDING_POLICIES = 2, "a binding policy"
    # It would send such a workload the configuration of a sidecar, and sidecars other listeners.
    PROXYLESS = 2, "proxyless gRPC"

    def __init__(self, version: int, title: str) -> None:
        self.version = version
        self.title = title

    def is_enabled(self, reader: Reader) -> bool:
        """Return whether all replicas have the feature. Once true, it stays true."""
        return cluster_version(reader) >= self.version

    def refusal(self, reader: Reader) -> str:
        """Return why a request for the feature is refused, with the remedy; "" if it is enabled."""
        if self.is_enabled(reader):
            return ""
        return (
            f"{self.title} needs cluster version {self.version}, and this cluster is at version "
            f"{cluster_version(reader)}; upgrade all replicas, then run `raftmesh cluster finish-upgrade`"
        )


def cluster_version(reader: Reader) -> int:
    """Return the cluster version in a view."""
    return CLUSTER_VERSION.get(reader) or FIRST


NEWEST = max(feature.version for feature in Feature)


def version_record(version: int = NEWEST) -> Resource:
    """Return the record of a cluster version; by default of one that has all features."""
    return CLUSTER_VERSION.resource(version)
