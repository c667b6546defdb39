"""Write the revocation lists (cp/auth/revocations.py) for requests that are authorized.

A mesh owner may not write its list directly, not even to add entries. It could omit the mark of an owner's entry, or
give the Secret a label that keeps it from the zones.
"""

import asyncio
import base64
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from aiohttp import web

from cp.api.context import Context
from cp.api.requests.auth import user_of
from cp.api.resources.crud import origin_of
from cp.auth.revocations import Revocations
from cp.auth.tokens import LOCAL_REVOCATIONS, USER, Keys, of_dataplanes, read_lists
from cp.http_errors import Problem
from cp.limits import WRITE_RACES_MAX
from cp.runtime.settings.federation import is_federated
from cp.write.operations import Expect, PutOp
from cp.write.writer import Origin
from mesh.kinds.security.revoked_instances import (
    OF_OWNERS_MAX,
    REVOKED_INSTANCES_MAX,
    RevokedInstance,
    parse_instances,
    zone_list_name,
)
from mesh.resource import Resource, ResourceKey

TITLE = "Could not revoke"
# Some 13,000 ids; in base64, this fits a value of the log.
LIST_BYTES_MAX = 500_000
# The rest of each list is reserved, so that no tenant can block an administrator's revocation.
TENANT_BYTES_MAX = LIST_BYTES_MAX // 2

type Change = Callable[[Revocations], Revocations]


class _WriteLock(asyncio.Lock):
    """Serializes one worker's writes to revocation lists, so that they do not conflict."""


@dataclass(frozen=True)
class ListWriter:
    """Changes revocation lists in the name of one user. Its writes raise Problem and StoreError."""

    context: Context
    origin: Origin
    is_administrator: bool

    @classmethod
    def of(cls, request: web.Request, context: Context) -> ListWriter:
        """Return the writer for the user of a request."""
        is_administrator = context.access.is_administrator(user_of(request, context))
        return cls(context, origin_of(request, context), is_administrator)

    @property
    def is_federated(self) -> bool:
        """Whether this is a zone under Global, which would overwrite the lists that it sends."""
        return is_federated(self.context.config, self.context.live.view)

    async def change_tokens(self, keys: Keys, change: Change, cause: str) -> None:
        """Update the revocation list for one token type. A federated zone uses its local list, except for users."""
        is_local = keys != USER and self.is_federated
        await self.change((LOCAL_REVOCATIONS,) if is_local else keys.kuma_revocation_lists, change, cause)

    async def change_instances(self, mesh: str, change: Change, cause: str) -> None:
        """Change the revoked instances of a mesh: in a zone under Global, only for that zone."""
        lists = of_dataplanes(mesh).kuma_revocation_lists
        if self.is_federated:
            lists = (zone_list(mesh),)
        await self.change(lists, change, cause)

    async def change(self, lists: Sequence[ResourceKey], change: Change, cause: str) -> None:
        """Write the changed list, without losing what another replica adds meanwhile."""
        context = self.context
        # Without the request id: each attempt writes another list, a repetition is harmless, and back-pressure
        # must not delay a revocation.
        origin = replace(self.origin, cause=self.origin.cause or cause, request_id="", retry=False)
        async with context.services.get_or_create(_WriteLock):
            for _ in range(WRITE_RACES_MAX):
                await context.live.confirmed()
                try:
                    await context.resources.write(self._operations(lists, change), origin)
                except Problem as problem:
                    if problem.status != 412:
                        raise
                else:
                    return
        raise Problem(
            409, TITLE, f"write conflict: the list changed during all {WRITE_RACES_MAX} attempts; retry"
        )

    def _operations(self, lists: Sequence[ResourceKey], change: Change) -> list[PutOp]:
        view = self.context.live.view
        known = read_lists(view, lists)
        # A mesh's list is not pruned: it may hold an expiry that a mesh owner wrote, which would end a revocation.
        if not lists[0].mesh:
            known = known.pruned(self.context.live.clock.now())
        value = change(known).encode()
        if len(value) > LIST_BYTES_MAX:
            raise Problem(
                409, TITLE, f"{lists[0].name} is full; rotate the signing key, then delete this secret"
            )
        if not self.is_administrator and len(value) > max(TENANT_BYTES_MAX, len(known.encode())):
            raise Problem(409, TITLE, f"the rest of {lists[0].name} is reserved for administrators; ask one")
        # Global writes both secrets of a mesh, for zones that run Kuma.
        lists = lists if self.context.config.mode == "global" else lists[:1]
        return [_replacing(key, view.get(*key), value) for key in lists]


def zone_list(mesh: str) -> ResourceKey:
    """Return the key of the list in which a zone under Global revokes the instances of a mesh."""
    return ResourceKey("GlobalSecret", "", zone_list_name(mesh))


def without_instance(known: Revocations, mesh: str, instance_id: str) -> Revocations:
    """Return a list without the entries of one instance."""
    entries = (entry for entry in known.ids if entry.startswith("instance:"))
    own = {entry for entry in entries if instance_id in parse_instances(mesh, entry.encode())}
    return replace(known, ids=known.ids - own)


def free_places(listed: Sequence[RevokedInstance], *, is_administrator: bool) -> int:
    """Return how many more instances a user may add to a revocation list."""
    free = REVOKED_INSTANCES_MAX - len(listed)
    if not is_administrator:
        free = min(free, OF_OWNERS_MAX - sum(entry.is_by_owner for entry in listed))
    return max(free, 0)


def _replacing(key: ResourceKey, stored: Resource | None, value: bytes) -> PutOp:
    document = {
        "type": key.kind,
        "name": key.name,
        "labels": dict(stored.labels) if stored else {},
        "data": base64.b64encode(value).decode(),
    }
    expect = Expect(version=stored.version) if stored else Expect(absent=True)
    return PutOp(document | {"mesh": key.mesh} if key.mesh else document, expect=expect)
