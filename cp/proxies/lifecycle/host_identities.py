"""Record the identity of a host with several services, so that it outlasts the host's Dataplane."""

from collections.abc import Iterator

from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.admission.host_identities import (
    declared_services,
    has_choice,
    host_entry,
    identity_service,
    service_of_newcomer,
)
from mesh.records import HOST_IDENTITIES
from mesh.resource import IDENTITY_SERVICE, ResourceKey
from mesh.view import View


def hosts_with_choice(context: Context, key: ResourceKey, view: View) -> Iterator[ResourceKey]:
    """Yield the key of a changed Dataplane if it has several services."""
    if (dataplane := view.get(*key)) is not None and has_choice(dataplane):
        yield key


def record_identity(context: Context, key: ResourceKey, view: View, now: float) -> Result:
    """Return the write that makes a new registration of this host get its present identity; None if it would."""
    dataplane = view.get(*key)
    if dataplane is None or not has_choice(dataplane):
        return None
    recorded = HOST_IDENTITIES.get(view, key.mesh) or {}
    chosen = identity_service(dataplane)
    if chosen == service_of_newcomer(view, dataplane):
        return None
    # Without the label, all hosts of these services have this identity. Permissions name it, so new hosts need it, too.
    entry = " ".join(declared_services(dataplane))
    if IDENTITY_SERVICE in dataplane.labels or entry in recorded or host_entry(dataplane) in recorded:
        entry = host_entry(dataplane)
    record = HOST_IDENTITIES.resource(recorded | {entry: chosen}, key.mesh)
    return Writes.of(view, {record.key: record}, "hosts keep their identities", inputs=[key])


CONTROLLER = Controller(
    name="host-identities", mode="zone", watches={"Dataplane": hosts_with_choice}, reconcile=record_identity
)
