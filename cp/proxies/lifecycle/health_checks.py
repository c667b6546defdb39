"""Tell proxies over HDS which health checks to run, and record their results.

inbound_health.py decides what the results mean; this module connects it to the streams and the store.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from cp.proxies.lifecycle.duplicates import duplicate_address, duplicate_refusal
from cp.proxies.lifecycle.inbound_health import ENVOY_START_S, Check, InboundHealth
from cp.proxies.lifecycle.node_identity import NodeIdentity, proxy_of, run_id_in
from cp.runtime.reconciliation.driver import ReconcilerDriver
from cp.runtime.settings.proxies import Hds
from cp.runtime.view.live import LiveView
from mesh.kinds.proxies.dataplane_networking import Networking
from mesh.naming import admin_name, draining_name
from mesh.proxies.host_addresses import at_ips
from mesh.proxies.service_checks import service_checks
from mesh.records import HOST_ADDRESS
from mesh.resource import ResourceKey
from mesh.view import Changes, View
from raftstore.port import Store
from raftstore.types import Commit
from xds.config_source import NodeInfo
from xds.envoy.observability.health_checks import CheckDefaults, health_check_specifier
from xds.envoy.proxies.node_metadata import client_of
from xds.proto import serialize
from xds.server.health import HealthHandle, Statuses


class HealthChecks:
    """The health checks of one worker's proxies. It implements xds.server.health.HealthSource."""

    def __init__(self, settings: Hds, store: Store, live: LiveView) -> None:
        checks = settings.check_defaults
        self.defaults = CheckDefaults(
            report_interval_s=settings.interval,
            interval_s=checks.interval,
            no_traffic_interval_s=checks.no_traffic_interval,
            timeout_s=checks.timeout,
            healthy_threshold=checks.healthy_threshold,
            unhealthy_threshold=checks.unhealthy_threshold,
        )
        self.health = InboundHealth(settings.interval)
        self.live = live
        self._reconciling = ReconcilerDriver(self.health.reconciler, store, live)
        self._streams: dict[ResourceKey, _HdsStream] = {}  # the newest stream of each proxy
        self.without_address: set[_HdsStream] = set()  # streams whose host names are not resolved yet
        self._unsubscribe = live.subscribe(self._follow)

    async def stop(self) -> None:
        """Stop following the view and writing results."""
        self._unsubscribe()
        await self._reconciling.stop()

    def connect(self, node: NodeInfo, on_change: Callable[[], None]) -> HealthHandle:
        """Start a proxy's HDS stream, which supersedes its earlier ones, and return the handle for it.

        Args:
            on_change: Called when the checks that the proxy should run may have changed.

        Raises:
            StreamRefused: The node is invalid, or another machine is registered under its name.
        """
        proxy = proxy_of(node)
        # The results of a clone say nothing about the registered machine.
        if address := duplicate_address(proxy, self.live.view):
            raise duplicate_refusal(proxy, address)
        self.health.ended(proxy.key)
        stream = self._streams[proxy.key] = _HdsStream(self, proxy, node, on_change)
        return stream

    def report(self, stream: _HdsStream, statuses: Statuses) -> None:
        """Record a stream's results, unless the proxy has a newer stream, or is now registered on another machine."""
        if duplicate_address(stream.proxy, self.live.view):
            return
        current = self._streams.get(stream.key)
        if current is not stream and (current is None or duplicate_address(current.proxy, self.live.view)):
            # The stream that superseded this one has ended, or its machine has lost the name.
            self.health.ended(stream.key)
            self._streams[stream.key] = stream
            stream.restart()
        if self._streams.get(stream.key) is stream:
            view, now = self.live.view, asyncio.get_running_loop().time()
            if self.health.report(stream.key, statuses, view, now):
                self._reconciling.wake()

    def close(self, stream: _HdsStream) -> None:
        """Forget a stream that has ended."""
        self.without_address.discard(stream)
        if self._streams.get(stream.key) is stream:
            del self._streams[stream.key]
            self.health.ended(stream.key)

    def _follow(self, view: View, changes: Changes, commit: Commit | None) -> None:
        """Notify the streams whose checks may have changed, because of their Dataplane or a resolved host name."""
        for key in changes.keys & self._streams.keys():
            self._streams[key].on_change()
        if self.without_address and any(map(HOST_ADDRESS.matches, changes.keys)):
            for stream in tuple(self.without_address):
                stream.on_change()


class _HdsStream:
    """One proxy's HDS stream. It implements xds.server.health.HealthHandle."""

    def __init__(
        self, owner: HealthChecks, proxy: NodeIdentity, node: NodeInfo, on_change: Callable[[], None]
    ) -> None:
        self.proxy = proxy
        self.key = proxy.key
        self.on_change = on_change
        self._owner = owner
        self._client = client_of(node)
        self._can_deregister = bool(run_id_in(node))
        self._made_of: Any = None
        self._specifier: bytes | None = None

    def restart(self) -> None:
        """Set up this stream's checks again, when it takes over from another stream of the same proxy."""
        self._made_of = None
        self._specifier = None
        self.on_change()

    def specifier(self) -> bytes | None:
        """Return the encoded HealthCheckSpecifier; None if the proxy should run no checks, or is not known yet.

        The checks of a deleted Dataplane continue, because it may be written again.
        """
        view = self._owner.live.view
        dataplane = view.get(*self.key)
        if dataplane is None:
            return self._specifier
        if self.key.kind != "Dataplane":
            return self._specifier or (None if self._can_deregister else self._specify(None))
        networking = at_ips(view, dataplane.spec.networking)  # Envoy connects to IP addresses only
        if networking is None:
            self._owner.without_address.add(self)
            return self._specifier
        self._owner.without_address.discard(self)
        return self._specifier if networking == self._made_of else self._specify(networking)

    def _specify(self, networking: Networking | None) -> bytes:
        """Build and return the encoded HealthCheckSpecifier, and tell InboundHealth which results to expect.

        Args:
            networking: The Dataplane's networking, with host names resolved; None for a zone proxy.
        """
        defaults, client, finds_drain = self._owner.defaults, self._client, not self._can_deregister
        self._made_of = networking
        self._specifier = serialize(
            health_check_specifier(networking, client, defaults, finds_drain=finds_drain)
        )
        checks = {}
        if finds_drain:
            checks[draining_name(unified=client.capabilities.unified)] = Check(
                None, defaults.timeout_s + 1.0, finds_drain=True
            )
        if networking is not None:
            checks[admin_name(unified=client.capabilities.unified)] = Check(
                None, ENVOY_START_S, is_envoy=True
            )
        for name, check in service_checks(networking).items() if networking is not None else ():
            timeout_s = check.timeout_s if check.timeout_s is not None else defaults.timeout_s
            checks[name] = Check(check, timeout_s + 1.0)
        self._owner.health.checking(self.key, checks, asyncio.get_running_loop().time())
        return self._specifier

    def report(self, statuses: Statuses) -> None:
        """Record the results that Envoy reported on this stream."""
        self._owner.report(self, statuses)

    def close(self) -> None:
        """Forget this stream, which has ended. Idempotent."""
        self._owner.close(self)
