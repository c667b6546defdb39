"""In a zone that has joined with a token: delete its former default policies once Global has sent equal ones.

A zone's policy takes precedence over those of Global, so these duplicates would override the timeouts, retries and
limits that users write there.

The zone's defaults are not copied to Global, because a join token could then write policies for all zones.
"""

from collections.abc import Iterable

from cp.runtime.reconciliation.controller import Controller
from cp.runtime.reconciliation.reconciler import Writes
from mesh.admission.default_updates import without_retired
from mesh.admission.defaults import default_documents
from mesh.documents.codec import DEFAULT_MESH
from mesh.policy.initial import is_default_policy
from mesh.policy.metadata import Meta
from mesh.records import GLOBAL_LINK
from mesh.resource import ResourceKey
from mesh.view import View


def reconcile(state: object, key: ResourceKey, view: View, now: float) -> Writes | None:
    """Delete the zone's duplicate of one default policy of Global."""
    link = GLOBAL_LINK.get(view)
    stored_link = GLOBAL_LINK.stored(view)
    copy = view.get(*key)
    if copy is None or link is None or stored_link is None or not link.join_token:
        return None
    own = view.get(key.kind, key.mesh, copy.display_name)
    if own is None or own.origin == "global" or copy.spec not in (own.spec, without_retired(own).spec):
        return None
    # A policy that was written after the join is meant to override Global.
    if own.modified_ms > stored_link.created_ms:
        return None
    return Writes.of(view, {own.key: None}, "Global has the same default policy", inputs=[key])


def _default_of_global(state: object, key: ResourceKey, view: View) -> Iterable[ResourceKey]:
    policy = view.get(*key)
    if policy is None or policy.origin != "global" or policy.zone:
        return ()
    # A shadow policy has no effect, so it cannot take the place of another one.
    is_shadow = Meta(*key, policy.labels).shadow
    return (key,) if is_default_policy(key.kind, key.mesh, policy.display_name) and not is_shadow else ()


CONTROLLER = Controller(
    name="duplicate-defaults",
    mode="zone",
    watches={policy["type"]: _default_of_global for policy in default_documents(DEFAULT_MESH, is_3_0=False)},
    reconcile=reconcile,
)
