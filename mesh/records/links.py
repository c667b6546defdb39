"""The values of the records about links between zones and Global."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Literal

import msgspec
from msgspec import Struct, field

KEY_CHARS_MAX = 253
# Resources of each kind that a plan names.
NAMES_MAX = 20


class Problem(Struct, frozen=True, rename="camel"):
    """A resource that is not copied. side: who noticed ("here" or "peer"). reason: a clause."""

    kind: str
    mesh: str
    name: str
    reason: str
    side: str = "here"


class Held(Struct, frozen=True, rename="camel"):
    """The differences of one kind that wait for the operator (kds/rules/held_changes.py).

    deleted: how many of the `present` resources the peer lacks. names: the first twenty of these.
    changed: how many it would change or create. changes: the first twenty, as "~ NAME: FIELDS" or "+ NAME".
    digest: identifies all changes, so that a confirmation applies to no others.
    """

    kind: str
    deleted: int
    present: int
    names: tuple[str, ...] = ()
    changed: int = 0
    changes: tuple[str, ...] = ()
    digest: str = ""

    def bounded(self) -> Held:
        """The same with texts that fit into a record: a peer chooses them."""
        names, changes = (
            tuple(line[:KEY_CHARS_MAX] for line in lines[:NAMES_MAX]) for lines in (self.names, self.changes)
        )
        return msgspec.structs.replace(self, names=names, changes=changes, digest=self.digest[:16])


class LinkStatus(Struct, frozen=True, rename="camel"):
    """One link. Times are RFC 3339; positions are log indexes, 0 if the peer runs Kuma.

    protocol: "events" between clusters of raftmesh, "kds" with Kuma; stored under its earlier name.
    sent, received: events or resources since connect.
    lag_events, lag_s: what the peer has not acknowledged yet, and since when.
    withheld, refused: totals; problems: the first hundred of both.
    token_expires_s: of the zone's newest token, in Unix seconds; 0 without one. token_renews: the zone renews it.
    held, held_by_peer: what each side keeps until the operator confirms. peer_epoch: the restore epoch of this cluster
    with which the peer has compared its resources. notice: why Global takes nothing from this zone.
    roots: by mesh, the CA certificates (PEM) that the zone trusts while it holds the Mesh or its Secrets.
    revoked: on Global, the zone's list of revoked zone tokens, as it first reported it in the restore epoch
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


class Holder(Struct, frozen=True, rename="camel"):
    """The cluster that the name of a zone belongs to (cp/zones/claims.py).

    address: of its last connection. key_hash: SHA-256 of the secret that all replicas of a zone of raftmesh send; ""
    for Kuma. log: the identity of its log, which a restore changes; "" for Kuma and earlier releases.
    rival: the last other cluster that has asked for the name since the holder connected.
    """

    address: str = ""
    key_hash: str = ""
    log: str = ""
    rival: Holder | None = None


class Allowed(Struct, frozen=True, rename="camel"):
    """What the operator has confirmed, by kind. Anything beyond it is held again.

    deletions: how many were held. changes: see Held.digest.
    """

    deletions: dict[str, int] = {}
    changes: dict[str, str] = {}

    def __bool__(self) -> bool:
        return bool(self.deletions or self.changes)

    def with_all(self, held: Iterable[Held]) -> Allowed:
        """Return the confirmation of these differences, too."""
        deletions, changes = dict(self.deletions), dict(self.changes)
        for hold in held:
            deletions |= {hold.kind: hold.deleted} if hold.deleted else {}
            changes |= {hold.kind: hold.digest} if hold.changed else {}
        return Allowed(deletions, changes)

    def changed_kinds(self, held: Iterable[Held]) -> set[str]:
        """Return the kinds whose held changes are exactly those that were confirmed."""
        return {each.kind for each in held if each.changed and self.changes.get(each.kind) == each.digest}

    def covers_any(self, held: Iterable[Held]) -> bool:
        """Return whether it would release some of these differences."""
        held = tuple(held)
        fits = (0 < each.deleted <= self.deletions.get(each.kind, 0) for each in held)
        return any(fits) or bool(self.changed_kinds(held))


class Position(Struct, frozen=True, omit_defaults=True):
    """cluster, index: the last applied event.

    releases: of the receiver and the sender. Another release may have other rules or more kinds, so the resources must
    be compared once.
    incomplete: a comparison has begun, and not all differences are written.
    has_deferred: events were refused for the zone's budget or for a name in use, so the next connection compares.
    held: differences that wait for the operator. behind: the sender has not caught up (kds/rules/held_changes.py).
    permitted: in a zone, the index of Global's log that last changed the zone's permissions (kds/takeover.py).
    watermark: the newest one from the sender (kds/watermarks.py).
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
    """state: "refused" lasts until the operator confirms; "unknown" until the zone tells. found: a clause.

    restored: the zone waits because Global was restored.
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
    """How to reach the global control plane.

    addresses: URLs with the scheme grpcs or grpc, tried in turn. ca: PEM certificates of the CA that signed the
    server's certificate; "" for those of the system. cluster: the id of the global control plane that was joined.
    join_token: the ID of the join token that was used, or "". discovers_replicas: whether the zone also uses the
    addresses that Global reports later. ca_version: of the CAs that Global has announced; 0 for those of the join.
    """

    addresses: tuple[str, ...]
    ca: str = ""
    skip_verify: bool = False
    cluster: str = ""
    join_token: str = ""
    discovers_replicas: bool = False
    ca_version: int = 0
