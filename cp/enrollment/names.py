"""Record that an enrolled host has registered its proxy, so that the name can be reused after it leaves."""

from msgspec.structs import replace

from cp.auth.proxy_binding import describe
from cp.enrollment.join_tokens import name_suffix
from cp.runtime.reconciliation.controller import Context, Controller, own_key
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.proxies.credential import credential_in
from mesh.proxies.insights import proxy_key
from mesh.records import JOINED_NAME
from mesh.resource import ResourceKey
from mesh.view import View


def note_registration(context: Context, key: ResourceKey, view: View, now: float) -> Result:
    """Return the write that adds a newly registered proxy's services to its name reservation; None if none is due."""
    suffix = name_suffix(key.mesh, key.name)
    holder = JOINED_NAME.get(view, suffix)
    dataplane = view.get(*proxy_key(key))
    if holder is None or holder.services is not None or dataplane is None:
        return None
    # The insight may still be that of the name's former holder.
    if credential_in(view.get(*key)).id != holder.id:
        return None
    services = sorted(describe(dataplane, view).services)
    record = JOINED_NAME.resource(replace(holder, services=services), suffix)
    return Writes.of(view, {record.key: record}, "enrolled proxies have registered")


CONTROLLER = Controller(
    name="enrolled-names", mode="zone", watches={"DataplaneInsight": own_key}, reconcile=note_registration
)
