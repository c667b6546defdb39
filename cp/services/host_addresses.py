"""Looks up the host names by which proxies are declared, on the leader (see mesh/proxies/host_addresses.py).

A name server may answer slowly or never, so lookups run in threads of their own, and the last answer stays in use.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from cp.runtime.provenance import ACTOR
from cp.runtime.reconciliation.leadership import leads
from cp.runtime.reconciliation.waiting import Wakeup
from cp.runtime.view.live import LiveView
from kds.submission import put_of, unchanged
from mesh.proxies.host_addresses import KINDS, host_names, ip_of
from mesh.proxies.local_addresses import is_local, is_localhost
from mesh.records import HOST_ADDRESS
from mesh.resource import ResourceKey
from mesh.view import Changes, View
from raftstore.errors import StoreError
from raftstore.port import Store
from raftstore.types import Commit, Delete, Guard, Key, Txn, VersionIs, Write

log = logging.getLogger(__name__)

THREADS = 16
LOOKUP_S_MAX = 5.0
# Seconds until the next attempt if names without an answer occupied all threads.
BUSY_S = 1.0
# Seconds until a name is looked up again: addresses of load balancers change within minutes.
AGAIN_S = 30.0

Lookup = Callable[[str], list[str]]


class HostNames:
    """The host names that resources of a view use, kept up to date by its changes."""

    def __init__(self, view: View) -> None:
        self._of: dict[ResourceKey, set[str]] = {}
        self._uses: Counter[str] = Counter()
        for kind in KINDS:
            for resource in view.list(kind):
                self._set(resource.key, host_names(resource))

    def follow(self, view: View, changes: Changes) -> bool:
        """Read the changed resources. Returns whether a name is new."""
        is_new = False
        for key in changes.keys:
            if key.kind in KINDS:
                resource = view.get(*key)
                is_new |= self._set(key, host_names(resource) if resource is not None else set())
        return is_new

    def _set(self, key: ResourceKey, names: set[str]) -> bool:
        """Replace the names of a resource. Returns whether one of them was not in use."""
        is_new = any(name not in self._uses for name in names)
        self._uses.update(names)
        for name in self._of.pop(key, set()):
            self._uses[name] -= 1
            if not self._uses[name]:
                del self._uses[name]
        if names:
            self._of[key] = names
        return is_new

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._uses))

    def __contains__(self, name: str) -> bool:
        return name in self._uses


def look_up(name: str) -> list[str]:
    """The addresses of a host, IPv4 first; [] if there are none."""
    try:
        found = {str(info[4][0]) for info in socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)}
    except OSError:
        return []
    return sorted(found, key=lambda address: (":" in address, address))


def without_local(name: str, lookup: Lookup = look_up) -> list[str]:
    """The addresses of a host that are not local: a proxy may control the name server of its name, and change the
    answer after its admission. Only `localhost` has local addresses; admission knows that name."""
    found = lookup(name)
    kept = [address for address in found if is_localhost(name) or not is_local(address)]
    if found and not kept:
        log.warning(
            "host name %s of a proxy has only local addresses, which are ignored; use its IP address or localhost, "
            "or set dpServer.localAddresses to always",
            name,
        )
    return kept


def write_for(view: View, name: str, addresses: list[str]) -> tuple[Write, Guard] | None:
    """The write for an answer; None if the recorded address is still among them, or there is no answer."""
    if not addresses or HOST_ADDRESS.get(view, name.lower()) in addresses:
        return None
    record = HOST_ADDRESS.resource(addresses[0], name.lower())
    return put_of(record), unchanged(view, record.key)


def unused(view: View, names: HostNames) -> Iterator[tuple[Write, Guard]]:
    """Deletions of the records whose names nothing uses any more."""
    for record in HOST_ADDRESS.all(view):
        if HOST_ADDRESS.suffix_of(record.key) not in names:
            yield Delete(Key(*record.key)), VersionIs(Key(*record.key), record.version)


async def look_up_hosts(node_id: str, store: Store, live: LiveView, lookup: Lookup = without_local) -> None:
    """Record the addresses of all host names while this replica is the leader, until cancelled."""
    clock, wakeup, names = asyncio.get_running_loop().time, Wakeup(), HostNames(live.view)

    def follow(view: View, changes: Changes, commit: Commit | None) -> None:
        if names.follow(view, changes):
            wakeup.notify()

    unsubscribe = live.subscribe(follow)
    threads = ThreadPoolExecutor(THREADS, "host-names")
    silent: dict[str, None] = {}  # names whose last lookup took too long, the latest last
    try:
        while True:
            pause_s = AGAIN_S
            if await leads(store):
                for write, guard in unused(live.view, names):
                    await _submit(node_id, store, write, guard)
                silent = {name: None for name in silent if name in names}
                # A lookup cannot be interrupted. So names without an answer come last, each in its turn.
                others = [name for name in names if name not in silent]
                began = await asyncio.gather(
                    *(
                        _record(node_id, store, live, threads, lookup, name, silent)
                        for name in (*others, *silent)
                    )
                )
                pause_s = AGAIN_S if all(began[: len(others)]) else BUSY_S
            await wakeup.wait(None, clock() + pause_s)
    finally:
        unsubscribe()
        threads.shutdown(wait=False, cancel_futures=True)


async def _record(
    node_id: str,
    store: Store,
    live: LiveView,
    threads: ThreadPoolExecutor,
    lookup: Lookup,
    name: str,
    silent: dict[str, None],
) -> bool:
    """Look up one name. Returns False if no thread was free for it."""
    answer = threads.submit(lookup, name)
    try:
        async with asyncio.timeout(LOOKUP_S_MAX):
            addresses = await asyncio.wrap_future(answer)
        silent.pop(name, None)
    except TimeoutError:
        if answer.cancelled():
            return False
        silent.pop(name, None)
        silent[name] = None
        addresses = []
    if not addresses and not ip_of(live.view, name):  # else the last answer stays in use
        log.warning(
            "host name %s of a proxy has no address; proxies that are declared by it get no traffic", name
        )
    if found := write_for(live.view, name, addresses):
        await _submit(node_id, store, *found)
    return True


async def _submit(node_id: str, store: Store, write: Write, guard: Guard) -> None:
    txn = Txn(
        writes=(write,),
        guards=(guard,),
        actor=ACTOR,
        cause="address of a host name",
        request_id=f"host-{secrets.token_hex(12)}",
        via=node_id,
    )
    try:
        await store.submit(txn)
    except StoreError as error:
        log.debug("the address of a host name is not written yet: %s", error)
