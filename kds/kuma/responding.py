"""The sending side of a KDS stream: Global for GlobalToZoneSync, and the zone for ZoneToGlobalSync.

A sans-io core for one call: events come in with the time, and the bytes to send come out.

    receive(data, now)           a request: the peer subscribes to a kind, or ACKs or NACKs a response
    update(view, changes, now)   the local store has changed; the first time, it is complete

These rules prevent the loss of resources on either side:

- The peer treats the first response of a kind as complete, and deletes the resources that it omits. So it is a single
  message, built from a complete view. Nothing is sent while there are no resources at all, as after data loss.
- Subscriptions to unsupported kinds are never answered, so the peer keeps its resources.
- Later responses contain only differences. At most one response per kind is unacknowledged, and changes in the meantime
  go into the next one.
- A sent resource counts as delivered even after a NACK. It is sent again when it changes, or on a new stream.
- A NACK does not identify the rejected resources, and the peer has stored the others. So a rejected response is
  bisected and resent until each rejected resource is known.

The peer's state is not stored, since it follows from the view at the time of the last response. That view is only
remembered for resources that have changed since.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from kds.kuma.encoding import Encoded, Encoder, response
from kds.kuma.messages import MESSAGE_BYTES_MAX, DeltaRequest, parse_from_peer
from kds.kuma.node import receiver_of
from kds.kuma.steps import Steps
from kds.link_status import truncate_problem
from kds.rules.outgoing import OutgoingRules
from kds.rules.receiver import Receiver, Withheld
from kds.rules.sent import all_copies, convert_source
from mesh.records.links import Problem
from mesh.resource import Resource, ResourceKey
from mesh.view import Changes, View

# Room for the other fields of a response.
_HEAD_BYTES = 64 << 10
# Bisection stops once this many resources of a kind are rejected. A NACK then counts for the whole response.
_SOUGHT_MAX = 100
# Kuma puts this line before each resource whose name is taken.
_FILLER = "user error"


@dataclass(frozen=True, slots=True)
class Send:
    """Send these bytes to the peer."""

    data: bytes
    kind: str
    nonce: str = ""
    resources: int = 0
    removed: int = 0


@dataclass(slots=True)
class Counters:
    """The numbers of sent, ACKed and NACKed responses for one kind, as a ZoneInsight reports them."""

    sent: int = 0
    acknowledged: int = 0
    rejected: int = 0


@dataclass(slots=True)
class _Subscription:
    """The state of the peer's subscription to one kind.

    Attributes:
        has: The peer's `initial_resource_versions`; None once the first response is sent.
        changed: For each resource with an unsent change, the view from before that change.
        unanswered: The resources in the unacknowledged response, by name.
        suspects: The halves of NACKed responses that must be resent to find the rejected resources.
        refused: The peer's reason for each rejected resource, by name.
        refusal: A problem that concerns no single resource, such as an oversized first response.
    """

    has: Mapping[str, str] | None
    nonce: int = 0
    sent_at: float = 0.0
    changed: dict[ResourceKey, View] = field(default_factory=dict)
    unanswered: dict[str, Encoded] = field(default_factory=dict)
    suspects: list[dict[str, Encoded]] = field(default_factory=list)
    refused: dict[str, str] = field(default_factory=dict)
    counters: Counters = field(default_factory=Counters)
    refusal: Problem | None = None


class RespondingSession:
    """The state machine that answers a peer's subscriptions on one KDS stream with local resources. No I/O.

    Args:
        identifier: This control plane's name: "global", or the zone's name.
        kinds: The kinds that this side sends (kds/kuma/kinds.py).
        make_rule: Returns the rules that select and convert resources for the peer.
        encoder: The encoding cache, which all streams in this process share.
        peer: The peer's authenticated zone name, or "" if it is Global.
        message_bytes_max: The size limit of a response. The peer must accept this size.

    Attributes:
        sent: The number of resources and removals that were sent.
    """

    def __init__(
        self,
        identifier: str,
        kinds: Iterable[str],
        make_rule: Callable[[Receiver], OutgoingRules],
        encoder: Encoder,
        peer: str = "",
        message_bytes_max: int = MESSAGE_BYTES_MAX,
    ) -> None:
        self._bytes_max = max(message_bytes_max - _HEAD_BYTES, message_bytes_max // 2)
        self.sent = 0
        self._identifier = identifier
        self._kinds = frozenset(kinds)
        self._make_rule = make_rule
        self._encoder = encoder
        self._peer = peer
        self._rule: OutgoingRules | None = None
        self._view: View | None = None
        self._has_resources = False
        self._nonce = 0
        self._subscriptions: dict[str, _Subscription] = {}
        self._withheld: dict[ResourceKey, str] = {}

    # --- events --------------------------------------------------------------------------

    def prepare(self, data: bytes) -> Steps[None]:
        """Fill the encoding cache for a subscription request, one resource per step, so that `receive` is fast."""
        request, rule = self._read(data)
        if self._view is None or request.response_nonce or request.type_url not in self._kinds:
            return
        for source in rule.sources.all(request.type_url, self._view):
            copy = rule.convert(source, self._view)
            if isinstance(copy, Resource):
                self._encoder.encode(copy)
            yield

    def receive(self, data: bytes, now: float) -> list[Send]:
        """Process a subscription, ACK or NACK, and return the responses to send. Raises CallRefused if malformed."""
        request, _ = self._read(data)
        kind = request.type_url
        if kind not in self._kinds:
            return []
        known = self._subscriptions.get(kind)
        is_answer = request.response_nonce or request.HasField("error_detail")
        if known is None or not is_answer:
            counters = known.counters if known else Counters()
            known = _Subscription(dict(request.initial_resource_versions), counters=counters)
            self._subscriptions[kind] = known
        elif not self._answered(kind, known, request):
            return []
        return list(self._respond((kind,), now))

    def update(self, view: View, changes: Changes, now: float) -> list[Send]:
        """Process a change of the local resources, and return the responses to send.

        The first view must be complete, because the peer deletes the resources that are missing from it.
        """
        before, self._view = self._view, view
        if self._rule is None:
            return []
        if before is None or not self._has_resources:
            return list(self._respond(self._subscriptions, now))
        touched: dict[str, None] = {}
        for key in self._rule.affected(before, view, changes):
            known = self._subscriptions.get(key.kind)
            if known is not None:
                touched[key.kind] = None
                if known.has is None:
                    known.changed.setdefault(key, before)
        return list(self._respond(touched, now))

    def _read(self, data: bytes) -> tuple[Any, OutgoingRules]:
        """Parse a request, and return it with the peer's conversion rules, which the first request determines."""
        request = parse_from_peer(DeltaRequest, data)
        if self._rule is None:
            self._rule = self._make_rule(receiver_of(request.node, self._peer))
        return request, self._rule

    def _answered(self, kind: str, known: _Subscription, request: Any) -> bool:
        """Record an ACK or NACK. Return False, and ignore it, if it does not refer to the outstanding response."""
        if not known.nonce or request.response_nonce not in ("", str(known.nonce)):
            return False
        sent, known.unanswered, known.nonce = list(known.unanswered.items()), {}, 0
        if not request.HasField("error_detail"):
            known.counters.acknowledged += 1
            known.refusal = None
            return True
        known.counters.rejected += 1
        lines = truncate_problem("", "", "", request.error_detail.message)[3].splitlines()
        reason = "; ".join(line for line in lines if line != _FILLER)
        if not sent:
            known.refusal = Problem(kind, "", "deletions", reason, "peer")
        elif len(sent) == 1 or len(known.refused) >= _SOUGHT_MAX:
            known.refused.update((name, reason) for name, _ in sent)
        else:
            known.suspects += [dict(sent[len(sent) // 2 :]), dict(sent[: len(sent) // 2])]
        return True

    # --- responses -----------------------------------------------------------------------

    def _respond(self, kinds: Iterable[str], now: float) -> Iterator[Send]:
        """The responses that are due for these kinds."""
        view, rule = self._view, self._rule
        if view is None or rule is None or not self._may_respond(view, rule):
            return
        for kind in kinds:
            known = self._subscriptions[kind]
            if known.nonce:
                continue
            if known.has is None:
                changes = self._differences(known, view, rule) or _next_suspects(known)
            else:
                changes = self._everything(kind, known, view, rule)
            if changes is not None:
                yield self._send(kind, known, *changes, now)

    def _may_respond(self, view: View, rule: OutgoingRules) -> bool:
        if not self._has_resources:
            self._has_resources = any(all_copies(rule, kind, view).copies for kind in self._kinds)
        return self._has_resources

    def _everything(
        self, kind: str, known: _Subscription, view: View, rule: OutgoingRules
    ) -> tuple[list[Encoded], list[str]] | None:
        """Return the resources and removed names for a kind's first response; None if they exceed one message."""
        has = known.has or {}
        found = all_copies(rule, kind, view)
        self._withheld.update((withheld.key, withheld.reason) for withheld in found.withheld)
        copies = [self._encoder.encode(copy) for copy in found.copies]
        resources = [copy for copy in copies if has.get(copy.name) != copy.version]
        size = sum(len(copy.entry) for copy in resources)
        if size > self._bytes_max:
            reason = (
                f"total {size} bytes, but the first message of a kind must contain all of them and is limited to "
                f"{self._bytes_max}; raise kds.maxMsgSize of Global (multizone.global) and of the zone "
                "(multizone.zone)"
            )
            known.refusal = Problem(kind, "", f"{len(resources)} resources", reason)
            return None
        known.has = None
        known.refusal = None
        return resources, sorted(has.keys() - {copy.name for copy in copies})

    def _differences(
        self, known: _Subscription, view: View, rule: OutgoingRules
    ) -> tuple[list[Encoded], list[str]] | None:
        """Dequeue as many changes as fit into one message. Return the resources and removed names, or None if none."""
        resources: dict[str, Encoded] = {}
        removed: list[str] = []
        size = 0
        while known.changed and size < self._bytes_max:
            key, before = known.changed.popitem()
            old = self._copy(rule, before, key)
            new = self._copy(rule, view, key)
            if old is not None and (new is None or new.name != old.name):
                removed.append(old.name)
                size += len(old.name)
            if new is None or (old is not None and old == new):
                continue
            size += len(new.entry)
            if size > self._bytes_max and resources:
                known.changed[key] = before
                break
            resources[new.name] = new
        gone = [name for name in removed if name not in resources]
        return (list(resources.values()), gone) if resources or gone else None

    def _copy(self, rule: OutgoingRules, view: View, key: ResourceKey) -> Encoded | None:
        copy = convert_source(rule, key, view)
        if isinstance(copy, Withheld):
            self._withheld[key] = copy.reason
            return None
        self._withheld.pop(key, None)
        return self._encoder.encode(copy) if copy is not None else None

    def _send(
        self, kind: str, known: _Subscription, resources: list[Encoded], removed: list[str], now: float
    ) -> Send:
        self._nonce += 1
        known.nonce, known.sent_at = self._nonce, now
        known.unanswered = {resource.name: resource for resource in resources}
        for name in (*known.unanswered, *removed):
            known.refused.pop(name, None)
            for part in known.suspects:
                part.pop(name, None)
        known.counters.sent += 1
        self.sent += len(resources) + len(removed)
        nonce = str(self._nonce)
        data = response(kind, nonce, self._identifier, resources, removed)
        return Send(data, kind, nonce, len(resources), len(removed))

    # --- status --------------------------------------------------------------------------

    @property
    def counters(self) -> Mapping[str, Counters]:
        """The counters of each kind that the peer subscribed to."""
        return {kind: known.counters for kind, known in self._subscriptions.items()}

    @property
    def withheld(self) -> int:
        return len(self._unusable())

    @property
    def refused(self) -> int:
        """The number of resources that the peer has refused; a kind that it does not get at all counts as one."""
        return sum(len(known.refused) + (known.refusal is not None) for known in self._subscriptions.values())

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for each resource that the peer has rejected, or that cannot be sent to it."""
        for kind, known in self._subscriptions.items():
            if known.refusal is not None:
                yield known.refusal
            for wire_name, reason in known.refused.items():
                name, _, mesh = wire_name.rpartition(".")
                yield Problem(kind, mesh, name, reason, "peer")
        for key, reason in self._unusable().items():
            yield Problem(*key, reason)

    def _unusable(self) -> Mapping[ResourceKey, str]:
        """Return the reason for each withheld resource, including kinds to which the peer has not subscribed."""
        if self._rule is None or self._view is None:
            return self._withheld
        unasked = self._kinds - self._subscriptions.keys()
        found = [all_copies(self._rule, kind, self._view).withheld for kind in sorted(unasked)]
        return self._withheld | {resource.key: resource.reason for withheld in found for resource in withheld}

    def lag(self, now: float) -> tuple[int, float]:
        """Return the number of unanswered responses, and the age of the oldest in seconds."""
        sent = [known.sent_at for known in self._subscriptions.values() if known.nonce]
        return len(sent), now - min(sent, default=now)


def _next_suspects(known: _Subscription) -> tuple[list[Encoded], list[str]] | None:
    while known.suspects:
        if part := known.suspects.pop():
            return list(part.values()), []
    return None
