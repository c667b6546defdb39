"""Limits the memory of calls: for each address while their token is unknown, then for each token (ADR 64).

A stream is authenticated by its first request, so the limits must hold while that is still arriving, and while the
stream waits for admission. A token is only verified here when its call is about to be ended, so proxies rarely pay for
it, and those behind one address are limited by their tokens instead.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping

from xds import limits
from xds.config_source import AdmittedHeaders, StreamRefused
from xds.server.addresses import network_of
from xds.server.budgets import MemoryBudget
from xds.server.grpc_call import Call

TokenId = Callable[[Mapping[str, str]], str | None]
"""The id of the valid token in some headers, whose ever it is; None without one; "" if none is needed."""

_TOO_LONG = "request: too long for a stream without a valid token"
_TOO_MANY_UNAUTHENTICATED = "too many streams have no valid token; check the token of this proxy"
_OF_TOKENS = (
    "too much memory is held by unfinished requests and by streams that wait for admission; retry later"
)


class CallBudgets:
    """The budgets of one server. streams_per_token: of admitted calls; 0 for no limit."""

    def __init__(self, token_id: TokenId, streams_per_token: int = 0) -> None:
        self.unverified = MemoryBudget[Call](
            limits.UNVERIFIED_BYTES_PER_ADDRESS_MAX, limits.UNVERIFIED_BYTES_MAX
        )
        self.verified = MemoryBudget[Call](limits.VERIFIED_BYTES_PER_TOKEN_MAX, limits.VERIFIED_BYTES_MAX)
        self._token_id = token_id
        self._streams_per_token = streams_per_token
        self._accounts: dict[Call, tuple[MemoryBudget[Call], str]] = {}
        self._streams: Counter[str] = Counter()
        self._tokens: dict[Call, str] = {}

    def begin(self, call: Call) -> None:
        """Count a new call until `forget`."""
        self._accounts[call] = self.unverified, network_of(call.address)
        call.on_buffered = self._check
        self._check(call)

    def admit(self, call: Call) -> None:
        """Count an authenticated call for its token. Raises StreamRefused if that has too many."""
        token = self._token_id(AdmittedHeaders(call.headers))
        if call not in self._accounts:
            return
        if token and self._streams_per_token:
            if self._streams[token] >= self._streams_per_token:
                raise StreamRefused(
                    "RESOURCE_EXHAUSTED",
                    f"the token has {self._streams[token]} open streams; give each proxy its own token, or raise "
                    "xdsServer.streams.perToken",
                )
            self._streams[token] += 1
            self._tokens[call] = token
        call.is_admitted = True
        self._move(call, token or "")
        self._check(call)

    def forget(self, call: Call) -> None:
        """Stop counting a call. Idempotent."""
        call.on_buffered = None
        if (account := self._accounts.pop(call, None)) is not None:
            account[0].hold(account[1], call, 0)
        if (token := self._tokens.pop(call, None)) is not None:
            self._streams[token] -= 1
            if not self._streams[token]:
                del self._streams[token]

    def _check(self, call: Call) -> None:
        """For `Call.on_buffered`. Beyond a limit, ends calls or moves them to the account of their token."""
        budget, account = self._accounts[call]
        budget.hold(account, call, call.held_bytes)
        if budget is self.unverified and call.received_bytes > limits.UNVERIFIED_REQUEST_BYTES_MAX:
            self._verify(call, "UNAUTHENTICATED", _TOO_LONG)
        while (oldest := budget.excess(account)) is not None:
            if budget is self.unverified:
                self._verify(oldest, "RESOURCE_EXHAUSTED", _TOO_MANY_UNAUTHENTICATED)
            else:
                self._end(oldest, "RESOURCE_EXHAUSTED", _OF_TOKENS)

    def _verify(self, call: Call, code: str, detail: str) -> None:
        if (token := self._token_id(call.headers)) is None:
            self._end(call, code, detail)
        else:
            self._move(call, token)
            self._check(call)

    def _move(self, call: Call, token: str) -> None:
        budget, account = self._accounts[call]
        budget.hold(account, call, 0)
        self._accounts[call] = self.verified, token or network_of(call.address)

    def _end(self, call: Call, code: str, detail: str) -> None:
        self.forget(call)
        call.end(code, detail)
