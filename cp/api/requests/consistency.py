"""The view that a read uses, and the index in its response.

Every response has `X-Raftmesh-Index`: the log index of the write, or of the view that was read. A read that must
see a write sends that index (`X-Raftmesh-Min-Index`, or `?index=`) to any replica, which waits until its view has
reached it. `?consistency=linearizable` gets the current index from the leader, and waits for that. `?at=` reads a
past state: after a log index, or after the last one at or before a time (RFC 3339).
"""

import time
from datetime import UTC, datetime

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.parameters import choice
from cp.enrollment.addresses import published_version
from cp.http_errors import Problem, bad_parameter, bad_request, not_found
from cp.limits import AT_AHEAD_S_MAX, INDEX_WAIT_S
from cp.runtime.view.live import LiveView
from mesh.documents.codec import rfc3339
from mesh.view import View
from raftmesh_api.headers import INDEX_HEADER, MIN_INDEX_HEADER

_INDEX_MAX = 2**63
INDEX = web.RequestKey("index", int)  # for the response header


def synced_view(context: Context) -> LiveView:
    """Return the live view. Raises Problem (503) on a joining replica that has not received any state yet."""
    if not context.live.has_synced_view:
        detail = "this replica has not received the cluster's log yet; use another replica, or retry"
        raise Problem(503, "Service unavailable", detail, headers={"Retry-After": "1"})
    return context.live


def is_stale(context: Context) -> bool:
    """Return whether other replicas may have newer state than this one, beyond the usual replication lag."""
    live = context.live
    if live.cut_off:
        return True
    # A single replica that is starting or busy has nobody to fall behind.
    is_unconfirmed = live.is_unconfirmed or not live.was_current
    return is_unconfirmed and bool(published_version(context.config, live.view))


def require_current(context: Context) -> None:
    """Raise Problem (503) if this replica is stale."""
    if is_stale(context):
        detail = "no quorum confirms that this replica is up to date; use another replica, or retry"
        raise Problem(503, "Service unavailable", detail, headers={"Retry-After": "1"})


async def view_for(request: web.Request, context: Context) -> View:
    """Return the view for this read; records its index for the response header. Raises Problem."""
    live = synced_view(context)
    at = moment(request.query["at"], live) if "at" in request.query else None
    view = await current_view(request, context, at or 0)
    if at is not None:
        request[INDEX], view = live.at(at)
    return view


async def mesh_view(request: web.Request, context: Context) -> View:
    """Like `view_for`, but also raise Problem (404) if the path names a mesh that does not exist in the view."""
    view = await view_for(request, context)
    if (mesh := request.match_info.get("mesh")) and view.get("Mesh", "", mesh) is None:
        raise not_found("Failed to retrieve Mesh")
    return view


async def current_view(request: web.Request, context: Context, wanted: int = 0) -> View:
    """Return the newest view, once it is as current as the request demands, and has the index `wanted`.

    Raises Problem.
    """
    live = synced_view(context)
    wanted = max(wanted, min_index(request))
    if choice(request, "consistency", ("local", "linearizable"), otherwise="local") == "linearizable":
        wanted = max(wanted, await context.store.read_index(timeout_s=INDEX_WAIT_S))
    await _reach(live, wanted)
    request[INDEX] = live.index
    return live.view


async def view_at(context: Context, index: int) -> View:
    """Return the view at an index, for which a replica that is behind waits. Raises Problem or Compacted."""
    live = synced_view(context)
    if index > live.index and index > await context.store.read_index(timeout_s=INDEX_WAIT_S):
        raise bad_request(f"the log has no index {index} yet; the newest is {live.index}")
    await _reach(live, index)
    return context.live.history.at(index)


async def _reach(live: LiveView, wanted: int) -> None:
    if live.index < wanted and not await live.wait_for(wanted, INDEX_WAIT_S):
        raise Problem(
            503,
            "Service unavailable",
            f"this replica is at index {live.index} and did not reach {wanted} within {INDEX_WAIT_S:g} s",
            headers={"Retry-After": "1", INDEX_HEADER: str(live.index)},
        )


def moment(text: str, live: LiveView, name: str = "at") -> int:
    """Parse a log index or an RFC 3339 time, and return the log index.

    Raises:
        Problem: The text is invalid or in the future (400), or the time was compacted (410).
    """
    if is_index(text):
        return read_number(name, text)
    index = live.history.index_at(read_time_ms(text, name))
    if index is None:
        oldest = live.history.oldest_time_ms
        available = f"the oldest available time is {rfc3339(oldest)}" if oldest else "no history is available"
        detail = f"{name}: {text[:40]} was compacted; {available}"
        raise Problem(410, "Compacted", detail, extra={"firstIndex": live.history.base_index})
    return index


def is_index(text: str) -> bool:
    """Return whether a moment is given as a log index, and not as a time."""
    return text.isascii() and text.isdecimal()


def read_time_ms(text: str, name: str) -> int:
    """Return an RFC 3339 time in Unix milliseconds. Raises Problem if it is invalid or in the future."""
    try:
        # "+" of a time zone is a space in a query that was not escaped
        when = datetime.fromisoformat(text.replace(" ", "+"))
    except ValueError:
        when = None
    if when is None or "T" not in text.upper() or when.tzinfo is None:
        reason = f"{text[:40]!r} is neither a log index nor a time such as 2026-01-31T09:30:00Z"
        raise bad_parameter(name, reason)
    time_ms = int(when.astimezone(UTC).timestamp() * 1000)
    if time_ms > (time.time() + AT_AHEAD_S_MAX) * 1000:
        raise bad_parameter(name, f"{text[:40]} is in the future")
    return time_ms


def min_index(request: web.Request) -> int:
    """Return the lowest index that the view must have; 0 if the client requires none."""
    # The link to the next page has the parameter, and a client may add the header.
    return max(
        read_number(MIN_INDEX_HEADER, request.headers.get(MIN_INDEX_HEADER, "0")),
        read_number("index", request.query.get("index", "0")),
    )


def read_number(name: str, text: str) -> int:
    """Return a log index from a header or parameter. Raises Problem."""
    if not text.isascii() or not text.isdecimal() or len(text) > 19 or int(text) >= _INDEX_MAX:
        raise bad_parameter(name, f"{text[:40]!r} is not a log index")
    return int(text)
