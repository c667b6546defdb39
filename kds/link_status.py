"""The state of the link between a zone and Global, as `raftmesh zone status` shows it on both sides.

The replica that holds the link writes it to the log as a Config record, when it has changed and at most every few
seconds, so that every replica can answer. These records never leave the cluster.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator

import msgspec
from msgspec import Struct, field

from mesh.reader import Reader
from mesh.view import View
from raftstore.limits import RESTORE_EPOCH_GAP

STATUS = "zone-link-status."  # + the zone's name; on Global one record for each zone, in a zone one
POSITION = "zone-link-position."  # + the zone's name: the last event that was applied from the peer
ALLOWED = "zone-link-allowed-deletions."  # + the zone's name: written by the operator, deleted when used
CONFIRMED_FOR = "zone-link-confirmed."  # + the zone's name: on Global, the same for what that zone holds
HOLDER = "zone-link-holder."  # + the zone's name: the cluster that it belongs to
REMOVAL = "zone-removal."  # + the zone's name: it was deleted on Global; what came from it is to be removed
TAKEOVER = "zone-link-takeover."  # + the zone's name
REPLICA = "zone-link-replica."  # + a node id of Global: its port for zones
REQUEST_KEY = "zone-link-request-key"  # GlobalSecret: signs the requests between replicas of Global
_KEY_CHARS_MAX, _REASON_CHARS_MAX = 253, 1000
# Resources of each kind that a plan names.
NAMES_MAX = 20


def epoch_of(index: int) -> int:
    """The restore epoch of a log index: after a restore, the log continues RESTORE_EPOCH_GAP above its last index."""
    return index // RESTORE_EPOCH_GAP


def is_current(view: View, record_name: str) -> bool:
    """Whether a Config record exists, and was written since the last restore of this cluster."""
    found = view.get("Config", "", record_name)
    return found is not None and epoch_of(found.version) == epoch_of(view.index)


class Problem(Struct, frozen=True, rename="camel"):
    """A resource that is not copied. side: who noticed ("here" or "peer"). reason: a clause."""

    kind: str
    mesh: str
    name: str
    reason: str
    side: str = "here"


def bounded(kind: str, mesh: str, name: str, reason: str) -> tuple[str, str, str, str]:
    """The parts of a problem, truncated for records and messages: a peer chooses them."""
    return kind[:_KEY_CHARS_MAX], mesh[:_KEY_CHARS_MAX], name[:_KEY_CHARS_MAX], reason[:_REASON_CHARS_MAX]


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
            tuple(line[:_KEY_CHARS_MAX] for line in lines[:NAMES_MAX]) for lines in (self.names, self.changes)
        )
        return msgspec.structs.replace(self, names=names, changes=changes, digest=self.digest[:16])


def count_of(held: Iterable[Held]) -> int:
    """The number of held deletions and changes."""
    return sum(each.deleted + each.changed for each in held)


class LinkStatus(Struct, frozen=True, rename="camel"):
    """One link. Times are RFC 3339; positions are log indexes, 0 if the peer runs Kuma.

    language: "events" between clusters of raftmesh, "kds" with Kuma. sent, received: events or resources since connect.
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
    language: str = ""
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
        """The confirmation of these differences, too."""
        deletions, changes = dict(self.deletions), dict(self.changes)
        for each in held:
            deletions |= {each.kind: each.deleted} if each.deleted else {}
            changes |= {each.kind: each.digest} if each.changed else {}
        return Allowed(deletions, changes)

    def changed_kinds(self, held: Iterable[Held]) -> set[str]:
        """The kinds whose held changes are exactly those that were confirmed."""
        return {each.kind for each in held if each.changed and self.changes.get(each.kind) == each.digest}

    def covers_any(self, held: Iterable[Held]) -> bool:
        """Whether it would release some of these differences."""
        held = tuple(held)
        fits = (0 < each.deleted <= self.deletions.get(each.kind, 0) for each in held)
        return any(fits) or bool(self.changed_kinds(held))


def newly_held(before: LinkStatus, link: LinkStatus) -> str:
    """The line for the log when a link begins to hold differences of a kind; "" otherwise."""
    held, known = (*link.held, *link.held_by_peer), (*before.held, *before.held_by_peer)
    if {each.kind for each in held} <= {each.kind for each in known}:
        return ""
    kinds = ", ".join(f"{count_of((each,))} {each.kind}" for each in held)
    return f"the link of {link.zone} holds differences ({kinds}); see `raftmesh zone status {link.zone}`"


def urgent(link: LinkStatus) -> tuple[object, ...]:
    """The fields that are recorded as soon as they change."""
    return link.connected, link.held, link.held_by_peer, link.peer_epoch, link.roots, link.notice


def plan_of(link: LinkStatus) -> str:
    """The id of what both sides hold; a confirmation that names another one is refused."""
    sides = [
        [(each.kind, each.deleted, each.digest) for each in held] for held in (link.held, link.held_by_peer)
    ]
    return hashlib.blake2b(msgspec.json.encode(sides), digest_size=8).hexdigest()


def record(name: str, value: Struct) -> dict[str, str]:
    """The document of the Config record that keeps a value. name: e.g. STATUS + the zone's name."""
    return {"type": "Config", "name": name, "config": msgspec.json.encode(value).decode()}


def links(reader: Reader) -> Iterator[LinkStatus]:
    """All links of this cluster, sorted by zone."""
    for each in reader.list("Config"):
        if each.name.startswith(STATUS):
            yield msgspec.json.decode(each.spec.config, type=LinkStatus)


def link_of(reader: Reader, zone: str) -> LinkStatus | None:
    """The link of a zone, or None."""
    found = reader.get("Config", "", STATUS + zone)
    return None if found is None else msgspec.json.decode(found.spec.config, type=LinkStatus)


def holder_of(reader: Reader, zone: str) -> Holder:
    """See Holder; empty if the zone has not connected since this record exists."""
    found = reader.get("Config", "", HOLDER + zone)
    return Holder() if found is None else msgspec.json.decode(found.spec.config, type=Holder)


def allowed(view: View, zone: str, prefix: str = ALLOWED) -> Allowed:
    """What the operator has confirmed. A confirmation that a backup has brought back does not count.

    prefix: CONFIRMED_FOR for what Global passes on to the zone.
    """
    found = view.get("Config", "", prefix + zone)
    if found is None or not is_current(view, prefix + zone):
        return Allowed()
    return msgspec.json.decode(found.spec.config, type=Allowed)


def allowed_deletions(view: View, zone: str) -> dict[str, int]:
    """How many deletions of each kind the operator allows from the peer; see Allowed."""
    return allowed(view, zone).deletions
