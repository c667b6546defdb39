"""The changes with which a problem may have begun: writes of resources, and proxies that joined or left. Pure.

A kuma-dp that reconnects counts as a proxy that joined.
"""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from cp.runtime.provenance import ACTOR
from cp.runtime.view.history import Entry
from mesh.analysis.proxies import rejections_of
from mesh.documents.codec import rfc3339
from mesh.documents.ownership import SOURCE_KIND
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.records import ZONE_NAME
from mesh.redaction import redact_resource, secret_references
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from raftmesh_api.history import GUARD_ACTOR, OTHER_CLUSTERS
from raftmesh_api.problems import Change

type Action = Literal["created", "updated", "deleted", "joined", "left"]
type Mark = Literal["", "rejects", "reconnects"]
_PROXY_OF_INSIGHT = {insight: kind for kind, insight in INSIGHT_OF_KIND.items()}
_KINDS = frozenset(
    {kind.name for kind in KINDS.values() if kind.is_policy}
    | {"Mesh", "MeshService", "MeshExternalService", "MeshMultiZoneService", "MeshGateway", "MeshIdentity"}
    | {"MeshTrust", *INSIGHT_OF_KIND}
)


class Noted(NamedTuple):
    """A recorded change to a resource or proxy, which may have introduced a problem.

    Attributes:
        time_s: The time of the change, in Unix seconds.
        versions: The resource before and after the change. After a creation or deletion, there is only one.
        mark: If set, the entry is never blamed. It only records that a proxy began to reject its configuration
            ("rejects"), or that the same Envoy process connected again ("reconnects").
    """

    change: Change
    time_s: float
    versions: tuple[Resource, ...]
    mark: Mark = ""

    @property
    def key(self) -> ResourceKey:
        return ResourceKey(self.change.type, self.change.mesh, self.change.name)


def changes_in(before: View, entry: Entry, *, is_undoable: bool = True) -> Iterator[Noted]:
    """Yield the changes in one commit that can affect traffic.

    Args:
        before: The stored resources before the commit.
        is_undoable: Whether a rollback can revert the commit.
    """
    if ZONE_NAME.get(before) is None and ZONE_NAME.get(entry.view) is not None:
        return  # naming the zone rewrites most resources, but affects no call
    for event in entry.commit.events:
        key = ResourceKey(*event.key)
        if (
            key.kind not in _KINDS
            and key.kind not in _PROXY_OF_INSIGHT
            and not _is_tls_secret(entry.view, key)
        ):
            continue
        old, new = before.get(*key), entry.view.get(*key)
        mark: Mark = ""
        is_by_user = event.actor != ACTOR and not event.actor.startswith("proxy ")
        if key.kind in _PROXY_OF_INSIGHT:
            key, is_by_user = key._replace(kind=_PROXY_OF_INSIGHT[key.kind]), False
            action = _transition(old, new)
            if _rejected(new, 1) - _rejected(old, 2):  # after a reconnection, it rejects the same again
                began = Change(
                    entry.commit.index, rfc3339(entry.time_ms), "updated", *key, event.actor, False
                )
                yield Noted(began, entry.time_ms / 1000, (), "rejects")
            mark = "reconnects" if action == "joined" and _is_same_envoy(new) else ""
            old, new = None, entry.view.get(*key)
        elif event.actor == ACTOR and (
            key.kind == "MeshService" or (key.kind == "ZoneIngress" and old and new)
        ):
            continue  # it follows from a change of proxies
        else:
            action = _action(key.kind, old, new)
        if action is not None and (
            versions := tuple(version for version in (old, new) if version is not None)
        ):
            # A copy from another cluster, or from Kubernetes, would be written again.
            is_copy = event.actor.startswith(OTHER_CLUSTERS) or SOURCE_KIND in versions[-1].labels
            # A guard's write may be a rescue, and undoing that would bring the harm back.
            can_undo = is_by_user and is_undoable and not is_copy and event.actor != GUARD_ACTOR
            facts = entry.commit.index, rfc3339(entry.time_ms), action, *key, event.actor
            change = Change(*facts, can_undo, versions[-1].display_name)
            if key.kind == "Secret":
                versions = tuple(map(redact_resource, versions))
            yield Noted(change, entry.time_ms / 1000, versions, mark)


def _is_tls_secret(view: View, key: ResourceKey) -> bool:
    """Return whether a key is that of a gateway's Secret. Readers of the mesh may not know the names of others."""
    gateways = view.list("MeshGateway", key.mesh) if key.kind == "Secret" else ()
    return any(name == key.name for gateway in gateways for _, name in secret_references(gateway))


def _action(kind: str, old: Resource | None, new: Resource | None) -> Action | None:
    if old is not None and new is not None:
        return "updated" if (old.spec, old.labels) != (new.spec, new.labels) else None
    if kind in INSIGHT_OF_KIND:
        return "left" if new is None else "joined"
    return "deleted" if new is None else "created"


def _transition(old: Resource | None, new: Resource | None) -> Action | None:
    """Compare two versions of a proxy's status: return "joined" or "left" if it began or ceased to serve, or None."""
    was_serving, is_serving = _is_serving(old), _is_serving(new)
    return None if was_serving == is_serving else "joined" if is_serving else "left"


def _rejected(insight: Resource | None, streams: int) -> set[tuple[str, str]]:
    """Return the type and name of each xDS resource that a proxy rejected on its last `streams` xDS streams."""
    statuses = (stream.status for stream in (insight.spec.subscriptions[-streams:] if insight else ()))
    return {
        (rejection.type, rejection.name)
        for status in statuses
        if status
        for rejection in rejections_of(status)
    }


def _is_same_envoy(insight: Resource | None) -> bool:
    """Return whether a proxy's newest xDS stream is a reconnect of an Envoy process that was already serving."""
    streams = list(insight.spec.subscriptions[-2:] if insight is not None else ())
    return len(streams) == 2 and streams[0].run_id == streams[1].run_id != "" and not streams[0].state


def causes_among(changes: Sequence[Noted]) -> list[Noted]:
    """Return the changes that may cause problems, newest first. A disconnect followed by a reconnect is omitted."""
    causes, back = [], set()
    for noted in reversed(changes):
        if noted.mark == "reconnects":
            back.add(noted.key)
        elif noted.change.action == "left" and noted.key in back:
            back.remove(noted.key)
        elif not noted.mark:
            causes.append(noted)
    return causes


def _is_serving(insight: Resource | None) -> bool:
    streams = insight.spec.subscriptions if insight is not None else ()
    return any(stream.connect_time and not stream.disconnect_time and not stream.state for stream in streams)
