"""The values that the client sends and returns. Their JSON is described in docs/interfaces/api.md."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal

import msgspec

from raftmesh.api.endpoint import Document


class _Model(msgspec.Struct, frozen=True, rename="camel"):
    """Unknown fields are ignored, so that the client can read the responses of newer releases."""


class Put(_Model, frozen=True, omit_defaults=True, tag_field="op", tag="put"):
    """Create or replace a resource.

    Attributes:
        if_version: Write only if the resource has this version; 0 means that it must not exist.
        initial_policies: Whether a new Mesh gets the default policies.
        as_kubectl: In a plan on Kubernetes, take a manifest as `kubectl apply` would.
    """

    resource: Mapping[str, Any]
    if_version: int | None = None
    initial_policies: bool = True
    as_kubectl: bool = False


class Delete(_Model, frozen=True, omit_defaults=True, tag_field="op", tag="delete"):
    """Delete a resource. `mesh` is ignored for kinds of global scope; `if_version` is as in `Put`."""

    type: str
    mesh: str
    name: str
    if_version: int | None = None


Operation = Put | Delete


class Stored(_Model, frozen=True):
    """A resource, and its version: the log index at which it was last written."""

    document: Document
    version: int


class FieldChange(_Model, frozen=True):
    """One field that differs. `path` is such as `spec.to[0].default.idleTimeout`. Key material is hidden."""

    op: Literal["add", "remove", "replace"]
    path: str
    before: Any = msgspec.UNSET
    after: Any = msgspec.UNSET


class Result(_Model, frozen=True):
    """What a transaction did, or would do, to one resource.

    Attributes:
        outcome: Only plans report "unchanged"; a write of the same content is "updated".
        changes: The fields that would change; only in plans.
        implied: The resource is not named by an operation, such as a default policy of a new mesh; only in plans.
    """

    type: str
    mesh: str
    name: str
    outcome: Literal["created", "updated", "unchanged", "deleted"]
    changes: tuple[FieldChange, ...] = ()
    warnings: tuple[str, ...] = ()
    implied: bool = False

    @property
    def key(self) -> tuple[str, str, str]:
        """The kind, mesh and name of the resource."""
        return self.type, self.mesh, self.name


class Sample(_Model, frozen=True):
    """The requests, or TCP connections, of one call in a period. `rate` is per second."""

    calls: int
    failures: int
    rate: float
    p50_ms: float | None = None
    p95_ms: float | None = None


class Evidence(_Model, frozen=True):
    """One call that a guard watches.

    Attributes:
        caller: "*" for all that the proxies of the service received.
        verdict: "errors", "latency" or "vanished" if it got worse; else "doubtful", "ok" or "too-few".
        before: For the new version of a canary, the stable version.
        reason: The commonest reason of the failures.
    """

    mesh: str
    caller: str
    service: str
    verdict: str
    before: Sample
    after: Sample
    reason: str = ""


class Canary(_Model, frozen=True):
    """`steps` are the percentages that the new version gets one after the other; `share` is the present one."""

    service: str
    to: str
    steps: tuple[int, ...]
    share: int


class Guard(_Model, frozen=True):
    """A change that the control plane watches, or has watched (docs/traffic/guards.md).

    Attributes:
        state: "watching", then "kept", "undone", "aborted", "inconclusive", "superseded" or "failed".
        message: The reason of the state.
        index: The log index of the change.
        resources: The `type`, `mesh` and `name` of each resource that it may write.
        evidence: The worst calls, at most 10.
        drained: The connections and streams that drains have closed meanwhile.
    """

    id: str
    state: str
    message: str
    index: int
    author: str
    reason: str
    meshes: tuple[str, ...]
    started: str
    duration_seconds: float
    watched_seconds: float
    resources: tuple[dict[str, str], ...]
    canary: Canary | None = None
    drained: int = 0
    evidence: tuple[Evidence, ...] = ()


class StartedCanary(_Model, frozen=True):
    """The guard of a new canary, and which traffic it cannot shift."""

    guard: Guard
    warnings: tuple[str, ...] = ()


class Written(_Model, frozen=True):
    """A committed transaction: its log index, which is the new version of its resources, and one result each.

    Attributes:
        guard: If one was asked for, and the transaction changed something.
        ended_calls, drains: As in `Plan`, as far as the limited check of a write has come.
    """

    index: int
    results: tuple[Result, ...]
    guard: Guard | None = None
    ended_calls: tuple[dict[str, Any], ...] = ()
    ended_calls_total: int = 0
    ended_calls_reason: str = ""
    drains: tuple[dict[str, str], ...] = ()


class EnvoyChange(_Model, frozen=True):
    """An Envoy resource that would be added, changed or removed. `type` is its type URL."""

    type: str
    name: str
    op: Literal["add", "change", "remove"]


class ProxyChange(_Model, frozen=True):
    """A proxy whose configuration would change."""

    type: str
    mesh: str
    name: str
    op: Literal["add", "change", "remove"]
    resources: tuple[EnvoyChange, ...]
    resources_total: int


class Plan(_Model, frozen=True):
    """What a transaction would change in the state at `index`. Lists are limited; each `…_total` counts all.

    Attributes:
        proxies_reason: Why `proxies` is incomplete, or "".
        without_identity: The proxies that would have no identity: `mesh`, `name`, `plainText`, `reason`.
        ended_calls: The calls of the last week that would fail, each with a `message`.
        ended_calls_reason: Why `ended_calls` is incomplete, or "".
        drains: The open connections that would be closed: `mesh`, `reason`, `message`.
    """

    index: int
    results: tuple[Result, ...]
    proxies: tuple[ProxyChange, ...] = ()
    proxies_total: int = 0
    proxies_reason: str = ""
    without_identity: tuple[dict[str, Any], ...] = ()
    without_identity_total: int = 0
    ended_calls: tuple[dict[str, Any], ...] = ()
    ended_calls_total: int = 0
    ended_calls_reason: str = ""
    drains: tuple[dict[str, str], ...] = ()

    @property
    def has_changes(self) -> bool:
        """Whether the transaction would change any resource."""
        return any(result.outcome != "unchanged" for result in self.results)


class Event(_Model, frozen=True):
    """One change of one resource.

    Attributes:
        time: RFC 3339, in UTC.
        previous_version: 0 if the resource was created.
        via: The replica that received the write.
        resource: The new document, with key material hidden; None after a deletion, or without the right to read it.
        changes: The changed fields; only in the history.
    """

    index: int
    time: str
    op: Literal["put", "delete"]
    type: str
    mesh: str
    name: str
    previous_version: int
    actor: str
    reason: str
    request_id: str
    via: str
    resource: Document | None = None
    changes: tuple[FieldChange, ...] = ()


class Snapshot(_Model, frozen=True):
    """All watched resources at a log index."""

    index: int
    items: tuple[Document, ...]


class Commit(_Model, frozen=True):
    """The events of one transaction that a watch selects."""

    index: int
    events: tuple[Event, ...]
