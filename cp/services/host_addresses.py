"""Looks up the host names by which proxies are declared, on the leader (see mesh/proxies/host_addresses.py).

A name server may respond slowly or never, so lookups run in threads of their own, and the last address stays in use.
"""

import asyncio
import logging
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

from cp.runtime.reconciliation.controller import Context, Controller
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.kinds.proxies.addresses import is_local, is_localhost
from mesh.proxies.host_addresses import KINDS, host_names, ip_of
from mesh.records import ALL_HOST_ADDRESSES, HOST_ADDRESS
from mesh.records.record import RECORD_KIND
from mesh.resource import Resource, ResourceKey
from mesh.view import View

log = logging.getLogger(__name__)

THREADS = 16
LOOKUP_S_MAX = 5.0
# Seconds until a retry if hanging lookups occupied all threads.
BUSY_S = 1.0
# Seconds until a name is looked up again: addresses of load balancers change within minutes.
AGAIN_S = 30.0
# Each address of an ingress is an endpoint of every service behind it, and another zone controls its name.
ADDRESSES_MAX = 32
CAUSE = "address of a host name"
_RECORDS = (HOST_ADDRESS, ALL_HOST_ADDRESSES)

type Lookup = Callable[[str], list[str]]


class _Response(NamedTuple):
    """The cached result of a DNS lookup.

    Attributes:
        is_silent: Whether the lookup timed out.
    """

    addresses: list[str]
    expires_at: float
    is_silent: bool


def look_up(name: str) -> list[str]:
    """Return the addresses of a host: those to which this host has a route first, then IPv4; [] if there are none."""
    try:
        addresses = {str(info[4][0]) for info in socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)}
    except OSError:
        return []
    return sorted(addresses, key=lambda address: (not _has_route(address), ":" in address, address))


def _has_route(address: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, 9))  # this sends nothing
    except OSError:
        return False
    return True


def without_local(name: str, lookup: Lookup = look_up) -> list[str]:
    """Resolve a host name, and drop local addresses unless the name is `localhost`, which admission checks.

    A proxy may control the name server for its host name, and change the DNS record after admission.
    """
    addresses = lookup(name)
    kept = [address for address in addresses if is_localhost(name) or not is_local(address)]
    if addresses and not kept:
        log.warning(
            "host name %s of a proxy has only local addresses, which are ignored; use its IP address or localhost, "
            "or set dpServer.localAddresses to always",
            name,
        )
    return kept


def write_for(view: View, name: str, addresses: list[str]) -> Writes | None:
    """Return the writes that record a DNS response; None if it is empty or changes nothing."""
    if not addresses:
        return None
    # Listeners are bound to the primary address, so it stays as long as the name has it.
    primary = HOST_ADDRESS.get(view, name)
    changes: dict[ResourceKey, Resource | None] = {}
    if primary is None or primary not in addresses:
        primary = addresses[0]
        changes[HOST_ADDRESS.key(name)] = HOST_ADDRESS.resource(primary, name)
    # A dual-stack name has the same hosts in both families, and callers may have no IPv6 route.
    others = sorted(address for address in set(addresses) - {primary} if (":" in address) == (":" in primary))
    listed = sorted([primary, *others[: ADDRESSES_MAX - 1]]) if others else None
    if listed != ALL_HOST_ADDRESSES.get(view, name):
        record = ALL_HOST_ADDRESSES.resource(listed, name) if listed else None
        changes[ALL_HOST_ADDRESSES.key(name)] = record
    return Writes.of(view, changes, CAUSE) if changes else None


def _recorded_name(state: object, key: ResourceKey, view: View) -> Iterable[str]:
    return [record.suffix_of(key) for record in _RECORDS if record.matches(key)]


class HostAddresses:
    """The state of the controller: the host names in use, in lower case, and the last response for each."""

    def __init__(self, context: Context, lookup: Lookup | None = None) -> None:
        allows_local = context.config.dp_server.local_addresses == "always"
        self._lookup = lookup or (look_up if allows_local else without_local)
        self._live = context.live
        self._names_of: dict[ResourceKey, set[str]] = {}
        self._uses: Counter[str] = Counter()
        self._responses: dict[str, _Response] = {}
        # A lookup cannot be interrupted, so names whose last one timed out must not occupy the threads of the others.
        self._threads, self._silent_threads = (ThreadPoolExecutor(THREADS, "host-names") for _ in range(2))
        for threads in (self._threads, self._silent_threads):
            context.on_stop(partial(threads.shutdown, wait=False, cancel_futures=True))

    def track(self, key: ResourceKey, view: View) -> Iterable[str]:
        """Update the reference counts of a changed resource's host names, and return these names."""
        resource = view.get(*key)
        names = host_names(resource) if resource is not None else set()
        for name in self._names_of.pop(key, ()):
            self._uses[name] -= 1
            if not self._uses[name]:
                del self._uses[name]
        if names:
            self._uses.update(names)
            self._names_of[key] = names
        return names

    def reconcile(self, name: str, view: View, now: float) -> Result | Awaitable[Result]:
        """Record the last response until it expires; then repeat the lookup, or delete the record of an unused name."""
        response = self._responses.get(name)
        if response is not None and now < response.expires_at:
            return write_for(view, name, response.addresses) or response.expires_at
        if name in self._uses:
            is_silent = response is not None and response.is_silent
            return self._resolve(name, self._silent_threads if is_silent else self._threads)
        self._responses.pop(name, None)
        deletions = {record.key(name): None for record in _RECORDS if record.stored(view, name)}
        return Writes.of(view, deletions, CAUSE) if deletions else None

    async def _resolve(self, name: str, threads: ThreadPoolExecutor) -> float:
        """Look up one name. Returns when to reconcile it again."""
        clock, lookup, is_silent = asyncio.get_running_loop().time, threads.submit(self._lookup, name), False
        try:
            async with asyncio.timeout(LOOKUP_S_MAX):
                addresses = await asyncio.wrap_future(lookup)
        except TimeoutError:
            if lookup.cancelled():  # no thread was free
                return clock() + BUSY_S
            addresses, is_silent = [], True
        if not addresses and not ip_of(self._live.view, name):  # else the last address stays in use
            log.warning(
                "host name %s of a proxy has no address; proxies that use it as their address receive no traffic",
                name,
            )
        self._responses[name] = _Response(addresses, clock() + AGAIN_S, is_silent)
        return clock()


CONTROLLER = Controller(
    name="host-addresses",
    mode="zone",
    state=HostAddresses,
    watches={**dict.fromkeys(KINDS, HostAddresses.track), RECORD_KIND: _recorded_name},
    reconcile=HostAddresses.reconcile,
)
