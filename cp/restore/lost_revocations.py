"""Revocations of zone tokens that a restored Global has lost, and that its zones still know (ADR 69). Pure.

Global refuses such a token for as long as a zone holds the newer list. A zone may lie, so only its first report after
the restore counts, only if the backup knows the zone, and not against a zone that the operator has let in by name.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from cp.auth.revocations import parse
from kds.link_status import epoch_of, is_current
from kds.takeover import takeover_of
from mesh.kinds.zone import ZONE
from mesh.records import LINK_STATUS, ZONE_TAKEOVER
from mesh.records.links import LinkStatus
from mesh.view import View


def with_first_report(status: LinkStatus, before: LinkStatus | None, view: View) -> LinkStatus:
    """Return the status of a connected zone with the revocations that count. before: the recorded status."""
    epoch = epoch_of(view.index)
    if before is not None and before.revoked_epoch == epoch:
        holds = any(each.kind == "GlobalSecret" for each in status.held_by_peer)
        return replace(status, revoked=before.revoked if holds else "", revoked_epoch=epoch)
    if status.peer_epoch is None:  # it has not compared yet
        return status
    zone = ZONE.get(view, "", status.zone)
    is_in_backup = zone is not None and epoch_of(zone.version) < epoch
    return replace(status, revoked=status.revoked if is_in_backup else "", revoked_epoch=epoch)


def zone_reporting_revocation(view: View, zone: str, claims: Mapping[str, Any]) -> str:
    """Return a zone that reports the revocation of a token of `zone`; "" if none does."""
    epoch = epoch_of(view.index)
    if not epoch:
        return ""
    takeover = takeover_of(view, zone)
    if takeover is not None and not takeover.restored and is_current(view, ZONE_TAKEOVER.key(zone)):
        return ""
    reports = (each for each in LINK_STATUS.values(view) if each.revoked and each.revoked_epoch == epoch)
    return next((each.zone for each in reports if parse(each.revoked.encode()).covers(claims)), "")
