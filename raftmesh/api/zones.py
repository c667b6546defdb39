"""The links between zones and Global, and the takeover of another Global."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Literal

from raftmesh.api.endpoint import NO_BODY, Empty, Endpoint, Model


class JoinedGlobal(Model, frozen=True):
    """The link of a zone to Global.

    Attributes:
        by: Whether the settings or `raftmesh zone join` made the link; "" if there is none.
        cluster: The id of the Global that was joined.
    """

    zone: str
    by: Literal["", "settings", "join"]
    addresses: tuple[str, ...]
    cluster: str


class JoinRequest(Model, frozen=True):
    """How a zone reaches Global.

    Attributes:
        addresses: URLs with the scheme grpcs or grpc, which are tried in turn.
        ca: The CA (PEM) of Global's certificate; "" for the system's CAs.
        cluster: The id of Global.
    """

    addresses: tuple[str, ...]
    ca: str = ""
    skip_verify: bool = False
    token: str = ""
    cluster: str = ""


class ClusterId(Model, frozen=True):
    """The id that Global shares with its zones."""

    id: str


class ZoneCopies(Model, frozen=True):
    """A zone's resources of one kind, from its previous Global. `removed` has the `mesh` and `name` of deleted ones."""

    kind: str
    resources: Sequence[Mapping[str, Any]] = ()
    removed: Sequence[Mapping[str, Any]] = ()


class RefusedCopy(Model, frozen=True):
    """A resource of a zone that was not stored."""

    mesh: str
    name: str
    reason: str


class StoredCopies(Model, frozen=True):
    """The number of copies that changed, and those that were refused."""

    changed: int
    refused: list[RefusedCopy]


GET_GLOBAL_LINK = Endpoint("GET /global-link", NO_BODY, JoinedGlobal)
CHECK_GLOBAL_LINK = Endpoint("POST /global-link/check", JoinRequest, Empty)
JOIN_GLOBAL = Endpoint("PUT /global-link", JoinRequest, Empty)
LEAVE_GLOBAL = Endpoint("DELETE /global-link", NO_BODY, Empty)
SET_CLUSTER_ID = Endpoint("PUT /cluster/id", ClusterId, ClusterId)
STORE_COPIES = Endpoint("PUT /zone-links/{zone}/copies", ZoneCopies, StoredCopies)
