"""The structs of API responses that the server encodes and the command line decodes.

This module imports nothing of the server, so that commands start fast. A field that an earlier release does not send
has a default, and fields of later releases are ignored.
"""

from __future__ import annotations

from typing import Any, Literal

from msgspec import Struct

CheckStatus = Literal["ok", "warning", "error"]


class ClusterMember(Struct, frozen=True, kw_only=True, rename="camel"):
    """One replica, as the responding replica sees it. The fields are those of `raftstore.port.Member`."""

    id: str
    address: str
    role: str
    connected: bool
    match_index: int | None = None
    wanted: str = ""
    release: str | None = None
    version: int | None = None


class ClusterStatus(Struct, frozen=True, kw_only=True, rename="camel"):
    """The response of `GET /cluster`. Most fields are those of `raftstore.port.Status`.

    Attributes:
        stale_reason: Why the replica serves no new proxies (cp/runtime/view/catch_up.py); "" if it does.
        version: The cluster version (ADR 71).
    """

    id: str
    cluster_id: str
    role: str
    leader: str | None
    term: int
    commit_index: int
    applied_index: int
    durable_index: int
    has_quorum: bool
    read_only_reason: str = ""
    stale_reason: str = ""
    members: list[ClusterMember]
    version: int = 0


class Check(Struct, frozen=True):
    """The result of one check. `name` says what was checked; unless the status is ok, `message` has the remedy."""

    name: str
    status: CheckStatus
    message: str


class ReplicaChecks(Struct, frozen=True, kw_only=True):
    """The response of `GET /cluster/checks`.

    Attributes:
        time: The replica's clock, in RFC 3339.
        settings: The settings that all replicas must share, by path.
    """

    id: str
    time: str
    version: str = "unknown"
    settings: dict[str, Any] = {}
    checks: list[Check]
