"""One xDS stream as a pure state machine: requests and changes in, effects out.

    receive(data, now)               a request's bytes arrived; or, to answer it later,
    record(data, now)
    update(snapshot, deltas, now)    what the proxy should have has changed; or, to send it later,
    note(snapshot, deltas)
    tick(now)                        the time of `deadline()` has come, or noted changes are to be sent

No I/O, no clock, no tasks: the caller (xds/server/ads_server.py) writes what `Send` carries and arms one
timer. The two variants of the protocol, incremental (xds/protocol/delta.py) and state of the world
(xds/protocol/sotw.py), share everything but how a request is read and how a response is written.

Rules that hold for both, each with a playbook in tests/unit/xds:

- one response in flight per type; a slow client gets the latest state, not the history. Clusters are the exception:
  their next response is sent without the ACK after a short time, because Envoy withholds it until all clusters are
  warm (Subscription.sendable_at).
- a change is sent in the order of xds/protocol/ordering.py (make before break).
- when a cluster changed, its endpoints follow in the next message, without waiting for the
  cluster's ACK: Envoy waits for them, and otherwise withholds every cluster ACK for 15 s. The same holds for a new
  cluster whose endpoints the client already has under that name: Envoy does not ask for them again.
- a rejected resource is tried again as xds/protocol/rejections.py says.
- a delta client with filter discovery gets its listeners in parts (xds/ecds/stream.py).
- until a snapshot is known, nothing is sent: an empty response would remove valid resources.
- the version of one cluster ends with "@" and the epoch of the control plane. A client presents it on its next stream,
  so a restored control plane recognises a configuration that may be newer than its own, and can `withhold` changes.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, ClassVar

from mesh.naming import CA_SECRETS, IDENTITY_SECRETS
from mesh.proxies import reauthorization
from mesh.redaction import without_keys
from xds.config_source import StreamRefused
from xds.demand_requests import OnDemandRequest
from xds.ecds.retries import as_new_attempt
from xds.ecds.stream import AUTHORIZING, FilterDiscovery
from xds.encode import routing_of
from xds.limits import (
    ERROR_CHARS_MAX,
    REQUEST_BYTES_MAX,
    TYPES_PER_STREAM_MAX,
)
from xds.protocol.clusters import endpoints_of
from xds.protocol.effects import Acked, Effect, Nacked, Opened, Refuse, Send
from xds.protocol.lingering import LingeringClusters
from xds.protocol.ordering import REJECTED_BECAUSE_OF, in_send_order
from xds.protocol.rejections import sharing_unopened_file
from xds.protocol.renamed_certificates import has_all_secrets, has_rejections, under_former_names
from xds.protocol.requests import node_info, parse_request
from xds.protocol.status import StreamStatus
from xds.protocol.subscription import UNKNOWN, Change, InFlight, ResponseContent, Subscription, counterpart
from xds.protocol.waits import Waits
from xds.protocol.watermarks import Watermarks
from xds.types import CLUSTER, ENDPOINT, FILTER, LISTENER, SECRET, Delta, Encoded, Snapshot

# A first request without names means "everything" for these types only (xDS protocol).
WILDCARD_TYPES = frozenset((CLUSTER, LISTENER))
WILDCARD = "*"
EPOCH_MARK = "@"
EPOCH_CHARS_MAX = 32
type IsWithheld = Callable[[str, str], bool]
"""(type URL, name) -> whether the client must keep what it has of that resource."""
_NOTHING: Mapping[str, Encoded] = {}


class Session(ABC):
    """The protocol state of one ADS stream.

    Args:
        control_plane: The identifier of this replica in each response.

    Attributes:
        REQUEST: The name of the request message.
        only_certificates: Set while the client's configuration may be newer than the snapshot. The client is then only
            sent its own certificates, and only if it trusts the same CAs as the snapshot.
        is_replaced: Returns whether the client is an old Envoy that only finishes its connections.
    """

    REQUEST: ClassVar[str]

    def __init__(self, control_plane: str = "") -> None:
        self.status = StreamStatus()
        self.only_certificates = False
        self.is_replaced: Callable[[], bool] = bool
        self._control_plane = control_plane
        self._subscriptions: dict[str, Subscription] = {}
        self._ordered: list[Subscription] = []
        self._snapshot: Snapshot | None = None
        self._discovery: FilterDiscovery | None = None
        self._lingering: LingeringClusters | None = None
        self._filters_have_caught_up = False
        self._nonces = 0
        self._unconfirmed: Mapping[str, Collection[str]] = {}
        self._waits = Waits(self._subscriptions)
        self._closed = False
        self.is_resumed = False  # the client has resources from an earlier stream
        # The epochs in the versions that the client presented, each with a cluster that has it.
        self.presented_epochs: dict[str, str] = {}
        self.watermarks = Watermarks()
        self.on_demand_requests: list[OnDemandRequest] = []  # the caller takes them
        self._epoch = ""
        self._marked = ""  # the cluster whose version has the epoch
        self._is_withheld: IsWithheld | None = None

    # --- events --------------------------------------------------------------------------------

    def receive(self, data: bytes, now: float) -> list[Effect]:
        """Process a request, and send what may be sent: `record`, then `tick`."""
        return self.record(data, now) + self.tick(now)

    def record(self, data: bytes, now: float) -> list[Effect]:
        """Process a request without responding. Any responses are sent with the next event."""
        if self._closed:
            return []
        try:
            if len(data) > REQUEST_BYTES_MAX:
                raise StreamRefused(
                    "RESOURCE_EXHAUSTED",
                    f"request: {len(data)} bytes exceed the limit of {REQUEST_BYTES_MAX} bytes",
                )
            request = self._parse(data)
            effects = self._open(request, now)
            effects += self._answer(request, now)
            subscription = self._subscription(request.type_url)
            first = not subscription.started
            self._subscribe(subscription, request)
            if first:
                subscription.mark_unconfirmed(self._unconfirmed.get(request.type_url, ()))
        except StreamRefused as error:
            self._closed = True
            return [Refuse(error.code, error.detail)]
        return effects

    def update(
        self, snapshot: Snapshot, deltas: Sequence[Delta], now: float, pending_secrets: Collection[str] = ()
    ) -> list[Effect]:
        """Record a new snapshot and return the responses that are due: `note`, then `tick`."""
        self.note(snapshot, deltas, pending_secrets)
        return self.tick(now)

    def note(
        self, snapshot: Snapshot, deltas: Sequence[Delta], pending_secrets: Collection[str] = ()
    ) -> None:
        """Record a new snapshot. Its changes are sent with the next event.

        Call this as soon as a live snapshot has changed; otherwise a resource could be sent before one that it refers
        to.

        Args:
            deltas: The changes since the last call.
            pending_secrets: The certificates that are being issued and not yet in the snapshot.
        """
        first = self._snapshot is None
        if self._discovery is not None:
            self._discovery.follow(snapshot, deltas)
            self._note_split_changes()
            snapshot = self._discovery.snapshot
        self._snapshot = snapshot
        self._waits.pending_secrets = pending_secrets
        if self._lingering is not None:
            self._lingering.note(deltas)
        if first:
            for subscription in self._subscriptions.values():
                subscription.changed(self._concerned(subscription))
        else:
            for delta in deltas:
                if delta.type_url in self._subscriptions:
                    subscription = self._subscriptions[delta.type_url]
                    subscription.changed(resource.name for resource in delta.upserts)
                    subscription.changed(delta.removed)

    def _note_split_changes(self) -> None:
        assert self._discovery is not None
        for type_url, name in self._discovery.take_changes():
            if type_url in self._subscriptions:
                self._subscriptions[type_url].dirty.add(name)

    def reauthorized(self, request_id: str, unenforced: Collection[str]) -> None:
        """Record the result of the client's runner (xds/ecds/stream.py). Its effects are sent with the next event."""
        if self._discovery is not None:
            self._discovery.reauthorized(request_id, unenforced)
            self._note_split_changes()

    def as_served(self, snapshot: Snapshot) -> Snapshot | None:
        """Return the proxy's current snapshot in the form in which it is sent; None until that is known."""
        return snapshot if self._discovery is None else self._snapshot

    def mark_unconfirmed(self, names: Mapping[str, Collection[str]]) -> None:
        """Distrust the versions that the client presents for some resources. Call this before the first `note`.

        Args:
            names: The result of `unconfirmed` on the client's previous stream.
        """
        self._unconfirmed = names
        for subscription in self._subscriptions.values():
            subscription.mark_unconfirmed(names.get(subscription.type_url, ()))

    def unconfirmed(self) -> dict[str, Collection[str]]:
        """Return the resources, by type, whose versions the client may misreport on its next stream."""
        by_type = {
            type_url: subscription.unconfirmed() for type_url, subscription in self._subscriptions.items()
        }
        return {type_url: names for type_url, names in by_type.items() if names}

    def set_epoch(self, epoch: str) -> None:
        """Set the restore epoch, which one cluster's version carries.

        If the client has none with it, one is sent again.
        """
        self._epoch, self._marked = epoch, self.presented_epochs.get(epoch, "")

    def withhold(self, is_withheld: IsWithheld | None) -> None:
        """Neither send nor remove some resources from now on; None: withhold nothing."""
        self._is_withheld = is_withheld
        for subscription in self._subscriptions.values():
            subscription.changed(self._concerned(subscription))

    def differences(self, type_url: str) -> dict[str, Change] | None:
        """Return how the snapshot differs from the client's resources of a type, by name; None if not subscribed."""
        subscription = self._subscriptions.get(type_url)
        if subscription is None or not subscription.started:
            return None
        return subscription.differences(self._resources(type_url))

    def rerouted(self) -> set[str]:
        """Return the client's assignments whose routing differs from that in the snapshot (see ROUTING_MARK)."""
        subscription = self._subscriptions.get(ENDPOINT)
        return {
            name
            for name, served in self._served_assignments().items()
            if subscription is not None
            and (version := subscription.has.get(name, UNKNOWN)) != UNKNOWN
            and routing_of(version) != routing_of(served.version)
        }

    def _served_assignments(self) -> dict[str, Encoded]:
        """Return the snapshot's assignment for each subscribed name, with or without health checks."""
        subscription, resources = self._subscriptions.get(ENDPOINT), self._resources(ENDPOINT)
        return {
            name: served
            for name in (subscription.names if subscription is not None else ())
            if (served := resources.get(name) or resources.get(counterpart(name))) is not None
        }

    def deadline(self) -> float | None:
        """Return the time at which to call `tick`; None if nothing is held back."""
        is_idle = self._snapshot is None or self._closed or self.only_certificates
        at = math.inf if is_idle else self._waits.deadline()
        if self._lingering is not None and not is_idle:
            at = min(at, self._lingering.deadline())
        if self._discovery is not None and not is_idle:
            at = min(at, self._discovery.deadline())
        return None if math.isinf(at) else at

    def quiet(self) -> bool:
        """Return whether the client has acknowledged everything that it should have."""
        is_served = self._snapshot is not None and self._is_withheld is None
        return is_served and all(
            subscription.quiet() for subscription in self._ordered if subscription.started
        )

    def has_responded(self, type_url: str, *others: str) -> bool:
        """Return whether the client has ACKed or NACKed all its resources of these types.

        It must have subscribed to the first type; the others count only if it has subscribed to them.
        """
        first = self._subscriptions.get(type_url)
        if self._snapshot is None or first is None or not first.started or first.owed:
            return False
        subscriptions = (self._subscriptions.get(url) for url in (type_url, *others))
        return all(
            subscription.quiet()
            for subscription in subscriptions
            if subscription is not None and subscription.started
        )

    def had_some(self, type_url: str) -> bool:
        """Return whether the client already had resources of a type when it connected."""
        subscription = self._subscriptions.get(type_url)
        return subscription is not None and (subscription.resumed or subscription.has_unnamed)

    def has(self, type_url: str, name: str) -> bool | None:
        """Return whether the client has a resource in any version; None if it has not subscribed to the type yet."""
        subscription = self._subscriptions.get(type_url)
        return name in subscription.has if subscription is not None and subscription.started else None

    def lacking(self, type_url: str) -> tuple[Collection[str], Collection[str]]:
        """Return two sets of rejected resources: those that the client is missing, and those that it may be missing."""
        subscription = self._subscriptions.get(type_url)
        if subscription is None or not subscription.rejected.entries:
            return (), ()
        names = subscription.never_accepted.intersection(subscription.rejected.entries)
        return ((), names) if subscription.has_unnamed else (names, ())

    def has_rejections(self) -> bool:
        """Return whether the client rejects a cluster, a listener or a filter."""
        return has_rejections(self._subscriptions)

    def has_all_secrets(self) -> bool:
        """Return whether the client has acknowledged the current version of each secret that it subscribes to."""
        return has_all_secrets(self._subscriptions.get(SECRET), self._resources(SECRET))

    def versions(self, type_url: str) -> dict[str, str]:
        """Return what the client has acknowledged: resource name -> version."""
        subscription = self._subscriptions.get(type_url)
        return {} if subscription is None else subscription.acknowledged()

    # --- requests ------------------------------------------------------------------------------

    def _parse(self, data: bytes) -> Any:
        """The request message. Raises StreamRefused."""
        return parse_request(self.REQUEST, data)

    @abstractmethod
    def _has_some(self, request: Any) -> bool:
        """Whether a first request shows that the client has resources from an earlier stream."""

    @abstractmethod
    def _subscribe(self, subscription: Subscription, request: Any) -> None:
        """Record which resources the request asks for and which the client has. Raises StreamRefused."""

    @abstractmethod
    def _frame(self, subscription: Subscription, content: ResponseContent, nonce: str) -> bytes | None:
        """The bytes of a response; None if this variant of the protocol sends none."""

    def _is_repeated(self, subscription: Subscription, response: InFlight, message: str) -> bool:
        """Whether a NACK only repeats earlier rejections, so that what is new in the response was accepted."""
        return False

    def _settled(self, subscription: Subscription, response: InFlight, accepted: bool) -> None:
        """Called before a response is recorded as accepted or rejected."""
        return

    def _open(self, request: Any, now: float) -> list[Effect]:
        if self.status.node is not None:
            return []
        self.status.node = node_info(request.node)
        self.is_resumed = self._has_some(request)
        return [Opened(self.status.node, resumed=self.is_resumed)]

    def _answer(self, request: Any, now: float) -> list[Effect]:
        """Process the ACK or NACK in a request. One with a stale nonce is ignored."""
        subscription = self._subscriptions.get(request.type_url)
        if not request.response_nonce or subscription is None:
            return []
        response = subscription.take(request.response_nonce)
        if response is None:
            return []
        accepted = not request.HasField("error_detail") or self._is_repeated(
            subscription, response, request.error_detail.message[:ERROR_CHARS_MAX]
        )
        self._settled(subscription, response, accepted)
        if not accepted:
            # Envoy quotes what it rejects, including private keys.
            message = without_keys(request.error_detail.message)[:ERROR_CHARS_MAX]
            return [self._nacked(subscription, response, message, now)]
        return [self._acked(subscription, response, now)]

    def _acked(self, subscription: Subscription, response: InFlight, now: float) -> Effect:
        subscription.acked(response)
        if self._discovery is not None and subscription.type_url in AUTHORIZING:
            self._discovery.accepted(subscription.type_url, response.upserts)
            self._note_split_changes()
        status = self.status.of(subscription.type_url)
        status.acked += response.answers
        status.ack_seconds = now - response.sent_at
        status.rejections = subscription.rejected.entries
        if response.upserts or response.removed:
            for other in self._ordered:
                if other.rejected.entries and subscription.type_url in REJECTED_BECAUSE_OF.get(
                    other.type_url, ()
                ):
                    other.rejected.related_accepted(now)
        return Acked(subscription.type_url, tuple(response.upserts), response.removed, status.ack_seconds)

    def _nacked(self, subscription: Subscription, response: InFlight, message: str, now: float) -> Effect:
        sent = filter(None, map(self._resources(subscription.type_url).get, response.upserts))
        invalid = subscription.nacked(response, message, now, sharing_unopened_file(sent, message))
        status = self.status.of(subscription.type_url)
        status.acked += response.answers - 1
        status.rejected += 1
        status.last_error = message
        status.rejections = subscription.rejected.entries
        return Nacked(subscription.type_url, invalid, message)

    def _subscription(self, type_url: str) -> Subscription:
        subscription = self._subscriptions.get(type_url)
        if subscription is None:
            if not type_url:
                raise StreamRefused("INVALID_ARGUMENT", "type_url: must be set on an aggregated stream")
            if len(self._subscriptions) >= TYPES_PER_STREAM_MAX:
                raise StreamRefused(
                    "RESOURCE_EXHAUSTED",
                    f"type_url: this stream already has {TYPES_PER_STREAM_MAX} types, the maximum",
                )
            subscription = self._add(type_url)
        return subscription

    def _add(self, type_url: str) -> Subscription:
        subscription = self._subscriptions[type_url] = Subscription(type_url)
        self._ordered = in_send_order(self._subscriptions)
        return subscription

    # --- responses -----------------------------------------------------------------------------

    def _resources(self, type_url: str) -> Mapping[str, Encoded]:
        return _NOTHING if self._snapshot is None else self._snapshot.get(type_url, _NOTHING)

    def _concerned(self, subscription: Subscription) -> Iterable[str]:
        """The names to check when everything may have changed."""
        known = self._resources(subscription.type_url) if subscription.wildcard else ()
        return {*known, *subscription.names, *subscription.has}

    def tick(self, now: float) -> list[Effect]:
        """Send noted changes, and those whose wait for an acknowledgement has timed out."""
        effects: list[Effect] = []
        if self._snapshot is None or self._closed:
            return effects
        if self.only_certificates:
            self._drop_withheld()
            return self._send_certificates(now)
        self.watermarks.report()
        self._keep_marked()
        if self._discovery is not None:
            self._discovery.tick(now)
            self._note_split_changes()
        self._drop_new_listeners()
        if secrets := self._subscriptions.get(SECRET):
            is_needed = self._is_withheld is None and self.has_rejections()
            secrets.set_aliases(under_former_names(secrets, self._resources(SECRET)) if is_needed else None)
        if self._lingering is not None:
            self._lingering.hold(self._snapshot, now)
        self._drop_withheld()
        self._waits.begin(self._snapshot)
        for subscription in self._ordered:
            if subscription.rejected.entries:
                subscription.retry(now)
        # Finding nothing to send for one type can unblock another, so repeat until stable.
        progress = True
        while progress:
            progress = False
            for subscription in self._ordered:
                if subscription.started and subscription.due() and subscription.sendable_at() <= now:
                    before = len(subscription.dirty)
                    effects += self._send(subscription, now)
                    progress |= len(subscription.dirty) < before
        if FILTER in self._subscriptions and self._subscriptions[FILTER].quiet():
            self._filters_have_caught_up = True
        return effects

    def _send_certificates(self, now: float) -> list[Effect]:
        secrets, resources = self._subscriptions.get(SECRET), self._resources(SECRET)
        if secrets is None or secrets.in_flight:
            return []
        differences = self.differences(SECRET) or {}
        if any(name.startswith(CA_SECRETS) and change != "added" for name, change in differences.items()):
            return []
        self._drop_withheld()
        due = (
            resources[name] for name in sorted(secrets.dirty) if name in resources and name in secrets.names
        )
        upserts = [
            secret
            for secret in due
            if secret.name.startswith(IDENTITY_SECRETS)
            and secrets.has.get(secret.name) != secret.version
            and not secrets.rejected.refuses(secret.name, secret.version)
        ]
        return self._respond(secrets, ResponseContent(upserts, []), now) if upserts else []

    def _keep_marked(self) -> None:
        """Ensure that a cluster that the client keeps has the restore epoch in its version, resending one if needed."""
        clusters, resources = self._subscriptions.get(CLUSTER), self._resources(CLUSTER)
        if not self._epoch or clusters is None or not clusters.started:
            return
        if self._marked in resources and clusters.wants(self._marked):
            return
        self._marked = min(filter(clusters.wants, resources), default="")
        clusters.follow([self._marked] if self._marked else ())

    def _drop_new_listeners(self) -> None:
        """Give a replaced Envoy no further socket, with which it would take connections from its successor."""
        listeners = self._subscriptions.get(LISTENER)
        if listeners is None or not listeners.dirty:
            return
        added = listeners.dirty - listeners.has.keys() - {reauthorization.LISTENER}
        if added and self.is_replaced():
            listeners.dirty -= added

    def _drop_withheld(self) -> None:
        """Treat the withheld resources as unchanged, so that nothing else waits for them."""
        if (is_withheld := self._is_withheld) is not None:
            for type_url, subscription in self._subscriptions.items():
                subscription.dirty = {name for name in subscription.dirty if not is_withheld(type_url, name)}

    def _send(self, subscription: Subscription, now: float) -> list[Effect]:
        type_url, waits = subscription.type_url, self._waits
        self._drop_withheld()  # endpoints may have been added to follow their cluster
        if self._is_withheld is not None and not subscription.dirty:
            return []  # an empty first response would start a new client without its resources
        if type_url == LISTENER and waits.generations(now):
            return []
        held, blocked = waits.removals(type_url, now), waits.blocked(type_url, now)
        content = subscription.next_content(
            self._resources(type_url), not held, blocked, lambda name: waits.is_switching(name, now)
        )
        waits.look_again(type_url, blocked.retry_at)
        subscription.lacks_secret = blocked.found and math.isinf(blocked.retry_at)
        if held and not subscription.dirty.difference(
            (resource.name for resource in content.upserts), content.removed
        ):
            waits.no_removals(type_url)
        if waits.first_response(subscription, blocked, now) or not (content or subscription.owed):
            return []
        return self._respond(subscription, content, now)

    def _respond(self, subscription: Subscription, content: ResponseContent, now: float) -> list[Effect]:
        self._nonces += 1
        nonce = str(self._nonces)
        clusters = content.upserts if subscription.type_url == CLUSTER else ()
        known = [resource for resource in clusters if resource.name in subscription.has]
        added = [resource for resource in clusters if resource.name not in subscription.has]
        if self._discovery is not None and subscription.type_url in AUTHORIZING:
            self._discovery.sent(content.upserts)
        if self._discovery is not None and subscription.type_url == FILTER:
            # With the time, because the nonces of the client's previous stream were the same.
            content = self._with_new_attempts(subscription, content, f"{nonce}-{now}")
        subscription.sent(content, nonce, now)
        data = self._frame(subscription, content, nonce)
        if data is None:
            subscription.take(nonce)
            return []
        self.status.of(subscription.type_url).sent += 1
        if subscription.type_url == CLUSTER:
            self._follow_up(known, added)
        names = tuple(resource.name for resource in content.upserts)
        return [Send(subscription.type_url, nonce, names, tuple(content.removed), data)]

    def _with_new_attempts(
        self, filters: Subscription, content: ResponseContent, attempt: str
    ) -> ResponseContent:
        """Make Envoy validate again the filters that it may have rejected, on this stream or the previous one."""
        is_catching_up = filters.resumed and not self._filters_have_caught_up
        upserts = []
        for resource in content.upserts:
            may_be_rejected = is_catching_up or filters.has.get(resource.name) == UNKNOWN
            upserts.append(as_new_attempt(resource, attempt) if may_be_rejected else resource)
        return ResponseContent(upserts, content.removed)

    def _follow_up(self, changed: Sequence[Encoded], added: Sequence[Encoded]) -> None:
        """Schedule EDS responses for changed clusters, and for new ones whose endpoints the client subscribes to."""
        subscription = self._subscriptions.get(ENDPOINT) or self._add(ENDPOINT)
        names = set(map(endpoints_of, changed))
        if subscription.names:
            names |= set(map(endpoints_of, added)) & subscription.names
        subscription.follow(name for name in names if name is not None)
