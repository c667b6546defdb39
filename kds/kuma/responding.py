"""The side of a KDS call that has the resources: Global for GlobalToZoneSync, the zone for ZoneToGlobalSync.

A sans-io core for one call: events come in with the time, and the bytes to send come out.

    receive(data, now)           a request: the peer subscribes to a kind, or accepts or refuses a response
    update(view, changes, now)   the local store has changed; the first time, it is complete

Rules, each of which prevents lost resources at the peer or here:

- The first response of a kind is the whole truth for the peer, which deletes what is missing. So it is one message,
  made from a complete view, and there is none while nothing at all is to be sent, as after the loss of a store.
- Kinds that this side does not carry are never answered: the peer keeps what it has.
- Later responses have only differences. One response per kind is unanswered at any time; what changes meanwhile is sent
  in the next one.
- What was sent counts as delivered, also if the peer refused it. It is sent again when it changes, or on a new call.
- A refusal does not say which resources of the response it means, and the peer has stored the others. So the halves of
  a refused response are sent once more, until each refused resource is known.

What the peer has is not kept: it is the conversion of the view at the time of the last response. Only for resources
that have changed since, that view is remembered.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from kds.kuma.encoding import Encoded, Encoder, response
from kds.kuma.messages import MESSAGE_BYTES_MAX, DeltaRequest, parse
from kds.kuma.node import receiver_of
from kds.kuma.steps import Steps
from kds.link_status import truncate_problem
from kds.port import CallRefused
from kds.rules.outgoing import OutgoingRules
from kds.rules.receiver import Receiver, Withheld
from kds.rules.sent import all_copies, convert_source
from mesh.records.links import Problem
from mesh.resource import Resource, ResourceKey
from mesh.view import Changes, View

# Room for the other fields of a response.
_HEAD_BYTES = 64 << 10
# Once this many resources of a kind are known to be refused, all of a refused response count as refused.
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
    """Responses of one kind, as ZoneInsight has them."""

    sent: int = 0
    acknowledged: int = 0
    rejected: int = 0


@dataclass(slots=True)
class _Subscription:
    """One kind. has: what the peer says it has, until the first response. changed: the views in which the peer knows
    the resources that have changed since. unanswered: the resources of the last response, by name. suspects: parts of
    refused responses. refused: the peer's reason, by name. refusal: concerns no single resource."""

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
    """See the module.

    identifier: "global", or the zone's name. kinds: those that this side carries (kds/kuma/kinds.py).
    make_rule: returns the rule for the peer. peer: its authenticated name, "" for Global.
    encoder: shared by all calls of this process. message_bytes_max: of one response; the peer must accept as much.
    sent: the number of resources and removals.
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
        """Encode in steps what `receive` will need for this request, so that it takes little time."""
        request, rule = self._read(data)
        if self._view is None or request.response_nonce or request.type_url not in self._kinds:
            return
        for source in rule.sources.all(request.type_url, self._view):
            copy = rule.convert(source, self._view)
            if isinstance(copy, Resource):
                self._encoder.encode(copy)
            yield

    def receive(self, data: bytes, now: float) -> list[Send]:
        """Handle a request. Raises CallRefused if it is not one."""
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
        """Handle a change of the store. The first view must be complete: what it lacks, the peer will delete."""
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
        """A request, and the rules for the peer, which the first request describes."""
        try:
            request = parse(DeltaRequest, data)
        except ValueError as error:
            raise CallRefused("INVALID_ARGUMENT", str(error)) from None
        if self._rule is None:
            self._rule = self._make_rule(receiver_of(request.node, self._peer))
        return request, self._rule

    def _answered(self, kind: str, known: _Subscription, request: Any) -> bool:
        """Note an ACK or NACK. Returns whether it is one of the last response."""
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
        """The first response, or None if it is too large for one message."""
        has = known.has or {}
        found = all_copies(rule, kind, view)
        self._withheld.update((each.key, each.reason) for each in found.withheld)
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
        """What has changed for the peer, as much as one message can have, or None if nothing has."""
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
        """Yield what the peer has refused, and what it does not get."""
        for kind, known in self._subscriptions.items():
            if known.refusal is not None:
                yield known.refusal
            for wire_name, reason in known.refused.items():
                name, _, mesh = wire_name.rpartition(".")
                yield Problem(kind, mesh, name, reason, "peer")
        for key, reason in self._unusable().items():
            yield Problem(*key, reason)

    def _unusable(self) -> Mapping[ResourceKey, str]:
        """What is withheld, also of kinds that the peer does not ask for because its version does not have them."""
        if self._rule is None or self._view is None:
            return self._withheld
        unasked = self._kinds - self._subscriptions.keys()
        found = [all_copies(self._rule, kind, self._view).withheld for kind in sorted(unasked)]
        return self._withheld | {each.key: each.reason for withheld in found for each in withheld}

    def lag(self, now: float) -> tuple[int, float]:
        """Return the number of unanswered responses, and the age of the oldest in seconds."""
        sent = [known.sent_at for known in self._subscriptions.values() if known.nonce]
        return len(sent), now - min(sent, default=now)


def _next_suspects(known: _Subscription) -> tuple[list[Encoded], list[str]] | None:
    while known.suspects:
        if part := known.suspects.pop():
            return list(part.values()), []
    return None
