"""Delta (incremental) ADS: a client subscribes by name and is sent what differs.

On reconnecting, a client presents `initial_resource_versions`. Our versions are content hashes,
so every replica recognises them: equal resources are not sent, deleted ones are removed. See
"Incremental xDS" in Envoy's xDS protocol page.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from mesh.proxies.capabilities import capabilities_of
from xds.config_source import StreamRefused
from xds.demand_requests import PREFIX, parse_on_demand_request
from xds.ecds.drains import drain_time_in
from xds.ecds.stream import AUTHORIZING, FilterDiscovery
from xds.encode import delta_response, with_version, with_version_suffix
from xds.limits import NAMES_PER_TYPE_MAX
from xds.protocol.effects import Effect
from xds.protocol.lingering import LingeringClusters
from xds.protocol.session import EPOCH_CHARS_MAX, EPOCH_MARK, WILDCARD, WILDCARD_TYPES, Session
from xds.protocol.subscription import ResponseContent, Subscription
from xds.types import CLUSTER, LISTENER


class DeltaSession(Session):
    """One stream of DeltaAggregatedResources."""

    REQUEST = "envoy.service.discovery.v3.DeltaDiscoveryRequest"

    def _open(self, request: Any, now: float) -> list[Effect]:
        effects = super()._open(request, now)
        node = self.status.node
        if not effects or node is None:
            return effects
        capabilities = capabilities_of(node.metadata)
        if capabilities.discovers_filters:
            self._discovery = FilterDiscovery(capabilities, now)
            self._waits.parts_of = self._discovery.parts_of
        if capabilities.in_pod:
            self._lingering = LingeringClusters(self._subscriptions, drain_time_in(node.metadata))
        return effects

    def _has_some(self, request: Any) -> bool:
        return bool(request.initial_resource_versions)

    def _subscribe(self, subscription: Subscription, request: Any) -> None:
        if subscription.started and not (
            request.resource_names_subscribe or request.resource_names_unsubscribe
        ):
            return  # only an ACK or NACK
        # Check the counts first, because copying a million names takes a second.
        counts = {
            "resource_names_subscribe": len(subscription.names) + len(request.resource_names_subscribe),
            "resource_names_unsubscribe": len(request.resource_names_unsubscribe),
            "initial_resource_versions": len(request.initial_resource_versions),
        }
        for field, count in counts.items():
            if count > NAMES_PER_TYPE_MAX:
                raise StreamRefused(
                    "RESOURCE_EXHAUSTED", f"{field}: more than {NAMES_PER_TYPE_MAX} names of one type"
                )
        known = self._resources(subscription.type_url)
        subscribed = request.resource_names_subscribe
        if subscription.type_url == CLUSTER:
            subscribed = self._without_on_demand_requests(subscribed)
        # Reuse the resources' own name strings, which all streams share.
        names = {found.name if (found := known.get(name)) else name for name in subscribed}
        dropped = set(request.resource_names_unsubscribe)
        first = not subscription.started
        if first:
            presented = request.initial_resource_versions.items()
            versions = {name: self.watermarks.take_from(version) for name, version in presented}
            subscription.start(self._unmarked(versions) if subscription.type_url == CLUSTER else versions)
            self.status.of(subscription.type_url).presented = len(subscription.has)
        if WILDCARD in names or (first and not names and subscription.type_url in WILDCARD_TYPES):
            subscription.subscribe_wildcard(known)
        if first:
            subscription.resume(names - {WILDCARD})
        else:
            subscription.subscribe(names - {WILDCARD})
        if WILDCARD in dropped:
            subscription.unsubscribe_wildcard()
        subscription.unsubscribe(dropped - {WILDCARD})
        if self._discovery is not None and subscription.type_url in AUTHORIZING:
            if first and subscription.has:
                self._discovery.present(subscription.type_url, subscription.has)
                self._note_split_changes()
            self._discovery.unsubscribed(dropped)
        elif self._discovery is not None and subscription.type_url == LISTENER and first:
            self._discovery.present_listeners(subscription.has)
            self._note_split_changes()

    def _without_on_demand_requests(self, names: Sequence[str]) -> list[str]:
        """Record the on-demand requests among the subscribed names, and return the other names.

        Answers are sent through the wildcard subscription. Reporting one as missing would close the connections that
        wait for it.
        """
        self.on_demand_requests += filter(None, map(parse_on_demand_request, names))
        return [name for name in names if not name.startswith(PREFIX)]

    def _unmarked(self, versions: Mapping[str, str]) -> dict[str, str]:
        """Strip the restore epochs from cluster versions, and record them in `presented_epochs`."""
        unmarked = dict(versions)
        for name, version in unmarked.items():
            if EPOCH_MARK in version:
                unmarked[name], _, epoch = version.partition(EPOCH_MARK)
                self.presented_epochs[epoch[:EPOCH_CHARS_MAX]] = name
        return unmarked

    def _frame(self, subscription: Subscription, content: ResponseContent, nonce: str) -> bytes:
        upserts = content.upserts
        suffix = self.watermarks.suffix()
        if suffix and upserts:
            first, *others = upserts
            upserts = [with_version_suffix(subscription.type_url, first, suffix), *others]
        elif suffix and content.removed and subscription.type_url in WILDCARD_TYPES and self._marked:
            # A removal has no version, so an unchanged cluster follows it with the watermark.
            self._subscriptions[CLUSTER].follow([self._marked])
        if subscription.type_url == CLUSTER and self._epoch:
            mark = EPOCH_MARK + self._epoch
            upserts = [
                with_version(CLUSTER, cluster, cluster.version + mark)
                if cluster.name == self._marked
                else cluster
                for cluster in upserts
            ]
        return delta_response(subscription.type_url, nonce, upserts, content.removed, self._control_plane)
