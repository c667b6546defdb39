"""The state of the link between a zone and Global, as `raftmesh zone status` shows it on both sides.

The replica that holds the link writes it to the log as a Config record, when it has changed and at most every few
seconds, so that every replica can answer. These records never leave the cluster.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
from msgspec import Struct, field

from mesh.reader import Reader

STATUS = "zone-link-status."  # + the zone's name; on Global one record for each zone, in a zone one
POSITION = "zone-link-position."  # + the zone's name: the last event that was applied from the peer
ALLOWED = "zone-link-allowed-deletions."  # + the zone's name: written by the operator, deleted when used
HOLDER = "zone-link-holder."  # + the zone's name: the connection that holds it, or held it last
REMOVAL = "zone-removal."  # + the zone's name: it was deleted on Global; what came from it is to be removed
TAKEOVER = "zone-link-takeover."  # + the zone's name
REPLICA = "zone-link-replica."  # + a node id of Global: its port for zones
REQUEST_KEY = "zone-link-request-key"  # GlobalSecret: signs the requests between replicas of Global
_KEY_CHARS_MAX, _REASON_CHARS_MAX = 253, 1000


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
    """Deletions of one kind that wait for the operator. names: the first twenty."""

    kind: str
    deleted: int
    present: int
    names: tuple[str, ...] = ()


OTHER_GLOBAL = Held("Config", 1, 1, ("kuma-cluster-id",))
"""The question whether a Global with another identity counts (kds/rules/known_global.py). The operator answers it like
one about held deletions."""


class LinkStatus(Struct, frozen=True, rename="camel"):
    """One link. Times are RFC 3339; positions are log indexes, 0 if the peer runs Kuma.

    language: "events" between clusters of raftmesh, "kds" with Kuma. sent, received: events or resources since connect.
    lag_events, lag_s: what the peer has not acknowledged yet, and since when.
    withheld, refused: totals; problems: the first hundred of both.
    token_expires_s: of the zone's newest token, in Unix seconds; 0 without one. token_renews: the zone renews it.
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


class Holder(Struct, frozen=True, rename="camel"):
    """The connection that claimed the name of a zone last.

    address: its IP address. key_hash: SHA-256 of the secret that all replicas of a zone of raftmesh send; "" for Kuma.
    """

    address: str = ""
    key_hash: str = ""


class Allowed(Struct, frozen=True, rename="camel"):
    """The deletions that the operator allows, by kind: how many were held. A list that deletes more is held again."""

    deletions: dict[str, int]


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


def allowed_deletions(reader: Reader, zone: str) -> dict[str, int]:
    """How many deletions of each kind the operator allows from the peer; see Allowed."""
    found = reader.get("Config", "", ALLOWED + zone)
    return {} if found is None else msgspec.json.decode(found.spec.config, type=Allowed).deletions
