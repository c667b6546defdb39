"""The history of changes, watches, and rollbacks."""

from __future__ import annotations

from typing import Literal

from raftmesh_api.endpoint import NO_BODY, Document, Endpoint, Model
from raftmesh_api.transactions import FieldChange, Operation, Result

CONTROL_PLANE_ACTOR = "mesh-system:control-plane"
GUARD_ACTOR = "mesh-system:guard"
# The states of a guard that has reverted its change, or of a canary that has gone back.
REVERTED_STATES = ("undone", "aborted")
# The authors of copies from other clusters begin with one of these. A copy cannot be undone: it would be written again.
OTHER_CLUSTERS = ("mesh-system:global", "mesh-system:zone/", "mesh-system:zone-link")


class Event(Model, frozen=True):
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
    term: int = 0
    resource: Document | None = None
    changes: tuple[FieldChange, ...] = ()


class Snapshot(Model, frozen=True):
    """All watched resources at a log index."""

    index: int
    items: tuple[Document, ...]


class Commit(Model, frozen=True):
    """The events of one transaction that a watch selects."""

    index: int
    events: tuple[Event, ...]


class HistoryPage(Model, frozen=True):
    """Events, newest first. A page never splits a commit.

    Attributes:
        next: The URL of the next page; None on the last one.
        oldest_index: The log index before which changes were compacted.
    """

    total: int
    items: list[Event]
    next: str | None
    oldest_index: int


class GuardSummary(Model, frozen=True):
    """The state of the automatic rollback (guard) that monitors a transaction, or that wrote it."""

    id: str
    state: str
    message: str

    @property
    def has_reverted(self) -> bool:
        """Whether the guard has reverted its change, so that undoing any of its commits could only bring that back."""
        return self.state in REVERTED_STATES


class CommitSummary(Model, frozen=True):
    """One transaction, without status updates (insights). `results` may be truncated; `total` is its full length."""

    index: int
    time: str
    actor: str
    reason: str
    via: str
    results: tuple[Result, ...]
    total: int
    undoable: bool
    guard: GuardSummary | None = None


class CommitPage(Model, frozen=True):
    """Transactions, newest first. `older` is the `at` parameter of the next page; None on the last one."""

    items: list[CommitSummary]
    older: int | None


class HistorySummary(Model, frozen=True):
    """The range of the retained history. `changes` is a histogram of users' commits over that range."""

    first_index: int
    last_index: int
    first_time: str | None
    events: int
    changes: list[int]


class HistoryDiff(Model, frozen=True):
    """The resources that differ between two moments. `results` may be truncated; `total` is its full length."""

    results: tuple[Result, ...]
    total: int


class RollbackProposal(Model, frozen=True, omit_defaults=True):
    """The operations that restore an earlier state.

    Attributes:
        opens_access: The resources whose earlier version may open access that is closed now.
        overrides_guards: The ids of the guards that have reverted a change which these operations bring back.
    """

    operations: list[Operation]
    warnings: list[str]
    opens_access: tuple[str, ...] = ()
    overrides_guards: tuple[str, ...] = ()


GET_HISTORY = Endpoint("GET /history", NO_BODY, HistoryPage)
LIST_COMMITS = Endpoint("GET /history/commits", NO_BODY, CommitPage)
GET_HISTORY_SUMMARY = Endpoint("GET /history/summary", NO_BODY, HistorySummary)
GET_HISTORY_DIFF = Endpoint("GET /history/diff", NO_BODY, HistoryDiff)
PLAN_ROLLBACK = Endpoint("GET /history/rollback", NO_BODY, RollbackProposal)
