"""Guards and canaries: changes that are undone automatically if they make calls worse (ADR 100).

`Sample`, `Evidence` and `Canary` are also stored in the log (mesh/records/guards.py).
"""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from raftmesh.api.endpoint import NO_BODY, Endpoint, Model

State = Literal["watching", "kept", "undone", "aborted", "inconclusive", "superseded", "failed"]
Finding = Literal["errors", "latency", "vanished", "doubtful", "ok", "too-few"]
"""The result of comparing one call, worst first."""
STEPS_DEFAULT = (10, 25, 50, 100)
_Name = Annotated[str, Meta(min_length=1, max_length=253, pattern=r"^[!-~]+$")]


class Sample(Model, frozen=True):
    """The requests, or TCP connections, of one call in a period.

    Attributes:
        rate: Calls per second.
        timed: The number of calls whose latency is known.
        client_errors: The 4xx responses of the application, and their gRPC equivalents. They are not `failures`.
    """

    calls: int = 0
    failures: int = 0
    rate: float = 0.0
    timed: int = 0
    p50_ms: float | None = None
    p95_ms: float | None = None
    client_errors: int = 0


class Evidence(Model, frozen=True):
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
    verdict: Finding
    before: Sample
    after: Sample
    reason: str = ""


class Canary(Model, frozen=True):
    """`steps` are the percentages that the new version gets one after the other; `share` is the present one."""

    service: str
    to: str
    steps: tuple[int, ...]
    share: int = 0


class GuardedResource(Model, frozen=True):
    """A resource that a guard may write."""

    type: str
    mesh: str
    name: str


class Guard(Model, frozen=True):
    """A change that the control plane watches, or has watched (docs/traffic/guards.md).

    Attributes:
        state: "watching", then "kept", "undone", "aborted", "inconclusive", "superseded" or "failed".
        message: The reason of the state.
        index: The log index of the change.
        evidence: The worst calls, at most 10.
        drained: The connections and streams that drains have closed meanwhile.
    """

    id: str
    state: State
    message: str
    index: int
    author: str
    reason: str
    meshes: tuple[str, ...]
    started: str
    duration_seconds: float
    watched_seconds: float
    resources: tuple[GuardedResource, ...]
    canary: Canary | None = None
    evidence: tuple[Evidence, ...] = ()
    drained: int = 0


class StartedCanary(Model, frozen=True):
    """The guard of a new canary, and which traffic it cannot shift."""

    guard: Guard
    warnings: tuple[str, ...] = ()


class GuardList(Model, frozen=True):
    """Guards and canaries, newest first."""

    items: list[Guard]


class CanaryRequest(Model, frozen=True, forbid_unknown_fields=True):
    """A request to shift the traffic of a service.

    Attributes:
        to: `KEY=VALUE` for the instances with this tag or label, or the name of another service.
        steps: The rising percentages that the new version gets.
    """

    service: _Name
    to: _Name
    mesh: _Name = "default"
    steps: tuple[int, ...] = STEPS_DEFAULT


START_CANARY = Endpoint("POST /canaries", CanaryRequest, StartedCanary)
LIST_GUARDS = Endpoint("GET /guards", NO_BODY, GuardList)
GET_GUARD = Endpoint("GET /guards/{id}", NO_BODY, Guard)
ABORT_GUARD = Endpoint("POST /guards/{id}/abort", NO_BODY, Guard)
