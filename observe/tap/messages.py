"""What a reader and the workers send each other, and the limits of a tap. Pure.

Global sends the same to zones, so the types bound every field, and admit only printable ASCII in a TappedRequest.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import chain, zip_longest
from typing import Annotated

from msgspec import Meta, Struct

from raftmesh_api.inspection import STATUS_MAX, TEXT_CHARS_MAX, HttpStatus, TappedRequest, Text

# Of all replicas of a cluster together.
TAPS_MAX = 8
# Of a larger service, only so many proxies are tapped.
PROXIES_MAX = 50
# Requests per second that a reader gets.
RATE_DEFAULT, RATE_MAX = 20, 100
DURATION_DEFAULT_S, DURATION_MAX_S = 300.0, 3600.0
# Entries per second that the proxies of one tap send together. Beyond it they sample.
ENTRIES_PER_S = 1_000
# Envoy sends its entries once a second, so a reader may get those of two seconds at once.
BURST_S = 2
POLL_S = 0.5
# A worker forgets a tap that was not polled for so long. A poll waits up to 4 s for a replica, or 5 s for a zone.
LEASE_S = 10.0
WARNINGS_MAX = 10

_Name = Annotated[str, Meta(max_length=2 * TEXT_CHARS_MAX)]
_Count = Annotated[int, Meta(ge=0, le=1 << 40)]
_Share = Annotated[float, Meta(gt=0, le=1)]


class Filter(Struct, frozen=True):
    """Which requests a reader wants. caller: only inbound ones from it. destination: only outbound ones to it, with
    or without a port. path: a prefix."""

    caller: Text = ""
    destination: Text = ""
    method: Text = ""
    path: Text = ""
    status_min: HttpStatus = 0
    status_max: HttpStatus = STATUS_MAX

    def matches(self, request: TappedRequest) -> bool:
        """Return whether the reader wants a request."""
        if self.caller and (request.direction, request.caller) != ("inbound", self.caller):
            return False
        names = request.destination, request.destination.rpartition(":")[0]
        if self.destination and (request.direction != "outbound" or self.destination not in names):
            return False
        return (
            self.status_min <= request.status <= self.status_max
            and self.method in ("", request.method)
            and request.path.startswith(self.path)
        )


class Poll(Struct, frozen=True):
    """Starts or continues a tap, and asks for the requests since the last poll.

    shares: by the name of each Dataplane, the part of its requests that it logs. Without any, the tap ends.
    rate: requests per second that the reader gets. user: for the log of a zone that Global asks.
    """

    id: Text
    mesh: _Name
    service: _Name
    shares: Annotated[dict[_Name, _Share], Meta(max_length=PROXIES_MAX)]
    filter: Filter = Filter()
    rate: Annotated[int, Meta(ge=1, le=RATE_MAX)] = RATE_DEFAULT
    user: _Name = ""


class Batch(Struct):
    """The response to a Poll, of one worker or of a zone.

    workers: of its replica. tapped: the proxies that have acknowledged the tap. received: by proxy, the entries before
    the filter. dropped: entries for which there was no room. is_refused: TAPS_MAX other taps are running.
    """

    workers: _Count = 1
    requests: Annotated[list[TappedRequest], Meta(max_length=BURST_S * RATE_MAX)] = []
    tapped: Annotated[set[_Name], Meta(max_length=PROXIES_MAX)] = set()
    received: Annotated[dict[_Name, _Count], Meta(max_length=PROXIES_MAX)] = {}
    dropped: _Count = 0
    is_refused: bool = False
    warnings: Annotated[list[Text], Meta(max_length=WARNINGS_MAX)] = []


def merge(poll: Poll, batches: Iterable[Batch]) -> Batch:
    """Add up the responses to a poll, leaving out what they say of other proxies or beside its filter."""
    merged, received = Batch(), Counter[str]()
    for batch in batches:
        merged.requests += (
            each for each in batch.requests if each.proxy in poll.shares and poll.filter.matches(each)
        )
        merged.tapped |= batch.tapped.intersection(poll.shares)
        received.update({name: count for name, count in batch.received.items() if name in poll.shares})
        merged.dropped += batch.dropped
        merged.is_refused |= batch.is_refused
        merged.warnings += batch.warnings
    merged.received = dict(received)
    kept = fair_share(merged.requests, BURST_S * poll.rate)
    merged.dropped += len(merged.requests) - len(kept)
    merged.requests = kept
    return merged


def fair_share(requests: Iterable[TappedRequest], count: int) -> list[TappedRequest]:
    """Return at most `count` requests in the order of time, taken from each proxy in turn: none displaces another."""
    by_proxy: dict[tuple[str, str], list[TappedRequest]] = {}
    for request in requests:
        by_proxy.setdefault((request.zone, request.proxy), []).append(request)
    in_turns = [each for each in chain(*zip_longest(*by_proxy.values())) if each is not None]
    return sorted(in_turns[:count], key=lambda each: each.time)


def printable(text: str | bytes) -> str:
    """Return a Text: the beginning of any text, with all bytes that are not printable ASCII percent-encoded."""
    data = text.encode(errors="replace") if isinstance(text, str) else text
    characters = (chr(byte) if 0x20 <= byte < 0x7F else f"%{byte:02X}" for byte in data[:TEXT_CHARS_MAX])
    return "".join(characters)[:TEXT_CHARS_MAX]
