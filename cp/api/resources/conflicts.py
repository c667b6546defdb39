"""Find the changes with which a write conflicts, and report who made them."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from itertools import islice

from cp.api.encoding.events import event_body
from cp.api.resources.restoration import WRITABLE_KINDS, is_automatic
from cp.auth.requester import Requester
from cp.http_errors import Problem
from cp.runtime.view.history import History
from cp.runtime.view.live import LiveView
from cp.write.operations import DeleteOp, Operation
from mesh.admission.maintained import differs_only_in_maintained
from mesh.documents.codec import decode
from mesh.errors import BadRequest, Invalid
from mesh.registry import KINDS
from mesh.resource import Resource, ResourceKey
from raftstore.types import Event

CHANGES_MAX = 10


def key_of(operation: Operation) -> ResourceKey | None:
    """Return the resource that an operation names; None if its document is invalid, which the planner reports."""
    if isinstance(operation, DeleteOp):
        return operation.key
    try:
        return decode(operation.document, kind=operation.kind, mesh=operation.mesh, name=operation.name).key
    except BadRequest, Invalid:
        return None


def edits(
    history: History, after: int, until: int, is_wanted: Callable[[ResourceKey, Resource], bool]
) -> Iterator[Event]:
    """Yield the retained events between two indexes that changed what users write, newest first.

    Statuses are omitted, and so are the proxies and services that come and go by themselves.

    Args:
        is_wanted: Is called with the key, and the earlier or the later version of a resource.
    """
    for entry in reversed(history.between(after, until)):
        for event in reversed(entry.commit.events):
            # The control plane also copies policies from Kubernetes, which users have written there.
            if event.key.kind not in WRITABLE_KINDS or (
                is_automatic(event) and not KINDS[event.key.kind].is_policy
            ):
                continue
            key = ResourceKey(*event.key)
            old, new = history.at(event.index - 1).get(*key), entry.view.get(*key)
            if not any(version and is_wanted(key, version) for version in (old, new)):
                continue
            if not (old and new and differs_only_in_maintained(old, new)):
                yield event


def with_authors(problem: Problem, requester: Requester, events: Iterator[Event], index: int) -> Problem:
    """Return a copy of an error that also lists the conflicting changes which the user may see.

    Args:
        index: The log index up to which the events were searched.
    """
    visible = (event for event in events if requester.may_see(ResourceKey(*event.key)))
    listed = list(islice(visible, CHANGES_MAX))
    detail = "; ".join((problem.detail, *map(_describe, listed)))
    extra = {"index": index, "changes": [event_body(event, with_resource=False) for event in listed]}
    return Problem(
        problem.status, problem.title, detail, headers=problem.headers, extra=problem.extra | extra
    )


def _describe(event: Event) -> str:
    kind, mesh, name = event.key
    verb = "deleted" if event.value is None else "changed" if event.previous_version else "created"
    return f"{event.actor or 'an unknown user'} {verb} {kind} {f'{mesh}/' if mesh else ''}{name}"


@contextlib.contextmanager
def naming_authors(live: LiveView, requester: Requester, operations: Sequence[Operation]) -> Iterator[None]:
    """Add to the error for a failed precondition who has changed the resources of these operations."""
    try:
        yield
    except Problem as problem:
        if problem.status != 412 or "changes" in problem.extra:
            raise
        raise with_authors(problem, requester, _unexpected(live, operations), live.index) from None


def _unexpected(live: LiveView, operations: Sequence[Operation]) -> Iterator[Event]:
    """Yield the changes since the expected version of each resource, or else its latest one."""
    expected = {
        key: operation.expect.version
        for operation in operations
        if operation.expect and (key := key_of(operation)) and not operation.expect.holds(live.view.get(*key))
    }
    oldest = min((version or 0 for version in expected.values()), default=live.index)
    for event in edits(live.history, oldest, live.index, lambda key, _: key in expected):
        key = ResourceKey(*event.key)
        version = expected[key]
        if version is None:
            del expected[key]
        if event.index > (version or 0):
            yield event
