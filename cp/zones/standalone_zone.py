"""On Global: delete the Zone that the cluster created for itself when it first ran in the default mode, `zone`.

No control plane will connect under that name, so it would be reported as disconnected forever.
"""

from collections.abc import Iterable

from cp.runtime.reconciliation.controller import Controller
from cp.runtime.reconciliation.reconciler import Writes
from mesh.records import LINK_STATUS, ZONE_HOLDER
from mesh.resource import UNNAMED_ZONE, ResourceKey
from mesh.view import View


def reconcile(state: object, key: ResourceKey, view: View, now: float) -> Writes | None:
    """Delete the Zone, unless Global has created it or a zone has connected under its name."""
    zone = view.get(*key)
    link_keys = (LINK_STATUS.key(key.name), ZONE_HOLDER.key(key.name))
    if zone is None or zone.origin != "zone" or any(view.get(*link_key) for link_key in link_keys):
        return None
    return Writes.of(view, {key: None}, "the cluster has become a global control plane", inputs=link_keys)


def _unnamed_zone(state: object, key: ResourceKey, view: View) -> Iterable[ResourceKey]:
    return (key,) if key.name == UNNAMED_ZONE else ()


CONTROLLER = Controller(
    name="standalone-zone", mode="global", watches={"Zone": _unnamed_zone}, reconcile=reconcile
)
