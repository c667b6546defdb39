"""The control plane as this package uses it; `cp` implements these interfaces."""

from collections.abc import Awaitable, Callable, Iterator
from typing import Protocol

from mesh.view import Changes, View
from raftstore.types import Commit

type Read = Callable[[], Awaitable[bytes | None]]
"""Returns the next message of a gRPC stream, or None at its end."""
type Write = Callable[[bytes], Awaitable[None]]


def read_after(unread: list[bytes], read: Read) -> Read:
    """Return a reader that yields buffered messages first, and then those of the stream."""

    async def read_on() -> bytes | None:
        return unread.pop(0) if unread else await read()

    return read_on


class Entry(Protocol):
    """A commit and the view after it."""

    @property
    def commit(self) -> Commit: ...

    @property
    def view(self) -> View: ...


class History(Protocol):
    """The most recent commits (cp.runtime.view.history.History)."""

    @property
    def base_index(self) -> int:
        """The oldest index after which all commits are available."""
        ...

    def commit_time_ms(self, index: int) -> int:
        """Return the time that the log has for the last commit up to `index`; 0 if that commit is not retained."""
        ...

    def oldest_first(self, after: int) -> Iterator[tuple[View, Entry]]:
        """Yield the entries later than `after`, each with the view before it. Raises Compacted."""
        ...


class LiveViews(Protocol):
    """The newest view of the local store (cp.runtime.view.live.LiveView)."""

    view: View

    @property
    def history(self) -> History: ...

    @property
    def index(self) -> int: ...

    def subscribe(self, subscriber: Callable[[View, Changes, Commit | None], None]) -> Callable[[], None]:
        """Call `subscriber` after each change, on the event loop. Returns a function that unsubscribes."""
        ...

    async def wait_for(self, index: int, timeout_s: float) -> bool: ...


class CallRefused(Exception):
    """An error that terminates a peer's gRPC call.

    Attributes:
        code: The name of the gRPC status.
        detail: The problem and its remedy, for the peer's log.
    """

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(detail)
        self.code = code
        self.detail = detail
