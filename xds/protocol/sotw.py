"""State-of-the-world ADS, for clients that do not speak delta.

A request repeats all names it subscribes to; a response of clusters or listeners repeats all resources,
and what it leaves out is removed. Responses of the other types contain what changed, and cannot remove.
Inside, the same state machine as for delta runs (what the client wants, what it has); the full state is
composed from it. So new clusters are sent before the routes that use them, and old ones removed after,
although each response is complete.

`version_info` is a hash of the names and versions in the response: a client that reconnects to
any replica with the current state is sent nothing. Once the session has an epoch, "@" and more follow: for clusters the
epoch, and for a few resources of another type the beginnings of their versions, which are compared one by one.
For assignments, the hashes of their routing follow, in at most LISTED_MAX groups.
"""

import zlib
from collections.abc import Iterable, Mapping
from typing import Any

from xds.config_source import StreamRefused
from xds.encode import routing_of, sotw_response, version_of
from xds.limits import NAMES_PER_TYPE_MAX
from xds.protocol.rejections import named_in
from xds.protocol.session import EPOCH_CHARS_MAX, EPOCH_MARK, WILDCARD, WILDCARD_TYPES, Session
from xds.protocol.subscription import (
    UNKNOWN,
    Change,
    InFlight,
    ResponseContent,
    Subscription,
    change_of,
    without_variant,
)
from xds.types import CHECKED, CLUSTER, ENDPOINT, LISTENER, ROUTING_MARK, SECRET, VARIANT_MARK, Encoded

# Types whose responses are complete: what they leave out is removed.
COMPLETE_TYPES = frozenset((CLUSTER, LISTENER))
# Envoy repeats `version_info` in each request, and stores it with each resource. Secrets are always listed: one of them
# is new on each stream.
LISTED_MAX, LISTED_CHARS = 64, 8
# The placeholder name in `differences` for clusters or listeners, when only the hash of the whole set is known.
SOME = "*"
# How Envoy begins the message about a response of which it has applied the valid resources.
_PARTLY_REJECTED = "Error adding/updating"


class SotwSession(Session):
    """One stream of StreamAggregatedResources."""

    REQUEST = "envoy.service.discovery.v3.DiscoveryRequest"

    def __init__(self, control_plane: str = "") -> None:
        super().__init__(control_plane)
        # The resources that the client acknowledged, and those of each response in flight by its nonce: a
        # complete response repeats them, also when they have left the snapshot.
        self._accepted: dict[str, dict[str, Encoded]] = {}
        self._sent: dict[str, dict[str, dict[str, Encoded]]] = {}
        self._presented: dict[str, str] = {}  # by type: the first `version_info`, until a response is sent

    def differences(self, type_url: str) -> dict[str, Change] | None:
        subscription = self._subscriptions.get(type_url)
        if subscription is None or not (presented := self._presented.get(type_url)):
            return super().differences(type_url)
        known = self._recognise(type_url, subscription.names, subscription.wildcard, presented)
        if type_url in COMPLETE_TYPES and not known:
            is_empty = not self._resources(type_url) and presented.startswith(state_version({}))
            state = presented.partition(EPOCH_MARK)[0]
            return {} if is_empty else {SOME: change_of(state, state_version(self._resources(type_url)))}
        for name in subscription.names.union(known):
            if subscription.has.get(name, UNKNOWN) == UNKNOWN:
                subscription.has[name] = known.get(name, UNKNOWN)
        return super().differences(type_url)

    def rerouted(self) -> set[str]:
        served = self._served_assignments()
        if not served or not self._presented.get(ENDPOINT):
            return super().rerouted()
        groups = {
            part.partition(ROUTING_MARK)[0] for part in self._presented_routing() ^ _routing_parts(served)
        }
        return {name for name in served if _group_of(name) in groups}

    def _presented_routing(self) -> set[str]:
        listed = self._presented.get(ENDPOINT, "").partition(EPOCH_MARK)[2]
        return {part for part in listed.split(".") if ROUTING_MARK in part}

    def _has_some(self, request: Any) -> bool:
        return bool(request.version_info)

    def _subscribe(self, subscription: Subscription, request: Any) -> None:
        if len(request.resource_names) > NAMES_PER_TYPE_MAX:
            raise StreamRefused(
                "RESOURCE_EXHAUSTED", f"resource_names: more than {NAMES_PER_TYPE_MAX} names of one type"
            )
        names = set(request.resource_names)
        type_url = subscription.type_url
        implied = type_url in WILDCARD_TYPES and (not subscription.started or subscription.wildcard)
        wildcard = WILDCARD in names or (not names and implied)
        names.discard(WILDCARD)
        if not subscription.started:
            version_info = self.watermarks.take_from(request.version_info)
            self._presented[type_url] = version_info
            if type_url == CLUSTER and (epoch := version_info.partition(EPOCH_MARK)[2]):
                self.presented_epochs[epoch[:EPOCH_CHARS_MAX]] = ""
            subscription.start(self._recognise(type_url, names, wildcard, version_info))
            subscription.has_unnamed = bool(request.version_info) and not subscription.has
        if wildcard and not subscription.wildcard:
            subscription.subscribe_wildcard(self._resources(type_url))
        elif subscription.wildcard and not wildcard:
            subscription.unsubscribe_wildcard()
        subscription.resume(names - subscription.names)
        gone = subscription.names - names
        if wildcard:
            subscription.names -= gone
        else:
            subscription.unsubscribe(gone)

    def _recognise(
        self, type_url: str, names: Iterable[str], wildcard: bool, version_info: str
    ) -> Mapping[str, str]:
        """Return the current resource versions that the client's `version_info` shows it to have."""
        resources = self._resources(type_url)
        wanted = dict(resources) if wildcard else {n: resources[n] for n in names if n in resources}
        state, _, listed = version_info.partition(EPOCH_MARK)
        if state != state_version(wanted):
            parts = set() if type_url in COMPLETE_TYPES else set(listed.split("."))
            wanted = {
                name: resource
                for name, resource in wanted.items()
                if resource.version[:LISTED_CHARS] in parts
            }
        self._accepted[type_url] = self._accepted.get(type_url, {}) | wanted
        return {name: resource.version for name, resource in wanted.items()}

    def _frame(self, subscription: Subscription, content: ResponseContent, nonce: str) -> bytes | None:
        type_url = subscription.type_url
        sent = self._sent.setdefault(type_url, {})
        candidates = self._carried(subscription) | self._accepted.get(type_url, {})
        for earlier in sent.values():
            candidates |= earlier
        candidates |= {resource.name: resource for resource in content.upserts}
        state = {name: candidates[name] for name in sorted(subscription.has) if name in candidates}
        if type_url not in COMPLETE_TYPES and not content.upserts:
            self._accepted[type_url] = state
            return None
        sent[nonce] = state
        resources = state.values() if type_url in COMPLETE_TYPES else content.upserts
        if type_url in COMPLETE_TYPES:
            self._presented.pop(type_url, None)
        return sotw_response(type_url, self._version(type_url, state), nonce, resources, self._control_plane)

    def _version(self, type_url: str, state: Mapping[str, Encoded]) -> str:
        version = state_version(state) + self.watermarks.suffix()
        if self._epoch and type_url == CLUSTER:
            return version + EPOCH_MARK + self._epoch
        if not self._epoch or type_url == LISTENER:
            return version
        is_listed = type_url == SECRET or len(state) <= LISTED_MAX
        parts = [resource.version[:LISTED_CHARS] for resource in state.values()] if is_listed else []
        if type_url == ENDPOINT:
            # The state lacks the assignments that are withheld, which the client keeps.
            parts += sorted(_routing_parts(state) if self._is_withheld is None else self._presented_routing())
        return version + EPOCH_MARK + ".".join(parts) if is_listed or parts else version

    def _carried(self, subscription: Subscription) -> dict[str, Encoded]:
        """Return the rejected resources that responses must still include.

        The client may be running a version from an earlier stream, which this stream cannot send. Omitting the name
        would remove that version.
        """
        if not subscription.has_unnamed or subscription.type_url not in COMPLETE_TYPES:
            return {}
        resources = self._resources(subscription.type_url)
        return {
            name: resources[name]
            for name, rejection in subscription.rejected.entries.items()
            if name in subscription.never_accepted
            and name in resources
            and rejection.message.startswith(_PARTLY_REJECTED)
        }

    def _is_repeated(self, subscription: Subscription, response: InFlight, message: str) -> bool:
        is_carried = message.startswith(_PARTLY_REJECTED) and named_in(self._carried(subscription), message)
        return bool(is_carried) and not named_in(response.upserts, message)

    def _settled(self, subscription: Subscription, response: InFlight, accepted: bool) -> None:
        sent = self._sent[subscription.type_url]
        if accepted:
            self._accepted[subscription.type_url] = sent[response.nonce]
        in_flight = {later.nonce for later in subscription.in_flight}
        self._sent[subscription.type_url] = {
            nonce: state for nonce, state in sent.items() if nonce in in_flight
        }


def _group_of(assignment: str) -> str:
    return str(zlib.crc32(assignment.removesuffix(CHECKED).encode()) % LISTED_MAX)


def _routing_parts(assignments: Mapping[str, Encoded]) -> set[str]:
    """Return "GROUP/HASH" for each group in which an assignment has a routing."""
    groups: dict[str, set[str]] = {}
    for name, assignment in assignments.items():
        if routing := routing_of(assignment.version):
            groups.setdefault(_group_of(name), set()).add(f"{name.removesuffix(CHECKED)} {routing}")
    return {
        group + ROUTING_MARK + version_of(" ".join(sorted(entries)).encode())[:LISTED_CHARS]
        for group, entries in groups.items()
    }


def state_version(resources: Mapping[str, Encoded]) -> str:
    """Return the version of a whole state: equal names and versions, equal hash.

    Like that of one cluster, it begins with the version that the state has without the checks of unreachable endpoints.
    """
    text = "\n".join(f"{name} {resource.version}" for name, resource in sorted(resources.items()))
    if not any(VARIANT_MARK in resource.version for resource in resources.values()):
        return version_of(text.encode())
    plain = "\n".join(
        f"{name} {without_variant(resource.version)}" for name, resource in sorted(resources.items())
    )
    return version_of(plain.encode()) + VARIANT_MARK + version_of(text.encode())
