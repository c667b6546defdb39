"""The effects of a change on the calls and the open connections of one zone. Pure."""

from collections.abc import Collection, Iterator, Sequence
from functools import cached_property

from cp.write.impact import Impact, Resources, may_end_calls
from mesh.policy.binding import PERMISSION
from mesh.resource import Resource, ResourceKey, is_binding
from mesh.view import Change, View
from observe.drains.announcements import Announcement, announce_drains, denying_proxies, predicted_drains
from observe.drains.links import closed_links
from observe.drains.proxies import is_likely_to_drain
from observe.traffic.edges import Edge
from observe.traffic.ended_calls import EndedCall, ending_calls, may_end_any_call
from observe.traffic.plaintext.needs import rejected_callers
from observe.traffic.reachability import Reachability
from observe.traffic.summary import Summary
from raftmesh_api.traffic import PlaintextCaller


class Effects:
    """Compares the derived configurations before and after a change with the observed traffic.

    Args:
        view: The state from which `impact` was derived. It must have paths.
        is_reversed: Whether `changes` undo the change, because it has already been applied.
    """

    def __init__(
        self, view: View, changes: Sequence[Change], impact: Impact, zone: str, *, is_reversed: bool = False
    ) -> None:
        assert impact.paths is not None

        def in_order[T](now: T, changed: T) -> tuple[T, T]:
            return (changed, now) if is_reversed else (now, changed)

        self._views = in_order(view, view.with_changes(view.index, changes)[0])
        self._paths = in_order(*impact.paths)
        self._resources = in_order(*impact.resources)
        self._zone = zone

    @cached_property
    def before(self) -> Reachability:
        return Reachability(self._views[0], self._paths[0], self._zone)

    @cached_property
    def after(self) -> Reachability:
        return Reachability(self._views[1], self._paths[1], self._zone)

    def needs_traffic(self) -> bool:
        """Return whether any call or connection can be affected. Collecting the traffic costs as much as the mesh."""
        return self._paths[1].has_changed(self._paths[0]) or self._drains_or_denies()

    def takes_away(self) -> bool:
        """Return whether the change would break any call or connection, including those that were not observed."""
        return self._drains_or_denies() or may_end_any_call(self.before, self.after)

    def ended(self, seen: Summary) -> Iterator[EndedCall]:
        """Yield the observed calls that would fail, each with its reason."""
        return ending_calls(seen, self.before, self.after)

    def rejected(self, seen: Summary) -> Iterator[PlaintextCaller]:
        """Yield the plaintext callers that would be rejected."""
        return rejected_callers(seen, *self._views)

    def links(self, seen: Summary) -> list[Edge]:
        """Return the calls between instances of one workload whose open connections would be closed."""
        return closed_links(self.before, *self._resources, seen)

    def drains(self, seen: Summary, meshes: Collection[str]) -> list[Announcement]:
        """Return the warnings about open connections in some meshes."""
        return announce_drains(self.before, *self._resources, seen, meshes)

    def _drains_or_denies(self) -> bool:
        return drains_or_denies(self._views[0], *self._resources)


def drains_or_denies(view: View, before: Resources, after: Resources) -> bool:
    """Return whether a change of Envoy resources would close some connection or deny some client."""
    return any(denying_proxies(before, after)) or any(predicted_drains(view, before, after))


def is_harmless(view: View, changes: Sequence[Change]) -> bool:
    """Return whether changes are known to take nothing away, without deriving any configuration."""
    for key, new in changes:
        if key.kind == PERMISSION:
            if not _only_allows(view, key, new):
                return False
        elif may_end_calls(key.kind) or is_likely_to_drain(view, key):
            return False
    return True


def _only_allows(view: View, key: ResourceKey, new: Resource | None) -> bool:
    """Return whether writing or deleting a permission does no more than allow further callers."""
    old = view.get(*key)
    # Beside permissions by tags, a caller must be allowed by both forms.
    if any(other.spec.from_ for other in view.list(PERMISSION, key.mesh)):
        return False
    if new is not None and (new.spec.from_ or is_binding(new.labels)):
        return False
    if old and new and (old.spec.target_ref, old.labels) != (new.spec.target_ref, new.labels):
        return False
    keeps_allowed = all(
        _matches(old, action) <= _matches(new, action) for action in ("allow", "allow_with_shadow_deny")
    )
    return keeps_allowed and _matches(new, "deny") <= _matches(old, "deny")


def _matches(permission: Resource | None, action: str) -> set[str]:
    rules = permission.spec.rules if permission is not None else ()
    return {repr(match) for rule in rules for match in getattr(rule.default, action) or ()}
