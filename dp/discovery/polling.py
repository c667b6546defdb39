"""Asks the control plane for its replicas at intervals (cp/proxies/server/replica_list.py)."""

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable
from contextlib import aclosing, closing
from typing import Final
from urllib.parse import urlencode

import msgspec

from dp.control_plane import REPLICAS_PATH, post_json, tls_context
from dp.errors import BadInput
from dp.http.client import Failed, KeptConnections
from dp.options import Options, check_addresses
from mesh.formats.pem import fingerprints
from mesh.tasks.backoff import Backoff
from mesh.tasks.concurrency import hedge

log = logging.getLogger("raftmesh.dp")

REPLICAS_MAX: Final = 64
# The next replica is asked as well if none has responded within this time.
HEDGE_S: Final = 1.0
PAUSE_S_MIN: Final = 1.0
RETRY_S_MAX: Final = 30.0
# With longer pauses, handshakes cost little, and the mesh is so large that open connections would burden the replicas.
KEEPALIVE_PAUSE_S_MAX: Final = 10.0


class Listing(
    msgspec.Struct, rename={"refresh_s": "refreshIn", "ca_version": "caVersion", "must_renew": "renew"}
):
    """The URLs of the replicas, and the seconds after which to ask again. The other fields serve key rotations."""

    addresses: tuple[str, ...]
    refresh_s: float
    ca: str = ""
    ca_version: int = 0
    must_renew: bool = False

    def is_like(self, other: Listing | None) -> bool:
        """Return whether another listing has the same replicas and CA. Each replica lists itself first."""
        return other is not None and (set(self.addresses), self.ca) == (set(other.addresses), other.ca)


class ReplicaPoller:
    """Keeps `options.replicas` current, and calls `renew` when the proxy's token needs another signature."""

    def __init__(self, options: Options, renew: Callable[[], None] = lambda: None) -> None:
        assert options.replicas is not None
        self._options = options
        self._known = options.replicas
        self._renew = renew
        self._applied_ca = options.current_ca()
        self._kept: KeptConnections | None = None

    async def run(self, after_poll: Callable[[], Awaitable[None]] | None = None) -> None:
        """Poll until cancelled."""
        with closing(KeptConnections()) as self._kept:
            await self._repeat(self._kept, after_poll)

    async def _repeat(self, kept: KeptConnections, after_poll: Callable[[], Awaitable[None]] | None) -> None:
        previous = None
        backoff = Backoff(PAUSE_S_MIN, RETRY_S_MAX)
        while True:
            listing = None
            try:
                listing = await self.poll()
                if after_poll is not None:
                    await after_poll()
                self._applied_ca = self._options.current_ca()
            except Exception:
                log.exception("control plane: failed to update the list of its replicas; retrying")
            if listing is not None:
                backoff.succeeded()
            # After a change, some connections may lead to a former replica, or rely on a former CA.
            if listing is None or not listing.is_like(previous) or listing.refresh_s > KEEPALIVE_PAUSE_S_MAX:
                kept.close()
            previous = listing
            await asyncio.sleep(max(listing.refresh_s, PAUSE_S_MIN) if listing else backoff.failed())

    async def poll(self) -> Listing | None:
        """Ask once, and adopt the listed replicas that are usable. Returns None if no replica has listed any."""
        known = self._known.addresses
        listing = None
        requests = (self._ask(address) for address in random.sample(known, len(known)))
        async with aclosing(hedge(requests, HEDGE_S)) as responses:
            async for listing in responses:
                if listing is not None:
                    break
        if listing is None:
            return None
        # A new replica must be reachable from here, have a certificate of the CA, and accept this proxy's token.
        new = [address for address in listing.addresses if address not in known]
        probes = dict(zip(new, await asyncio.gather(*map(self._ask, new)), strict=True))
        self._known.update([address for address in listing.addresses if address in known or probes[address]])
        if listing.must_renew:
            self._renew()
        self._known.trust(listing.ca, listing.ca_version)
        return listing

    async def _ask(self, address: str) -> Listing | None:
        headers = {"Authorization": self._options.current_token()}
        cas = ",".join(fingerprints(self._applied_ca or b""))
        query = urlencode({"type": self._options.proxy_type, "name": self._options.name, "cas": cas})
        try:
            response = await post_json(
                tls_context(self._options), address, f"{REPLICAS_PATH}?{query}", {}, headers, self._kept
            )
            if response.status != 200:
                raise Failed(f"status {response.status}")
            listing = msgspec.json.decode(response.body, type=Listing)
            listing.addresses = check_addresses(listing.addresses[:REPLICAS_MAX])
            return listing
        except (Failed, BadInput, ValueError) as error:
            log.debug("control plane: %s did not list its replicas: %s", address, error)
            return None
