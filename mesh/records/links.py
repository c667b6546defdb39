"""The stored state of the links between zones and Global."""

from collections.abc import Iterable
from typing import Literal

import msgspec
from msgspec import Struct, field

KEY_CHARS_MAX = 253
# Resources of each kind that a plan names.
NAMES_MAX = 20


class Problem(Struct, frozen=True, rename="camel"):
    """A resource that could not be synchronized.

    Attributes:
        reason: The cause, as a clause for messages.
        side: The end of the link that detected the problem, "here" or "peer".
    """

    kind: str
    mesh: str
    name: str
    reason: str
    side: str = "here"


class Held(Struct, frozen=True, rename="camel"):
    """The deletions and changes of one kind that wait for an operator's confirmation (kds/rules/held_changes.py).

    Attributes:
        deleted: How many of the `present` resources are missing at the peer.
        names: The first twenty of these.
        changed: How many resources the peer would change or create.
        changes: The first twenty of these, as "~ NAME: FIELDS" or "+ NAME".
        digest: Identifies all changes, so that a confirmation applies to no others.
    """

    kind: str
    deleted: int
    present: int
    names: tuple[str, ...] = ()
    changed: int = 0
    changes: tuple[str, ...] = ()
    digest: str = ""

    def bounded(self) -> Held:
        """Return a copy whose lists and strings are truncated to fit into a record, because a peer controls them."""
        names, changes = (
            tuple(line[:KEY_CHARS_MAX] for line in lines[:NAMES_MAX]) for lines in (self.names, self.changes)
        )
        return msgspec.structs.replace(self, names=names, changes=changes, digest=self.digest[:16])


class LinkStatus(Struct, frozen=True, rename="camel"):
    """The status of the link between one zone and Global.

    Times are RFC 3339. Positions are log indexes, or 0 if the peer runs Kuma.

    Attributes:
        protocol: "events" between raftmesh clusters, "kds" with Kuma. It is stored under its earlier name.
        peer_cluster_version: The cluster version that a raftmesh peer has last reported; 0 if it is unknown.
        lag_events, lag_s: The number of events that the peer has not acknowledged yet, and for how long.
        sent, received: The numbers of events or resources since the link connected.
        withheld, refused: The total numbers of resources that were not sent, and that were rejected.
        problems: The first hundred of both.
        held, held_by_peer: The changes that each side holds until the operator confirms them.
        token_expires_s: The expiry of the zone's newest token, in Unix seconds; 0 without one.
        token_renews: Whether the zone renews that token.
        peer_epoch: The restore epoch of this cluster with which the peer has compared its resources.
        roots: By mesh, the CA certificates (PEM) that the zone trusts while it holds the Mesh or its Secrets.
        notice: The reason why Global accepts nothing from this zone.
        revoked: On Global, the zone's list of revoked zone tokens, as it first reported it in the restore epoch
            `revoked_epoch`; empty once it holds no GlobalSecret (cp/restore/lost_revocations.py).
    """

    zone: str
    connected: bool = False
    protocol: str = msgspec.field(default="", name="language")
    replica: str = ""  # that holds the link
    peer: str = ""  # address, or the instance id of the other side
    peer_version: str = ""
    since: str = ""
    last_error: str = ""
    sent_position: int = 0
    acknowledged_position: int = 0
    received_position: int = 0
    lag_events: int = 0
    lag_s: float = field(default=0.0, name="lagSeconds")
    sent: int = 0
    received: int = 0
    withheld: int = 0
    refused: int = 0
    problems: tuple[Problem, ...] = ()
    held: tuple[Held, ...] = ()
    token_expires_s: int = field(default=0, name="tokenExpires")
    token_renews: bool = False
    held_by_peer: tuple[Held, ...] = ()
    peer_epoch: int | None = None
    roots: dict[str, str] = {}
    notice: str = ""
    revoked: str = ""
    revoked_epoch: int = 0
    peer_cluster_version: int = 0


class Holder(Struct, frozen=True, rename="camel"):
    """The cluster that owns a zone name (cp/zones/claims.py).

    Attributes:
        address: The address of its last connection.
        key_hash: The SHA-256 of the secret that all replicas of a raftmesh zone send; "" for Kuma.
        log: The identity of its log, which a restore changes; "" for Kuma and earlier releases.
        rival: The last other cluster that has claimed the name since the owner connected.
    """

    address: str = ""
    key_hash: str = ""
    log: str = ""
    rival: Holder | None = None


class Allowed(Struct, frozen=True, rename="camel"):
    """An operator's confirmation of held deletions and changes. Anything beyond it is held again.

    Attributes:
        deletions: By kind, the number of confirmed deletions.
        changes: By kind, the `Held.digest` of the confirmed changes.
    """

    deletions: dict[str, int] = {}
    changes: dict[str, str] = {}

    def __bool__(self) -> bool:
        return bool(self.deletions or self.changes)

    def with_all(self, held: Iterable[Held]) -> Allowed:
        """Return a copy of this confirmation that also covers the given held changes."""
        deletions, changes = dict(self.deletions), dict(self.changes)
        for hold in held:
            deletions |= {hold.kind: hold.deleted} if hold.deleted else {}
            changes |= {hold.kind: hold.digest} if hold.changed else {}
        return Allowed(deletions, changes)

    def changed_kinds(self, held: Iterable[Held]) -> set[str]:
        """Return the kinds whose held changes are exactly those that were confirmed."""
        return {hold.kind for hold in held if hold.changed and self.changes.get(hold.kind) == hold.digest}

    def covers_any(self, held: Iterable[Held]) -> bool:
        """Return whether this confirmation applies to any of the held changes."""
        held = tuple(held)
        fits = (0 < hold.deleted <= self.deletions.get(hold.kind, 0) for hold in held)
        return any(fits) or bool(self.changed_kinds(held))


class Position(Struct, frozen=True, omit_defaults=True):
    """The point in a peer's log up to which this end of a zone link has applied events, with the state for resuming.

    Attributes:
        cluster, index: The log identity and index of the last applied event.
        releases: The releases of the receiver and the sender. Another release may have other rules or more kinds, so
            the resources must be compared once.
        incomplete: Whether a comparison has begun, and not all differences are written.
        held: The differences that wait for the operator.
        has_deferred: Whether events were rejected because of the zone's budget or a name in use, so that the next
            connection must compare the resources.
        behind: Whether the sender has not caught up (kds/rules/held_changes.py).
        permitted: In a zone, the index of Global's log that last changed the zone's permissions (kds/takeover.py).
        watermark: The sender's newest watermark (kds/watermarks.py).
    """

    cluster: str = ""
    index: int = 0
    releases: tuple[str, str] = ("", "")
    incomplete: bool = False
    held: tuple[Held, ...] = ()
    has_deferred: bool = field(default=False, name="over_budget")
    behind: bool = False
    permitted: int = 0
    watermark: str = ""


class Takeover(Struct, frozen=True, omit_defaults=True):
    """The decision whether Global may serve a zone (kds/takeover.py).

    Attributes:
        state: "refused" lasts until the operator confirms, and "unknown" until the zone reports.
        found: The finding behind the decision, as a clause for messages.
        restored: Whether the zone waits because Global was restored.
    """

    state: Literal["confirmed", "refused", "unknown"]
    found: str = ""
    restored: bool = False


class Enrolled(Struct, frozen=True):
    """A zone that has joined with a join token.

    Attributes:
        trust_domains: The random trust domains that its cluster had chosen before it had a name.
        token_ids: The IDs of the zone tokens that it got for its join tokens. Renewals keep them.
    """

    trust_domains: tuple[str, ...] = ()
    token_ids: tuple[str, ...] = ()


class GlobalLink(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A zone's settings for connecting to the global control plane.

    Attributes:
        addresses: URLs with the scheme grpcs or grpc, which are tried in turn.
        ca: The PEM certificates of the CA that signed the server's certificate; "" for the system's CAs.
        cluster: The ID of the global control plane that was joined.
        join_token: The ID of the join token that was used, or "".
        discovers_replicas: Whether the zone also uses the addresses that Global reports later.
        ca_version: The version of the CAs that Global has announced; 0 for those received when joining.
    """

    addresses: tuple[str, ...]
    ca: str = ""
    skip_verify: bool = False
    cluster: str = ""
    join_token: str = ""
    discovers_replicas: bool = False
    ca_version: int = 0
