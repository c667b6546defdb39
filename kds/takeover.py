"""Prevents Global from overwriting a zone's meshes with empty or outdated state.

A zone is *taken over* once Global may send it resources.

A Kuma zone deletes every mesh, CA and policy that the first lists of its Global lack. So before Global sends
anything to a zone for the first time, it finds out whether the zone has meshes:

| the zone | has meshes if |
|---|---|
| runs raftmesh | its metadata say so, and they do not come from this Global |
| runs Kuma, which never sends its meshes | its first lists, of all kinds, have a resource that belongs to a mesh |

A zone without meshes is taken over at once. Any other one, and one that does not tell, is refused until the operator
confirms. The result is a record, so all replicas know it, and a zone that is scaled to zero later stays refused.

After a restore of Global, more zones wait:

| the zone | gets nothing until |
|---|---|
| runs Kuma | the operator confirms. Global still accepts the zone's resources meanwhile |
| reports that its permissions were changed after the backup | the operator confirms |
| is new | Global has caught up with all other zones, or the operator confirms |

A zone that stays silent is never taken for an empty one, because a large zone is slow, too. A zone with meshes is
refused instead of kept waiting, so that the reason is in its own log, and nothing of it is stored or passed on.
"""

import asyncio
from collections.abc import Mapping
from datetime import datetime
from urllib.parse import unquote

from kds.epochs import current_epoch, first_index, is_current
from kds.kuma import messages
from kds.kuma.kinds import FROM_ZONES
from kds.kuma.zone.identity import GLOBAL_HEADER, MESHES_HEADER, PERMITTED_HEADER
from kds.port import CallRefused, LiveViews, Read
from kds.submission import submit_and_wait
from mesh.kinds.zone import ZONE, ZONE_INSIGHT, Zone
from mesh.reader import Reader
from mesh.records import CLUSTER_ID, LINK_STATUS, ZONE_PERMISSIONS, ZONE_TAKEOVER
from mesh.records.links import Takeover
from mesh.registry import KINDS
from mesh.resource import Resource
from mesh.transactions import put_of, require_unchanged
from mesh.view import View
from raftstore.port import Store
from raftstore.types import Absent, Key, Txn

# Kuma lists all kinds within seconds, but nothing at all while it has no resource.
LISTED_S_MAX = 60.0
# The size limit of a new zone's initial lists, which are buffered in memory until the zone is taken over.
LISTED_BYTES_MAX = 1 << 20


CONFIRMED = Takeover("confirmed")
NOT_LISTED = Takeover("unknown", "has not listed its resources, so it may have meshes")


def takeover_of(reader: Reader, zone: str) -> Takeover | None:
    """Return the record of whether Global may sync to a zone, or None if the zone has never tried to connect.

    A zone that an earlier release has served has only a ZoneInsight, and counts as confirmed.
    """
    if (takeover := ZONE_TAKEOVER.get(reader, zone)) is not None:
        return takeover
    return CONFIRMED if ZONE_INSIGHT.get(reader, "", zone) is not None else None


def zones_ahead(view: View) -> list[str]:
    """Return the zones that may know more than this Global: it was restored, and has not caught up with them."""
    epoch = current_epoch(view)

    def is_ahead(zone: str) -> bool:
        takeover, link = takeover_of(view, zone), LINK_STATUS.get(view, zone)
        if takeover is None or takeover.state != "confirmed":
            return False
        if link is not None and link.held_by_peer:
            return True
        is_compared = link is not None and link.peer_epoch == epoch
        return not is_compared and (takeover.restored or not is_current(view, ZONE_TAKEOVER.key(zone)))

    return [resource.name for resource in ZONE.list(view) if is_ahead(resource.name)] if epoch else []


def why_refused(reader: Reader, zone: str) -> str:
    """Return why the zone waits for the operator, with the remedy; "" if it does not."""
    takeover = takeover_of(reader, zone)
    if takeover is not None and takeover.restored:
        why = (
            takeover.found
            or "can neither hold nor report differences: it would replace its CAs and policies with those here"
        )
        return (
            f"Global was restored from a backup, and zone {zone} {why}. Nothing is sent to it. Repeat the changes that "
            f"were made after the backup, then run `raftmesh confirm zone/{zone}`"
        )
    if takeover is None or takeover.state == "confirmed":
        return ""
    return (
        f"zone {zone} {takeover.found}, and this Global has not taken it over. "
        "Syncing would delete or replace the zone's meshes, CAs and policies. Copy them here first (`raftmesh "
        f"docs operations/zones#zones-that-already-have-meshes`), or accept that with `raftmesh confirm zone/{zone}`"
    )


def as_new(view: View) -> Takeover:
    """Return the takeover state for a zone without meshes: confirmed, unless a restored Global is still catching up."""
    if ahead := zones_ahead(view):
        reason = f"is new, and would get CAs and policies that zone {ahead[0]} may have replaced since"
        return Takeover("unknown", reason, restored=True)
    return CONFIRMED


def takeover_from_metadata(reader: View, headers: Mapping[str, str]) -> Takeover:
    """Decide from a raftmesh zone's gRPC metadata whether Global may sync to it without an operator's confirmation."""
    meshes, own = headers.get(MESHES_HEADER), CLUSTER_ID.get(reader)
    if meshes is None:
        return Takeover("unknown", "has not reported whether it has meshes")
    if meshes == "0":
        return as_new(reader)
    if own is not None and unquote(headers.get(GLOBAL_HEADER, "")) == own:
        return CONFIRMED
    return Takeover("refused", "has meshes")


def lost_permissions(view: View, zone: str, headers: Mapping[str, str]) -> str:
    """Return a reason to pause syncing if a zone reports a permission change that Global has lost; "" otherwise."""
    known = headers.get(PERMITTED_HEADER, "")[:20]
    if known.isdecimal() and int(known) > ZONE_PERMISSIONS.version(view, zone):
        return "had its permissions changed after that (`raftmesh zone allow`), so those here may be wider"
    return ""


async def first_lists(read: Read) -> tuple[Takeover, list[bytes]]:
    """Read a Kuma zone's initial lists until it is known whether it has meshes that Global would overwrite.

    Return the takeover state and, if that is confirmed, the responses that were read.

    All kinds must have been requested. Raises CallRefused.
    """
    unlisted, responses, size = set(FROM_ZONES), [], 0
    try:
        async with asyncio.timeout(LISTED_S_MAX):
            while unlisted:
                if (data := await read()) is None:
                    raise CallRefused("UNAVAILABLE", "the zone has closed the stream")
                response = messages.parse_from_peer(messages.DeltaResponse, data)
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
    return CONFIRMED, responses


class Takeovers:
    """Records and enforces whether Global may sync to each zone, or must wait for an operator's confirmation.

    Args:
        actor: The author of the writes, for the audit history.
    """

    def __init__(self, store: Store, live: LiveViews, actor: str) -> None:
        self._store = store
        self._live = live
        self._actor = actor

    def is_decided(self, zone: str) -> bool:
        """Return whether syncing to a zone is confirmed, or rejected until an operator confirms it."""
        known = takeover_of(self._live.view, zone)
        return known is not None and known.state != "unknown"

    async def record(self, zone: str, takeover: Takeover) -> None:
        """Store whether Global may sync to a new zone and so overwrite its meshes, unless that is already decided.

        Create a missing Zone, so that its link is shown.
        """
        while not self.is_decided(zone) and takeover_of(self._live.view, zone) != takeover:
            view, record = self._live.view, Key("Zone", "", zone)
            writes = [put_of(ZONE_TAKEOVER.resource(takeover, zone))]
            preconditions = [
                require_unchanged(view, ZONE_TAKEOVER.key(zone)),
                Absent(Key("ZoneInsight", "", zone)),
            ]
            if view.get(*record) is None:
                writes.append(put_of(Resource(*record, spec=Zone(enabled=True))))
                preconditions.append(Absent(record))
            cause = f"zone {zone} connects for the first time"
            await submit_and_wait(
                Txn(tuple(writes), tuple(preconditions), actor=self._actor, cause=cause),
                self._store,
                self._live,
            )

    async def wait(self, zone: str) -> None:
        """Wait until another call, perhaps on another replica, has decided whether Global may sync to a zone.

        After LISTED_S_MAX seconds, record that the zone has not listed its resources, unless a restore is blocking it.
        """
        clock = asyncio.get_running_loop().time
        deadline = clock() + LISTED_S_MAX
        while not self.is_decided(zone) and clock() < deadline:
            await self._live.wait_for(self._live.index + 1, deadline - clock())
        if (known := takeover_of(self._live.view, zone)) is None or not known.restored:
            await self.record(zone, NOT_LISTED)

    async def note_restore(self, zone: str, why: str = "") -> None:
        """On a zone's first connection after Global was restored, pause syncing to it until an operator confirms.

        Args:
            why: The reason to show. By default, it is that the zone cannot hold outdated changes itself.
        """
        while True:
            view, key = self._live.view, ZONE_TAKEOVER.key(zone)
            known = takeover_of(view, zone)
            if (
                known is None
                or known.state != "confirmed"
                or not current_epoch(view)
                or is_current(view, key)
            ):
                return
            takeover = Takeover("confirmed", why, restored=bool(why) or not _was_served(view, zone))
            put, precondition = put_of(ZONE_TAKEOVER.resource(takeover, zone)), require_unchanged(view, key)
            cause = f"zone {zone} connects to a restored Global"
            await submit_and_wait(
                Txn((put,), (precondition,), actor=self._actor, cause=cause), self._store, self._live
            )

    def is_held(self, zone: str) -> bool:
        """Return whether the zone must get nothing, because Global was restored."""
        known = takeover_of(self._live.view, zone)
        return known is not None and known.restored

    def require(self, zone: str) -> None:
        """Raise CallRefused unless it is confirmed that Global may take over the zone's meshes."""
        known = takeover_of(self._live.view, zone)
        if known is None or known.state != "confirmed":
            reason = why_refused(self._live.view, zone) or f"zone {zone!r} was deleted on Global"
            raise CallRefused("FAILED_PRECONDITION", reason)


def _was_served(view: View, zone: str) -> bool:
    """Return whether a zone's insight shows a connection since the restore, which an earlier release did not record."""
    insight = ZONE_INSIGHT.get(view, "", zone)
    first = first_index(view)
    times = (
        [
            subscription.connect_time
            for subscription in insight.spec.subscriptions
            if subscription.connect_time
        ]
        if insight
        else []
    )
    since_ms = min(
        (resource.modified_ms for resource in view.unordered() if resource.version >= first), default=0
    )
    return bool(times and since_ms) and datetime.fromisoformat(times[-1]).timestamp() * 1000 >= since_ms
