"""The state of one client's tap: sampling rates and rate limiting. No I/O; times are monotonic seconds.

A proxy begins with a small share of its requests, so that a busy one does not flood the control plane. The share
reaches 1 within two polls, unless the proxy would then send more than its part of ENTRIES_PER_S.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from mesh.wording import some_of
from observe.tap.messages import (
    BURST_S,
    ENTRIES_PER_S,
    POLL_S,
    PROXIES_MAX,
    TAPS_MAX,
    Batch,
    Poll,
    fair_share,
)
from raftmesh_api.inspection import TappedRequest, TapStatus

_FIRST_SHARE, _SHARE_MIN, _GROWTH = 1 / 16, 2**-16, 4
# The decay of an estimated request rate with each poll. Entries arrive in bursts, so most polls have none.
_DECAY = 0.8
# A proxy that has not acknowledged the tap after this time is named in a warning.
_PATIENCE_S = 5.0
_NAMED_MAX = 3
TOO_MANY = f"{TAPS_MAX} taps are running, the maximum; retry when one has ended"


@dataclass(slots=True)
class _Proxy:
    """The sampling state of one tapped proxy.

    Attributes:
        former: The sampled fraction before the last poll, with which entries may still arrive.
        rate: Its estimated requests per second, before sampling.
    """

    silent_since: float
    share: float = _FIRST_SHARE
    former: float = _FIRST_SHARE
    rate: float = 0.0
    is_tapped: bool = False

    def adapt(self, received: int, elapsed_s: float, budget: float) -> None:
        self.rate = max(received / max(self.share, self.former) / elapsed_s, _DECAY * self.rate)
        fitting = 2.0 ** math.floor(math.log2(budget / self.rate)) if self.rate > budget else 1.0
        wanted = min(fitting, self.share * _GROWTH) if self.is_tapped else _FIRST_SHARE
        self.former, self.share = self.share, max(wanted, _SHARE_MIN)


class Session:
    """Builds the polls of one tap, adapts each proxy's sampling, and rate-limits the output.

    Args:
        template: A Poll without shares.
    """

    def __init__(self, template: Poll, now: float) -> None:
        self._template = template
        self._proxies: dict[tuple[str, str], _Proxy] = {}
        self._connected = 0
        self._polled = now
        self._allowance = float(BURST_S * template.rate)
        self._dropped = 0

    def polls(self, connected: Sequence[tuple[str, str]], now: float) -> dict[str, Poll]:
        """Return the next poll for each zone.

        Args:
            connected: The zone and name of each connected proxy of the service.
        """
        self._connected = len(connected)
        chosen = sorted(connected, key=lambda key: key not in self._proxies)[:PROXIES_MAX]
        self._proxies = {key: self._proxies.get(key) or _Proxy(now) for key in chosen}
        shares: dict[str, dict[str, float]] = {}
        for (zone, name), proxy in self._proxies.items():
            shares.setdefault(zone, {})[name] = proxy.share
        return {zone: replace(self._template, shares=zone_shares) for zone, zone_shares in shares.items()}

    def last_polls(self) -> dict[str, Poll]:
        """Return the polls that end the tap."""
        return {zone: self._template for zone, _ in self._proxies}

    def received(self, batches: Mapping[str, Batch], now: float) -> tuple[list[TappedRequest], TapStatus]:
        """Take the response of each polled zone. Returns the requests for the reader, and the state of the tap."""
        elapsed_s, self._polled, rate = max(now - self._polled, POLL_S), now, self._template.rate
        for (zone, name), proxy in self._proxies.items():
            proxy.is_tapped = name in batches[zone].tapped
            if proxy.is_tapped:
                proxy.silent_since = now
            proxy.adapt(batches[zone].received.get(name, 0), elapsed_s, ENTRIES_PER_S / len(self._proxies))
        requests = [
            replace(request, zone=zone) for zone, batch in batches.items() for request in batch.requests
        ]
        self._allowance = min(self._allowance + rate * elapsed_s, BURST_S * rate)
        shown = fair_share(requests, int(self._allowance))
        self._allowance -= len(shown)
        self._dropped += len(requests) - len(shown) + sum(response.dropped for response in batches.values())
        shares = [state.former for state in self._proxies.values() if state.is_tapped]
        warnings = self._warnings(batches, now)
        return shown, TapStatus(
            self._connected, len(shares), min(shares, default=1.0), self._dropped, warnings
        )

    def _warnings(self, batches: Mapping[str, Batch], now: float) -> list[str]:
        warnings = [warning for batch in batches.values() for warning in batch.warnings]
        warnings += (f"zone {zone}: {TOO_MANY}" for zone, batch in batches.items() if batch.is_refused)
        if not self._connected:
            warnings.append("no proxy of the service is connected; tap a caller to see the calls to it")
        elif self._connected > len(self._proxies):
            warnings.append(f"only {len(self._proxies)} of the {self._connected} proxies are tapped")
        silent = [
            name
            for (zone, name), proxy in self._proxies.items()
            if now - proxy.silent_since > _PATIENCE_S
            and not (batches[zone].warnings or batches[zone].is_refused)
        ]
        if silent:
            warnings.append(
                f"the requests of {some_of(silent, _NAMED_MAX)} are missing: a proxy needs Envoy 1.38 or "
                "newer, and a restart after the upgrade of the control plane"
            )
        return warnings
