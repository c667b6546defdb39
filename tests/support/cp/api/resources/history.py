"""A settable clock for the revision history."""

from __future__ import annotations

from typing import Any

NOON = 1_700_000_000_000  # 2023-11-14T22:13:20Z


class Clock:
    def __init__(self) -> None:
        self.now_ms = NOON

    def __call__(self) -> int:
        return self.now_ms


def seconds_of(document: Any) -> str:
    return str(document["spec"]["to"][0]["default"]["connectionTimeout"])
