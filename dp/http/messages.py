"""What HTTP servers of the runner get and send."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple


class Request(NamedTuple):
    """path: with the query. headers: the names in lower case."""

    path: str
    headers: Mapping[str, str]


class ServerResponse(NamedTuple):
    """What is sent back."""

    status: int = 200
    body: str | bytes = ""
    content_type: str = "text/plain"
    headers: Mapping[str, str] = {}


NO_RESPONSE = ServerResponse(0)
"""Closes the connection instead of responding."""

Handler = Callable[[Request], ServerResponse]
