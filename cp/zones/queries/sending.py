"""Global's queries to zones of raftmesh about what is not in the log: traffic, taps, ended calls.

They travel as requests for the statistics of a proxy do (inspection.py), so any replica can ask. Zones of Kuma are
never asked. A zone without a response is unknown, with a reason, and does not fail the query.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec

from cp.http_errors import Problem
from cp.runtime.queries import Query
from cp.runtime.settings.schema import Config
from cp.zones.inspection import ProxyRequest, send_to_zone
from cp.zones.subscriptions import holder
from kds.kuma.proxy_requests import QUERY_PREFIX
from kds.link_status import holder_of
from mesh.view import View
from raftstore.port import Store

# A zone waits up to 4 s for a replica of its own.
TIMEOUT_S = 5.0
# A zone that was too slow is not asked about the same topic for so long, so that it does not delay every query.
PAUSE_S = 15.0
RESPONSE_BYTES_MAX = 4 << 20
_REASON_CHARS_MAX = 200
OFFLINE = "it is offline"
RUNS_KUMA = "it runs Kuma"


class Responses[T](NamedTuple):
    """The results of a query to several zones.

    Attributes:
        known: The decoded response of each zone that responded.
        unknown: For each other zone, the reason, as a clause.
    """

    known: dict[str, T]
    unknown: dict[str, str]


def runs_kuma(view: View, zone: str) -> bool:
    """Return whether the cluster that last connected under a zone's name was not one of raftmesh."""
    claimed = holder_of(view, zone)
    return not (claimed.log or claimed.key_hash)


class ZoneQueries:
    """Sends queries from one worker of Global to zones."""

    def __init__(self, config: Config, store: Store, view: Callable[[], View]) -> None:
        self._config = config
        self._store = store
        self._view = view
        self._paused_until: dict[tuple[str, str], float] = {}

    async def ask_all[RequestT, ResponseT, T](
        self,
        query: Query[RequestT, ResponseT],
        requests: Mapping[str, RequestT],
        check: Callable[[str, ResponseT], T],
        timeout_s: float | None = None,
    ) -> Responses[T]:
        """Send a query to several zones at once.

        Args:
            requests: The request for each zone.
            check: Returns the part of a zone's response that Global trusts. It runs in a thread, and may raise
                ValueError or msgspec.DecodeError.
        """
        responses = Responses[T]({}, {})

        def decode(zone: str, body: bytes) -> T:
            return check(zone, query.decode_response(body))

        async def ask_zone(zone: str) -> None:
            if refusal := self._refusal(zone, query.name):
                responses.unknown[zone] = refusal
                return
            body = query.encode_request(requests[zone])
            outcome = await self._send(zone, query.name, body, timeout_s or TIMEOUT_S)
            if isinstance(outcome, str):
                responses.unknown[zone] = outcome
                return
            try:
                responses.known[zone] = await asyncio.to_thread(decode, zone, outcome)
            except (ValueError, msgspec.DecodeError, RecursionError) as error:
                responses.unknown[zone] = f"its response is invalid: {_shown(str(error))}"

        await asyncio.gather(*map(ask_zone, requests))
        return Responses(dict(sorted(responses.known.items())), dict(sorted(responses.unknown.items())))

    def _refusal(self, zone: str, topic: str) -> str:
        """Return why a zone is skipped (it is offline, runs Kuma or timed out recently); "" if it can be queried."""
        view, now = self._view(), asyncio.get_running_loop().time()
        if holder(view, zone) is None:
            return OFFLINE
        if runs_kuma(view, zone):
            return RUNS_KUMA
        self._paused_until = {key: until for key, until in self._paused_until.items() if until > now}
        return _too_slow(TIMEOUT_S) if (zone, topic) in self._paused_until else ""

    async def _send(self, zone: str, topic: str, body: bytes, timeout_s: float) -> bytes | str:
        """Send a query to one zone. Return the response as bytes, or the reason for its failure as a string."""
        request = ProxyRequest(zone, "stats", QUERY_PREFIX + topic, "", body.decode(), {})
        try:
            async with asyncio.timeout(timeout_s):
                return await send_to_zone(
                    self._config, self._store, self._view(), request, RESPONSE_BYTES_MAX
                )
        except TimeoutError:
            if timeout_s >= TIMEOUT_S:
                self._paused_until[zone, topic] = asyncio.get_running_loop().time() + PAUSE_S
            return _too_slow(timeout_s)
        except Problem as problem:
            reason = problem.detail.removeprefix(f"zone {zone}: ")
            return _shown(reason)


def _too_slow(timeout_s: float) -> str:
    return f"it did not respond within {timeout_s:g} s"


def _shown(reason: str) -> str:
    return "".join(char if char.isprintable() else "?" for char in reason[:_REASON_CHARS_MAX])
