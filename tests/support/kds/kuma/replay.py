"""Plays one side of a recorded call with our cores, and feeds them what the other side said.

The order of kinds and resources is random, and so are nonces. So messages are compared per kind, as sets.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any

from chaos.kds.simulated_link import at_once
from kds.apply.lists import ReceivedCopies
from kds.kuma.encoding import Encoder, decode
from kds.kuma.kinds import FROM_GLOBAL, FROM_ZONES
from kds.kuma.messages import DeltaRequest, DeltaResponse, serialize
from kds.kuma.node import make_node
from kds.kuma.responding import RespondingSession, Send
from kds.kuma.subscribing import Received, SubscribingSession
from kds.rules.incoming import FromGlobal, FromZone
from kds.rules.outgoing import ToGlobal, ToZone
from mesh.documents.codec import decode as from_document
from mesh.kinds.base import Kds
from mesh.records.links import Held
from mesh.registry import KINDS
from mesh.resource import ORIGIN, Resource, ResourceKey
from mesh.view import Changes, View
from tests.support.kds.recordings import STORIES, SYNC, Line, story, sync_messages, to_wire

DOWN, UP = SYNC
# All zones of the recordings announce at least these features; a call that began before its recording has no others.
NODE = make_node("east", instance="east-1", version="2.14.3")
SOMETHING = from_document({"type": "HostnameGenerator", "name": "something", "spec": {"template": "a.mesh"}})


def calls(name: str, rpc: str) -> Iterator[list[Line]]:
    """The messages of each call of a story."""
    found: dict[int, list[Line]] = defaultdict(list)
    for line in story(name):
        if line.rpc == rpc and line.message is not None:
            found[line.call].append(line)
    yield from found.values()


class Store:
    """The resources of one control plane."""

    def __init__(self, *resources: Resource) -> None:
        self.view = View.empty()
        self.change((each.key, each) for each in resources)

    def change(self, changes: Iterable[tuple[ResourceKey, Resource | None]]) -> Changes:
        index = self.view.index + 1
        stored = [(key, new and replace(new, version=index)) for key, new in changes]
        self.view, changed = self.view.with_changes(index, stored)
        return changed

    def names(self, kind: str) -> set[str]:
        return {each.display_name for each in self.view.list(kind)}


# --- the side that has the resources -----------------------------------------------------


@dataclass
class Message:
    """One response: resources by name, and removed names."""

    resources: dict[str, Resource]
    removed: set[str] = field(default_factory=set)


def message_of(response: Any) -> Message:
    kind = response.type_url
    return Message(
        {each.name: decode(kind, each) for each in response.resources}, set(response.removed_resources)
    )


def original(copy: Resource, rpc: str) -> Resource:
    """A resource whose copy is `copy`. Global gets what zones share from them."""
    of_zone = rpc == DOWN and copy.zone and Kds.TO_OTHER_ZONES in KINDS[copy.kind].kds
    return replace(copy, labels={**copy.labels, ORIGIN: "zone"}) if of_zone else copy


def is_first_request(wire: Any) -> bool:
    return isinstance(wire, DeltaRequest) and not wire.response_nonce


def earlier_copies(wires: list[Any]) -> Iterator[Resource]:
    """Resources that the peer had before this call, as other recordings show them: those that are removed without
    having been sent, and those of which the peer says that it has them."""
    sent: set[str] = set()
    for wire in wires:
        kind = wire.type_url
        if isinstance(wire, DeltaResponse):
            unknown = set(wire.removed_resources) - sent
            sent.update(entry.name for entry in wire.resources)
            yield from (copy for name in unknown for copy in known_copies().get((kind, name), {}).values())
        for name, version in getattr(wire, "initial_resource_versions", {}).items():
            if copy := known_copies().get((kind, name), {}).get(version):
                yield copy


@cache
def known_copies(stories: Sequence[str] = tuple(STORIES)) -> dict[tuple[str, str], dict[str, Resource]]:
    """The copies in these recordings, by kind, name and version."""
    found: dict[tuple[str, str], dict[str, Resource]] = defaultdict(dict)
    for name in stories:
        for line in sync_messages(name):
            for entry in getattr(to_wire(line.message or {}), "resources", ()) if line.is_kuma else ():
                kind = (line.message or {})["type_url"]
                found[kind, entry.name][entry.version] = decode(kind, entry)
    return found


class Answerer:
    """Our core in the place of the side that has the resources. It has what the recorded one sent, at the same time."""

    def __init__(self, lines: list[Line]) -> None:
        self.rpc, zone = lines[0].rpc, lines[0].zone
        self.kinds = FROM_GLOBAL if self.rpc == DOWN else FROM_ZONES
        rule: Callable[[Any], Any] = ToZone if self.rpc == DOWN else (lambda receiver: ToGlobal(zone))
        identifier, peer = ("global", zone) if self.rpc == DOWN else (zone, "")
        self.session = RespondingSession(identifier, self.kinds, rule, Encoder(), peer)
        self.store = Store()
        self.sent: dict[str, list[Message]] = defaultdict(list)
        self.recorded: dict[str, list[Message]] = defaultdict(list)
        self.nonces: dict[str, str] = {}
        self.play(lines)

    def play(self, lines: list[Line]) -> None:
        wires = [wire for line in lines if (wire := to_wire(line.message or {})).type_url in self.kinds]
        asked = {wire.type_url for wire in wires if is_first_request(wire)}
        first = {wire.type_url: wire for wire in reversed(wires) if isinstance(wire, DeltaResponse)}
        # A complete view before the first request, as production has it.
        self.put(
            message_of(wire).resources[each]
            for kind, wire in first.items()
            if kind in asked
            for each in message_of(wire).resources
        )
        self.put(earlier_copies(wires))
        self.begin_earlier({wire.type_url for wire in wires} - asked)
        for wire in wires:
            if isinstance(wire, DeltaRequest):
                self.request(wire)
            else:
                is_first = wire.type_url in asked and wire == first[wire.type_url]
                self.response(wire, is_first=is_first)

    def begin_earlier(self, kinds: set[str]) -> None:
        """Subscribe to kinds of a call that began before its recording."""
        if kinds and not len(self.store.view):
            self.put([SOMETHING])  # an empty store would say nothing
        for kind in kinds:
            for nonce in ("", "answer"):
                self.request(DeltaRequest(type_url=kind, response_nonce=nonce, node=NODE))
        self.sent.clear()

    def request(self, wire: Any) -> None:
        if wire.response_nonce:
            wire.response_nonce = self.nonces.get(wire.type_url, "none")
        self.collect(self.session.receive(serialize(wire), 0.0))

    def response(self, wire: Any, *, is_first: bool) -> None:
        message = message_of(wire)
        if not is_first:
            # Kuma also sends a resource when only the form of its JSON has changed.
            message.resources = {name: each for name, each in message.resources.items() if not self.has(each)}
        if is_first or message.resources or message.removed:
            self.recorded[wire.type_url].append(message)
        if not is_first:
            gone = [
                each.key for each in self.store.view.list(wire.type_url) if wire_name(each) in message.removed
            ]
            self.put(message.resources.values(), gone)

    def has(self, copy: Resource) -> bool:
        stored = self.store.view.get(*copy.key)
        return stored is not None and replace(stored, version=0) == original(copy, self.rpc)

    def put(self, copies: Iterable[Resource], gone: Iterable[ResourceKey] = ()) -> None:
        new = [original(copy, self.rpc) for copy in copies]
        changes = self.store.change([*((key, None) for key in gone), *((each.key, each) for each in new)])
        self.collect(self.session.update(self.store.view, changes, 0.0))

    def collect(self, effects: Iterable[Send]) -> None:
        for effect in effects:
            wire = DeltaResponse.FromString(effect.data)
            self.nonces[effect.kind] = wire.nonce
            self.sent[effect.kind].append(message_of(wire))


def wire_name(resource: Resource) -> str:
    return f"{resource.name}.{resource.mesh}"


# --- the side that gets copies -----------------------------------------------------------


@dataclass
class Answer:
    kind: str
    refused: str


class Subscriber:
    """Our core in the place of the side that gets the copies, with its store."""

    def __init__(self, rpc: str, zone: str, store: Store) -> None:
        node = make_node(zone, instance=f"{zone}-1", version="2.14.3")
        self.session = SubscribingSession(node, FROM_GLOBAL if rpc == DOWN else FROM_ZONES)
        is_scripted = zone == "mini"  # that client made up its names; Kuma computes them
        self.copies = ReceivedCopies(FromGlobal() if rpc == DOWN else FromZone(zone, any_name=is_scripted))
        self.store = store
        self.answers: list[Answer] = []
        self.held: dict[str, Held] = {}
        self.session.begin()

    def play(self, lines: Iterable[Line]) -> None:
        wires = [to_wire(line.message or {}) for line in lines]
        begins = any(map(is_first_request, wires))
        if not begins:  # the call began before the recording, and all kinds are listed
            self.session._waiting.clear()
        for wire in wires:
            if isinstance(wire, DeltaResponse):
                self.receive(wire)
        if begins and self.answers:
            # Except for one story, the recordings leave out the kinds of which the peer has nothing.
            for kind in sorted(self.session.waiting):
                self.receive(DeltaResponse(type_url=kind, nonce=f"{kind}-1"))

    def receive(self, wire: Any) -> None:
        for effect in at_once(self.session.receive(serialize(wire))):
            answers = self.written(effect) if isinstance(effect, Received) else [effect]
            self.answer(wire, answers)

    def written(self, received: Received) -> list[Send]:
        result = self.copies.reconcile(self.store.view, received.message)
        self.store.change((change.key, change.new) for change in result.changes)
        if received.message.kind == "Mesh":
            self.retry()
        if received.message.is_complete and not self.session.waiting:
            self.settle()
        return self.session.stored(received, result.refused, result.held)

    def settle(self) -> None:
        """The peer has listed all kinds."""
        self.copies.settle()
        self.retry()

    def retry(self) -> None:
        for kind in list(self.copies.waiting()):
            result = self.copies.retry(self.store.view, kind)
            self.store.change((change.key, change.new) for change in result.changes)
            if result.held is not None:
                self.held[kind] = result.held

    def answer(self, wire: Any, effects: list[Send]) -> None:
        (effect,) = effects
        request = DeltaRequest.FromString(effect.data)
        assert (request.type_url, request.response_nonce) == (wire.type_url, wire.nonce)
        self.answers.append(Answer(request.type_url, request.error_detail.message))
