"""Limits what a server buffers for clients without a valid token, over all their connections and addresses.

A stream is authenticated by its first request, so the limits must hold while that is still arriving. Here a token is
only verified when its call is about to be ended, so proxies rarely pay for it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from xds.limits import FRAME_BYTES, UNVERIFIED_CALLS_MAX, UNVERIFIED_REQUEST_BYTES_MAX
from xds.server.grpc_call import Call

HasValidToken = Callable[[Mapping[str, str]], bool]


class UnverifiedCalls:
    """The newest calls that have buffered more than one frame."""

    def __init__(self, has_valid_token: HasValidToken) -> None:
        self._has_valid_token = has_valid_token
        self._calls: dict[Call, None] = {}

    def check(self, call: Call) -> None:
        """For `Call.on_buffered`. Beyond a limit, ends this call or the oldest one, unless that has a valid token."""
        if call.buffered_bytes > UNVERIFIED_REQUEST_BYTES_MAX:
            self._verify(call, "UNAUTHENTICATED", "request: too long for a stream without a valid token")
        elif call.buffered_bytes > FRAME_BYTES:
            self._calls[call] = None
            if len(self._calls) > UNVERIFIED_CALLS_MAX:
                detail = "too many streams have no valid token; check the token of this proxy"
                self._verify(next(iter(self._calls)), "RESOURCE_EXHAUSTED", detail)

    def forget(self, call: Call) -> None:
        """Stop counting a call. Idempotent."""
        self._calls.pop(call, None)

    def _verify(self, call: Call, code: str, detail: str) -> None:
        self.forget(call)
        if call.on_buffered is not None and call.buffered_bytes > FRAME_BYTES:
            call.on_buffered = None
            if not self._has_valid_token(call.headers):
                call.end(code, detail)
