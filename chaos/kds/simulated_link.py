"""One direction of KDS under random faults: the real cores between two stores, with a simulated call.

Messages wait until the schedule delivers them. Writes take time, and the call breaks at any moment, also during a
write. The side that has the resources restarts with a view that is loaded step by step, and sometimes without its
store. Checked:

- a resource that always existed at its source is never deleted at the other side;
- a response is acknowledged only after its copies are written;
- when the faults end, the call becomes quiet, and the stores are as the rules say.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from kds.apply.lists import Message, ReceivedCopies, Result
from kds.kuma.encoding import Encoder
from kds.kuma.kinds import FROM_GLOBAL, FROM_ZONES
from kds.kuma.messages import DeltaRequest
from kds.kuma.node import make_node, receiver_of
from kds.kuma.responding import RespondingSession, Send
from kds.kuma.steps import Steps
from kds.kuma.subscribing import Received, SubscribingSession
from kds.rules.incoming import FromGlobal, FromZone, IncomingRules
from kds.rules.outgoing import OutgoingRules, ToGlobal, ToZone
from kds.rules.sent import all_copies
from mesh.documents.codec import decode
from mesh.resource import DISPLAY_NAME, ORIGIN, Resource, ResourceKey
from mesh.view import Changes, View

ZONE = "east"
STEPS = 400
QUIET_STEPS_MAX = 4_000
ALL = 1_000_000
KINDS = ("MeshTimeout", "MeshRetry", "MeshCircuitBreaker")
KEPT = ("kept-1", "kept-2")
TAKEN = "taken"  # the other side has a resource of its own under the name of this one's copy, and refuses it
OTHERS = ("a", "b", "c", TAKEN)


def at_once[T](steps: Steps[T]) -> T:
    """Run a stepwise computation to its end without pausing, and return its result."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            return result


class Broken(AssertionError):
    """A promise was not kept."""


class Build:
    """The cores as production uses them. Broken builds override one method or type."""

    name = "correct"
    answering: type[RespondingSession] = RespondingSession
    subscribing: type[SubscribingSession] = SubscribingSession
    copies: type[ReceivedCopies] = ReceivedCopies

    def may_use(self, loaded: int, stored: int) -> bool:
        """Whether a view with `loaded` of `stored` resources is shown to the core."""
        return loaded == stored

    def call_ended(self, kinds: Iterable[str]) -> Sequence[Message]:
        """What the subscriber concludes from the end of a call."""
        return ()


def policy(kind: str, name: str, value: int) -> Resource:
    settings: dict[str, Any] = {
        "MeshTimeout": {"connectionTimeout": f"{value}s"},
        "MeshRetry": {"tcp": {"maxConnectAttempt": value}},
        "MeshCircuitBreaker": {"connectionLimits": {"maxConnections": value}},
    }
    spec = {"targetRef": {"kind": "Mesh"}, "to": [{"targetRef": {"kind": "Mesh"}, "default": settings[kind]}]}
    return decode(
        {"type": kind, "mesh": "default", "name": name, "labels": {DISPLAY_NAME: name}, "spec": spec}
    )


class Link:
    """One simulated run. Raises Broken."""

    def __init__(self, seed: int, build: Build) -> None:
        self.random = Random(seed)
        self.build = build
        is_down = seed % 2 == 0
        self.kinds = frozenset((*KINDS, "Mesh")) & (FROM_GLOBAL if is_down else FROM_ZONES)
        make_rule: Callable[[Any], OutgoingRules] = ToZone if is_down else (lambda receiver: ToGlobal(ZONE))
        self.make_rule = make_rule
        self.incoming: IncomingRules = FromGlobal() if is_down else FromZone(ZONE)
        self.peer = ZONE if is_down else ""
        mesh = decode({"type": "Mesh", "name": "default", "labels": {ORIGIN: "global"}})
        kept = [policy(kind, name, 1) for kind in KINDS for name in KEPT]
        self.source = View.of([mesh, *kept])
        node = make_node(ZONE, instance="cp", version="2.14.3")
        self.node = node
        taken = [
            replace(copy, labels={})
            for kind in KINDS
            for copy in all_copies(
                make_rule(receiver_of(node, self.peer)), kind, View.of([policy(kind, TAKEN, 99)])
            ).copies
        ]
        self.taken = {each.key for each in taken}
        self.target = View.of([mesh, *taken])
        self.encoder = Encoder()
        self.is_connected = False
        self.has_lost_store = False

    def run(self) -> None:
        actions = (self.change, self.deliver, self.deliver, self.deliver, self.write, self.write, self.load)
        for _ in range(STEPS):
            if not self.is_connected:
                self.connect()
            elif self.random.random() < 0.02:
                self.disconnect()
            else:
                self.random.choice(actions)()
        self.finish()

    # --- the call ------------------------------------------------------------------------

    def connect(self) -> None:
        """A new call. The side with the resources has restarted, sometimes without its store."""
        self.has_lost_store = self.random.random() < 0.15
        self.stored = list(self.source.unordered())
        if self.has_lost_store:
            new = policy("MeshTimeout", "new", 1)
            self.stored = [each for each in self.stored if each.kind == "Mesh"] + [new]
        self.loaded = 0
        self.shown: View | None = None
        self.missed = Changes.none()
        self.answering = self.build.answering("x", self.kinds, self.make_rule, self.encoder, self.peer)
        self.subscribing = self.build.subscribing(self.node, self.kinds)
        self.copies = self.build.copies(self.incoming)
        self.requests = deque(self.subscribing.begin())
        self.responses: deque[Send] = deque()
        self.writes: deque[Received] = deque()
        self.written: set[str] = set()
        self.is_connected = True

    def disconnect(self) -> None:
        """The end of a call; a write may be finished afterwards."""
        self.is_connected = False
        if self.writes and self.random.random() < 0.5:
            self.apply(self.copies.reconcile(self.target, self.writes[0].message))
        for message in self.build.call_ended(self.kinds):
            self.apply(self.copies.reconcile(self.target, message))

    def load(self) -> None:
        """The side with the resources reads some more of its log."""
        if self.shown is None:
            self.loaded = min(len(self.stored), self.loaded + self.random.randint(1, 8))
            if self.build.may_use(self.loaded, len(self.stored)):
                self.shown = View.of(self.stored[: self.loaded])
                self.responses.extend(self.answering.update(self.shown, Changes.none(), 0.0))

    def deliver(self) -> None:
        """One message arrives."""
        if self.requests and (not self.responses or self.random.random() < 0.5):
            request = self.requests.popleft()
            self.responses.extend(self.answering.receive(request.data, 0.0))
        elif self.responses:
            for effect in at_once(self.subscribing.receive(self.responses.popleft().data)):
                if isinstance(effect, Received):
                    self.writes.append(effect)
                else:
                    self.answer([effect])

    def write(self) -> None:
        """The oldest response gets into the log."""
        if not self.writes:
            return
        received = self.writes.popleft()
        result = self.copies.reconcile(self.target, received.message)
        self.apply(result)
        self.written.add(received.nonce)
        self.answer(self.subscribing.stored(received, result.refused, result.held))
        if received.message.is_complete and not self.subscribing.waiting and not self.writes:
            self.copies.settle()
            self.retry(allowed=0)

    def retry(self, allowed: int) -> None:
        for kind in list(self.copies.waiting()):
            self.apply(self.copies.retry(self.target, kind, allowed))

    def answer(self, requests: Iterable[Send]) -> None:
        for request in requests:
            message = DeltaRequest.FromString(request.data)
            if message.response_nonce not in self.written and not message.HasField("error_detail"):
                raise Broken(f"{message.type_url}: acknowledged before it was written")
            self.requests.append(request)

    def apply(self, result: Result) -> None:
        for change in result.changes:
            stored = self.target.get(*change.key)
            if change.new is None and stored is not None and stored.display_name in KEPT:
                raise Broken(
                    f"{change.key.kind} {stored.display_name} was deleted, but still exists at its source"
                )
        self.target = self.changed(self.target, ((each.key, each.new) for each in result.changes))[0]

    # --- changes -------------------------------------------------------------------------

    def change(self) -> None:
        """A user writes or deletes a policy at the source."""
        kind = self.random.choice(KINDS)
        name = self.random.choice(KEPT + OTHERS)
        new = policy(kind, name, self.random.randint(1, 9))
        is_deleted = name in OTHERS and self.random.random() < 0.4
        if is_deleted and self.source.get(*new.key) is None:
            return
        write = [(new.key, None if is_deleted else new)]
        self.source, _ = self.changed(self.source, write)
        if self.shown is None or self.has_lost_store:
            self.stored = self.stored if self.has_lost_store else list(self.source.unordered())
        else:
            self.shown, changes = self.changed(self.shown, write)
            self.responses.extend(self.answering.update(self.shown, changes, 0.0))

    @staticmethod
    def changed(view: View, writes: Iterable[tuple[ResourceKey, Resource | None]]) -> tuple[View, Changes]:
        index = view.index + 1
        return view.with_changes(index, [(key, new and replace(new, version=index)) for key, new in writes])

    # --- the end -------------------------------------------------------------------------

    def finish(self) -> None:
        """The faults end; the last call may go on, so that no new one repairs what it has lost."""
        while not self.is_connected or self.has_lost_store:
            if self.is_connected:
                self.disconnect()
            self.connect()
        for _ in range(QUIET_STEPS_MAX):
            if not (self.requests or self.responses or self.writes or self.shown is None):
                break
            self.load()
            self.deliver()
            self.write()
        else:
            raise Broken("the call does not become quiet")
        self.retry(ALL)
        self.compare()

    def compare(self) -> None:
        rule = self.make_rule(receiver_of(self.node, self.peer))
        for kind in KINDS:
            found = all_copies(rule, kind, self.source).copies
            copies = {copy.key: copy for copy in found if copy.key not in self.taken}
            owned = {stored.key for stored in self.incoming.owned(kind, self.target)}
            if owned != copies.keys():
                raise Broken(f"{kind}: {sorted(owned ^ copies.keys())} exist on one side only")
            for key, copy in copies.items():
                if self.incoming.stored_as(copy, self.target.get(*key)) is not None:
                    raise Broken(f"{kind} {key.name} differs from its source")


def violation(seed: int, build: Build) -> Broken | None:
    """The violation that a seed finds in a build."""
    try:
        Link(seed, build).run()
    except Broken as found:
        return found
    return None
