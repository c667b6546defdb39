"""End the access of the proxies whose last token is revoked, however that reached a revocation list.

A zone marks such a proxy's insight, which takes it out of all endpoints, and tells Global of a revocation that only the
zone knows. The zone and Global each list its certificates as revoked (mesh/kinds/security/revoked_certificates.py).
"""

import asyncio
import base64
import contextlib
import math
from collections.abc import Iterable, Iterator
from datetime import datetime

from msgspec.structs import replace

from cp.auth.issued.holders import OF_EGRESS, Holder, has_revoked_token, holders
from cp.proxies.lifecycle.presence import credential_replaced
from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result
from cp.runtime.settings.federation import zone_name
from cp.write.operations import PutOp
from cp.write.writer import Origin, ResourceWriter
from mesh.kinds.security import revoked_certificates as lists
from mesh.kinds.security.revoked_certificates import RevokedCertificates
from mesh.kinds.security.revoked_instances import REVOKED_INSTANCES_MAX, revoked_instances
from mesh.proxies.credential import credential_in
from mesh.proxies.insights import PROXIES
from mesh.resource import Resource, ResourceKey
from mesh.view import View

# A proxy presents a replaced token file only with its next stream, which Envoy opens within 4 s.
RECONNECT_S = 5.0
# Global also waits for the zone to learn of the revocation, and to report the new token.
RECONNECT_AT_GLOBAL_S = 2 * RECONNECT_S
_DAY_S = 24 * 3600
_CAUSE = "the tokens of proxies were revoked"


class _RevokedTokens:
    """The controller's state. Its keys are insights, which it marks, and meshes, whose list it writes."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._is_global = context.config.mode == "global"
        self._due: dict[ResourceKey, float] = {}  # by insight: when its proxy has had its time to reconnect

    def of_insight(self, key: ResourceKey, view: View) -> Iterable[ResourceKey]:
        insight = view.get(*key)
        return [key] if key in self._due or (insight and has_revoked_token(view, insight)) else []

    def of_secret(self, key: ResourceKey, view: View) -> Iterator[ResourceKey]:
        if "-token-revocations" in key.name:
            for kind in PROXIES:
                for insight in view.list(kind):
                    if key.mesh in ("", insight.mesh):
                        yield from self.of_insight(insight.key, view)
            yield from _meshes(view, key.mesh)

    async def reconcile(self, key: ResourceKey, view: View, now: float) -> Result:
        if key.kind == "Mesh":
            return await self._list_certificates(key.name, view, now)
        insight = view.get(*key)
        is_revoked = insight is not None and has_revoked_token(view, insight)
        if not is_revoked:
            self._due.pop(key, None)
        elif insight is not None and now < (due := self._due_time(insight, now)):
            return due
        for mesh in _meshes(view, key.mesh) if key.mesh or key.kind == OF_EGRESS else ():
            self._context.enqueue(mesh)
        if insight is None or not is_revoked or self._is_global or credential_in(insight).revoked:
            return None
        return credential_replaced(insight, replace(credential_in(insight), revoked=True), _CAUSE)

    def _due_time(self, insight: Resource, now: float) -> float:
        """Return the time at which a proxy with a revoked token counts as having no other."""
        if credential_in(insight).revoked:
            return now
        return self._due.setdefault(
            insight.key, now + (RECONNECT_AT_GLOBAL_S if self._is_global else RECONNECT_S)
        )

    async def _list_certificates(self, mesh: str, view: View, now: float) -> float | None:
        """Update a mesh's list of revoked certificates, and return the time at which the next entry expires."""
        if view.get("Mesh", "", mesh) is None:
            return None
        live = self._context.live
        departed = list(live.history.departed)
        zone = "" if self._is_global else zone_name(self._context.config, view)
        known = await asyncio.to_thread(holders, view, departed, mesh, zone)
        revoked = [
            holder
            for holder in known
            # The revocation of an instance covers all its certificates, and may keep their connections open.
            if has_revoked_token(view, holder.insight)
            and holder.instance.id not in revoked_instances(view, mesh)
            if view.get(*holder.insight.key) is None or self._due_time(holder.insight, now) <= now
        ]
        key = lists.list_of_global(mesh) if self._is_global else lists.list_of_zone(mesh)
        stored, now_s = lists.read(view, mesh, key), live.clock.now()
        entries = updated_entries(stored, known, revoked, now_s)
        if set(entries) != set(stored):
            data = base64.b64encode(lists.encode(entries)).decode()
            document = {"type": key.kind, "name": key.name, "data": data} | (
                {"mesh": mesh} if key.mesh else {}
            )
            writer = self._context.services.get(ResourceWriter)
            await writer.write([PutOp(document)], Origin(actor=ACTOR, cause=_CAUSE))
        next_s = min((entry.until_s for entry in entries if entry.until_s), default=math.inf)
        return None if math.isinf(next_s) else now + next_s - now_s


def updated_entries(
    stored: Iterable[RevokedCertificates], known: list[Holder], revoked: list[Holder], now_s: float
) -> list[RevokedCertificates]:
    """Return a list without the entries that have expired, and with as many of the revoked holders as it has room for.

    Args:
        known: All holders. Their marks outlast the entries, because a change of marks closes their connections.
    """
    instances = {holder.instance for holder in known}
    entries = {
        entry.instance: entry if now_s < entry.until_s else entry._replace(until_s=0)
        # A list that was merged after a restore may have several entries for an instance.
        for entry in sorted(stored, key=lambda entry: entry.until_s)
        if now_s < entry.until_s or entry.instance in instances
    }
    in_force = {instance for instance, entry in entries.items() if entry.until_s}
    for holder in revoked:
        instance, former = holder.instance, entries.get(holder.instance)
        has_room = instance in in_force or len(in_force) < REVOKED_INSTANCES_MAX
        if has_room and (former is None or former.mark != holder.mark):
            until_s = max(int(now_s + _lifetime_s(holder.insight)), former.until_s if former else 0)
            entries[instance] = RevokedCertificates(instance, holder.mark, until_s)
            in_force.add(instance)
    return list(entries.values())


def _lifetime_s(insight: Resource) -> float:
    """Return how long a proxy's certificates may last: as long as the last recorded one, and at least a day."""
    if (mtls := getattr(insight.spec, "mtls", None)) is not None:
        with contextlib.suppress(ValueError, TypeError):
            issued = datetime.fromisoformat(mtls.last_certificate_regeneration)
            expires = datetime.fromisoformat(mtls.certificate_expiration_time)
            return max((expires - issued).total_seconds(), _DAY_S)
    return _DAY_S


def _meshes(view: View, mesh: str) -> list[ResourceKey]:
    """Return the key of a mesh, or for "" those of all meshes."""
    return [ResourceKey("Mesh", "", mesh)] if mesh else [resource.key for resource in view.list("Mesh")]


CONTROLLER = Controller(
    name="revoked-tokens",
    watches=dict.fromkeys(PROXIES, _RevokedTokens.of_insight)
    | dict.fromkeys(("Secret", "GlobalSecret"), _RevokedTokens.of_secret),
    state=_RevokedTokens,
    reconcile=_RevokedTokens.reconcile,
    needs_current_view=True,
)
