"""Watches: `?watch=true&since=INDEX` on any list or resource, as server-sent events.

    id: 42
    event: commit
    data: {"index": 42, "time": …, "actor": …, "events": [{"op": "put", "resource": {…}}]}

One message is one commit: all of its matching events, in order. Without `since`, a `snapshot` comes first. An
idle stream sends a `bookmark`: everything up to its index was delivered. A client that is too far behind, or
whose `since` was compacted, gets `compacted` and must start again. The message id is the index, so a browser's
EventSource resumes by itself (`Last-Event-ID`). Key material is redacted; GET returns it to those with the right.

A replica that is cut off ends its watches and accepts no new ones, because their silence would mean "no change".
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from typing import NamedTuple

from aiohttp import web

from cp.api.context import Context
from cp.api.encoding.documents import Documents
from cp.api.encoding.redaction import Redaction
from cp.api.encoding.sse_messages import encode_message, message
from cp.api.requests.auth import while_authenticated
from cp.api.requests.consistency import moment, require_current
from cp.api.requests.parameters import flag
from cp.api.requests.redaction import redaction_of, without_quoted_credentials
from cp.api.requests.scope import in_scope
from cp.api.resources.past import with_authors
from cp.http_errors import Problem, bad_parameter
from cp.limits import WATCH_CHUNK
from cp.runtime.view.live import LiveView
from mesh.resource import ResourceKey
from mesh.view import View
from raftmesh_api.headers import INDEX_HEADER
from raftmesh_api.transport.limits import WATCH_BOOKMARK_S
from raftstore.errors import Compacted
from raftstore.types import Commit, Event

type Wanted = Callable[[ResourceKey], bool]
type Matches = Callable[[Event], bool]


class _Watch(NamedTuple):
    """The filters and options of one watch stream.

    Attributes:
        wanted: Filters the snapshot and the commits by resource key.
        kind, mesh: The scope of the initial snapshot. Without a kind, none is sent.
        matches: Filters events.
        with_changes: Whether to include the changed fields.
        redaction: What the user may not see.
    """

    wanted: Wanted
    kind: str | None
    mesh: str | None
    matches: Matches
    with_changes: bool
    redaction: Redaction

    def positions(self, commit: Commit) -> tuple[int, ...]:
        """Return the positions of the matching events in a commit."""
        return tuple(
            position
            for position, event in enumerate(commit.events)
            if self.wanted(ResourceKey(*event.key)) and self.matches(event)
        )


def wants_watch(request: web.Request) -> bool:
    """Return whether this read is a watch. Raises Problem for an invalid value."""
    is_watch = bool(request.query.get("watch")) and flag(request, "watch", otherwise=False)
    if is_watch and "at" in request.query:
        raise bad_parameter("at", "cannot be combined with watch; use since=INDEX to start in the past")
    return is_watch


def _every(event: Event) -> bool:
    return True


async def watch(
    request: web.Request,
    context: Context,
    wanted: Wanted,
    kind: str | None,
    mesh: str | None,
    *,
    matches: Matches = _every,
    with_changes: bool = False,
) -> web.StreamResponse:
    """Stream changes as server-sent events until the client disconnects or the worker stops. Options: see _Watch."""
    require_current(context)
    live = context.live
    asked = _Watch(
        lambda key: wanted(key) and in_scope(request, key),
        kind,
        mesh,
        matches,
        with_changes,
        redaction_of(request, context),
    )
    since = _since(request, live)
    if since is None and kind is None:
        since = live.index
    if since is not None:
        live.history.after(min(since, live.index))  # raises a 410 before the response begins
    response = web.StreamResponse(
        headers={
            "Content-Type": "text/event-stream",
            "Cache-Control": "no-store",
            INDEX_HEADER: str(live.index),
        }
    )
    with (
        context.watches.acquire(request.remote or ""),
        context.metrics.watches.track_inprogress(),
        contextlib.suppress(ConnectionResetError),  # the client disconnected
    ):
        await response.prepare(request)
        with contextlib.suppress(Problem):  # the client reconnects, and gets the reason then
            async with while_authenticated(request, context):
                async for chunk in _messages(context, asked, since):
                    await response.write(await without_quoted_credentials(request, context, chunk))
    return response


def _since(request: web.Request, live: LiveView) -> int | None:
    text = request.query.get("since") or request.headers.get("Last-Event-ID")
    return None if text is None else moment(text, live, "since")


async def _messages(context: Context, asked: _Watch, since: int | None) -> AsyncIterator[bytes]:
    """The stream's messages; ends with `compacted`, or when the worker stops or is cut off."""
    live = context.live
    if since is None and asked.kind is not None:
        view = live.view
        since = view.index
        for chunk in _snapshot(context.documents, view, asked, asked.kind):
            yield chunk
    sent = live.index if since is None else since
    commits, now = live.commits(sent), asyncio.get_running_loop().time
    bookmark_at = now() + WATCH_BOOKMARK_S  # commits that the filter leaves out do not postpone it
    try:
        while True:
            try:
                async with asyncio.timeout_at(bookmark_at):
                    item = await anext(commits)
            except StopAsyncIteration:
                return
            except TimeoutError:
                # the timeout ended the generator; continue after the last commit
                commits = live.commits(sent)
                yield message("bookmark", sent, {"index": sent})
                bookmark_at = now() + WATCH_BOOKMARK_S
                continue
            if live.cut_off:
                return
            sent = item.index
            if not isinstance(item, Commit):
                continue
            commit = with_authors(item)
            if positions := asked.positions(commit):
                before = live.history.at(item.index - 1) if asked.with_changes else None
                yield context.messages.of_commit(commit, positions, before, asked.redaction.of_event)
                bookmark_at = now() + WATCH_BOOKMARK_S
    except Compacted as error:
        yield message("compacted", sent, {"asked": error.asked, "firstIndex": error.first_index})


def _snapshot(documents: Documents, view: View, asked: _Watch, kind: str) -> Iterator[bytes]:
    """Yield a watch's initial snapshot in messages of limited size, each encoded after the previous one was sent."""
    resources = [resource for resource in view.list(kind, asked.mesh) if asked.wanted(resource.key)]
    for start in range(0, len(resources) or 1, WATCH_CHUNK):
        items = b",".join(
            [
                documents.shown(resource, asked.redaction.of_change)
                for resource in resources[start : start + WATCH_CHUNK]
            ]
        )
        last = b"true" if start + WATCH_CHUNK >= len(resources) else b"false"
        body = b'{"index":%d,"items":[%b],"last":%b}' % (view.index, items, last)
        yield encode_message("snapshot", view.index, body)
