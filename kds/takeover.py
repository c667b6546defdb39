"""Keeps a Global from wiping a zone whose state it does not have (ADR 62).

A zone of Kuma deletes every mesh, CA and policy that the first lists of its Global lack. So before Global sends
anything to a zone for the first time, it finds out whether the zone has meshes:

| the zone | has meshes if |
|---|---|
| runs raftmesh | its metadata say so, and they do not come from this Global |
| runs Kuma, which never sends its meshes | its first lists, of all kinds, have a resource that belongs to a mesh |

A zone without meshes is taken over at once. Any other one, and one that does not tell, is refused until the operator
confirms. The result is a Config record, so all replicas know it, and a zone that is scaled to zero later stays refused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Literal
from urllib.parse import unquote

import msgspec
from msgspec import Struct

from kds.kuma import messages
from kds.kuma.kinds import FROM_ZONES
from kds.kuma.zone.identity import GLOBAL_HEADER, MESHES_HEADER
from kds.link_status import TAKEOVER
from kds.port import CallRefused, LiveViews
from kds.rules.outgoing import CLUSTER_ID
from kds.submission import decided
from mesh.documents.codec import encode_value
from mesh.kinds.security.secrets import ConfigSpec
from mesh.kinds.zone import Zone
from mesh.reader import Reader
from mesh.registry import KINDS
from mesh.resource import Resource
from raftstore.port import Store
from raftstore.types import Absent, Guard, Key, Put, Txn, VersionIs, Write

# Kuma lists all kinds within seconds, but nothing at all while it has no resource.
LISTED_S_MAX = 60.0
# Of the first lists of a zone without meshes, which are kept in memory until it is taken over.
LISTED_BYTES_MAX = 1 << 20


class Takeover(Struct, frozen=True):
    """state: "refused" lasts until the operator confirms; "unknown" until the zone tells. found: a clause."""

    state: Literal["confirmed", "refused", "unknown"]
    found: str = ""


CONFIRMED = Takeover("confirmed")
NOT_LISTED = Takeover("unknown", "has not listed its resources, so it may have meshes")


def takeover_of(reader: Reader, zone: str) -> Takeover | None:
    """None for a zone that has never tried to connect. One that an earlier release has served is taken over."""
    found = reader.get("Config", "", TAKEOVER + zone)
    if found is not None:
        return msgspec.json.decode(found.spec.config, type=Takeover)
    return CONFIRMED if reader.get("ZoneInsight", "", zone) is not None else None


def is_of_earlier_release(reader: Reader, zone: str) -> bool:
    """Whether a zone was served before there were takeovers, when every zone got the private keys for tokens."""
    return reader.get("Config", "", TAKEOVER + zone) is None and takeover_of(reader, zone) == CONFIRMED


def why_refused(reader: Reader, zone: str) -> str:
    """Why the zone waits for the operator, with the remedy; "" if it does not."""
    takeover = takeover_of(reader, zone)
    if takeover is None or takeover == CONFIRMED:
        return ""
    return (
        f"zone {zone} {takeover.found}, and this Global has not taken it over. Nothing is sent, because the zone would "
        "delete or replace its meshes, CAs and policies. Copy them here first: `raftmesh migrate kuma --global` for "
        "Kuma, `raftmesh zone join` for raftmesh, or restore a backup. To connect the zone to this Global as it is, "
        f"run `raftmesh zone take-over {zone}`"
    )


def announced(reader: Reader, headers: Mapping[str, str]) -> Takeover:
    """What follows from the metadata of a zone of raftmesh."""
    meshes, own = headers.get(MESHES_HEADER), reader.get("Config", "", CLUSTER_ID)
    if meshes is None:
        return Takeover("unknown", "runs a release that does not report whether it has meshes")
    if meshes == "0" or (own is not None and unquote(headers.get(GLOBAL_HEADER, "")) == own.spec.config):
        return CONFIRMED
    return Takeover("refused", "has meshes")


async def first_lists(read: Callable[[], Awaitable[bytes | None]]) -> tuple[Takeover, list[bytes]]:
    """Read a zone's responses until it is known whether it has meshes. Returns that, and the responses.

    All kinds must have been requested. Raises CallRefused.
    """
    unlisted, responses, size = set(FROM_ZONES), [], 0
    try:
        async with asyncio.timeout(LISTED_S_MAX):
            while unlisted:
                if (data := await read()) is None:
                    raise CallRefused("UNAVAILABLE", "the zone has closed the stream")
                response = messages.parse(messages.DeltaResponse, data)
                kind = response.type_url
                if kind in FROM_ZONES and KINDS[kind].scope == "mesh" and response.resources:
                    return Takeover("refused", f"has meshes (it reports resources of the kind {kind})"), []
                size += len(data)
                if size > LISTED_BYTES_MAX:
                    return Takeover("refused", "has more resources than a new zone"), []
                unlisted.discard(kind)
                responses.append(data)
    except TimeoutError:
        return NOT_LISTED, []
    except ValueError as error:
        raise CallRefused("INVALID_ARGUMENT", str(error)) from None
    return CONFIRMED, responses


class Takeovers:
    """Records and enforces what is found out about zones. actor: of the writes."""

    def __init__(self, store: Store, live: LiveViews, actor: str) -> None:
        self._store = store
        self._live = live
        self._actor = actor

    def is_decided(self, zone: str) -> bool:
        """Whether the zone is taken over, or only the operator can change that."""
        known = takeover_of(self._live.view, zone)
        return known is not None and known.state != "unknown"

    async def record(self, zone: str, found: Takeover) -> None:
        """Record a finding, unless there is a decision. It creates the Zone, so that its link is shown."""
        while not self.is_decided(zone) and takeover_of(self._live.view, zone) != found:
            view, key, record = self._live.view, Key("Config", "", TAKEOVER + zone), Key("Zone", "", zone)
            spec, stored = ConfigSpec(config=msgspec.json.encode(found).decode()), view.get(*key)
            writes: list[Write] = [Put(key, encode_value(Resource(*key, spec=spec)))]
            guards: list[Guard] = [Absent(key) if stored is None else VersionIs(key, stored.version)]
            guards.append(Absent(Key("ZoneInsight", "", zone)))
            if view.get(*record) is None:
                writes.append(Put(record, encode_value(Resource(*record, spec=Zone(enabled=True)))))
                guards.append(Absent(record))
            cause = f"zone {zone} connects for the first time"
            await decided(
                Txn(tuple(writes), tuple(guards), actor=self._actor, cause=cause), self._store, self._live
            )

    async def wait(self, zone: str) -> None:
        """Wait for the decision, which another call of the zone brings about, perhaps on another replica."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + LISTED_S_MAX
        while not self.is_decided(zone) and clock() < deadline:
            await self._live.wait_for(self._live.index + 1, deadline - clock())
        await self.record(zone, NOT_LISTED)

    def require(self, zone: str) -> None:
        """Raises CallRefused unless the zone is taken over."""
        if takeover_of(self._live.view, zone) != CONFIRMED:
            reason = why_refused(self._live.view, zone) or f"zone {zone!r} was deleted on Global"
            raise CallRefused("FAILED_PRECONDITION", reason)
