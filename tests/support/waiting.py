"""Waiting for a condition, with a deadline."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from typing import Any

DEADLINE_S = 30.0
POLL_S = 0.01


async def eventually(condition: Callable[[], Any], what: str = "", within_s: float = DEADLINE_S) -> Any:
    """Poll `condition`, which may return an awaitable, and return its first true result.

    Raises:
        AssertionError: It was not true within the time; the message names `what`.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + within_s
    while True:
        result = condition()
        if inspect.isawaitable(result):
            result = await result
        if result:
            return result
        assert loop.time() < deadline, f"not within {within_s:g} s: {what or condition}"
        await asyncio.sleep(POLL_S)
