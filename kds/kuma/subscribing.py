"""The side of a KDS call that gets copies: the zone for GlobalToZoneSync, Global for ZoneToGlobalSync.

A sans-io core for one call: events come in, and effects come out. `begin` subscribes to every kind. `receive` returns
the copies of a response as `Received`; the caller writes them (kds/apply/lists.py decides what they change), and
says with `stored` how that went. Only then the peer gets its ACK, or a NACK that names what was refused.

- The first response of a kind is complete: what it lacks, the peer does not have. Kuma deletes that without a question;
  here suspicious deletions are held, and the NACK says so.
- A resource that cannot be decoded is refused like an invalid one. The stored one is kept, and the others of the
  response are stored. Nothing that a peer sends inside a response ends the call.
- A kind that was not requested is refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from kds.apply.lists import Message
from kds.kuma.encoding import UndecodableResource, decode
from kds.kuma.messages import DeltaRequest, DeltaResponse, parse, serialize
from kds.kuma.responding import Send
from kds.kuma.steps import Steps, at_once
from kds.port import CallRefused
from mesh.records.links import Held, Problem
from mesh.resource import Resource, ResourceKey

_REASONS_MAX = 20


@dataclass(frozen=True, slots=True)
class Received:
    """The copies of one response. Write what they change, then call `stored` with this object.

    refused: resources that cannot be decoded.
    """

    message: Message
    refused: tuple[Problem, ...]
    nonce: str


class SubscribingSession:
    """See the module.

    node: of the first requests (kds/kuma/node.py). kinds: to subscribe to (kds/kuma/kinds.py).
    received, refused: numbers of resources.
    """

    def __init__(self, node: Any, kinds: Iterable[str]) -> None:
        self._node = node
        self._kinds = frozenset(kinds)
        self._unrequested = sorted(self._kinds)
        self._waiting = set(self._kinds)  # for their first response
        self._open: set[str] = set()  # nonces of responses that have no response yet
        self.received = 0
        self.refused = 0

    # --- events --------------------------------------------------------------------------

    def begin(self) -> list[Send]:
        """Subscribe to all kinds. Returns nothing the second time."""
        kinds, self._unrequested = self._unrequested, []
        return [self._request(kind, node=self._node, resource_names_subscribe=["*"]) for kind in kinds]

    def receive(self, data: bytes) -> list[Send | Received]:
        """Handle a response. Raises CallRefused if it is not one."""
        return at_once(self.receive_in_steps(data))

    def receive_in_steps(self, data: bytes) -> Steps[list[Send | Received]]:
        """The same in steps; nothing else may be called before the last one."""
        try:
            response = parse(DeltaResponse, data)
        except ValueError as error:
            raise CallRefused("INVALID_ARGUMENT", str(error)) from None
        kind, nonce = response.type_url, response.nonce
        if kind not in self._kinds:
            return [self._acknowledge(kind, nonce, [f"{kind} was not requested"])]
        copies: list[Resource] = []
        refused: list[Problem] = []
        unreadable: list[ResourceKey] = []
        for entry in response.resources:
            try:
                copies.append(decode(kind, entry))
            except UndecodableResource as error:
                key = _key(kind, error.name)
                unreadable.append(key)
                refused.append(Problem(*key, error.reason))
            yield
        removed = [_key(kind, name) for name in response.removed_resources]
        message = Message(kind, copies, removed, kind in self._waiting, unreadable)
        self._waiting.discard(kind)
        self._open.add(nonce)
        self.received += len(response.resources)
        return [Received(message, tuple(refused), nonce)]

    def stored(
        self, received: Received, refused: Sequence[Problem] = (), held: Held | None = None
    ) -> list[Send]:
        """Answer a response whose changes are written. refused, held: of the result."""
        if received.nonce not in self._open:
            return []
        self._open.discard(received.nonce)
        kind = received.message.kind
        problems = [*received.refused, *refused]
        self.refused += len(problems)
        reasons = [_text(problem) for problem in problems]
        if held is not None:
            reasons.append(
                f"{held.deleted} of {held.present} resources were missing and are kept until an operator allows "
                f"their deletion: {', '.join(held.names)}"
            )
        return [self._acknowledge(kind, received.nonce, reasons)]

    # --- requests ------------------------------------------------------------------------

    def _acknowledge(self, kind: str, nonce: str, reasons: Sequence[str]) -> Send:
        """An ACK, or a NACK if there are reasons."""
        node = {"id": self._node.id}
        if not reasons:
            return self._request(kind, nonce=nonce, node=node, response_nonce=nonce)
        more = [f"and {len(reasons) - _REASONS_MAX} more"] if len(reasons) > _REASONS_MAX else []
        text = "; ".join([*reasons[:_REASONS_MAX], *more])
        return self._request(
            kind,
            nonce=nonce,
            node=node,
            response_nonce=nonce,
            resource_names_subscribe=["*"],
            error_detail={"message": text},
        )

    def _request(self, kind: str, *, nonce: str = "", **fields: Any) -> Send:
        return Send(serialize(DeltaRequest(type_url=kind, **fields)), kind, nonce)

    # --- status --------------------------------------------------------------------------

    @property
    def waiting(self) -> frozenset[str]:
        """Kinds without a first response. Kuma sends none until it has any resource, and for kinds it lacks."""
        return frozenset(self._waiting)


def _key(kind: str, name: str) -> ResourceKey:
    """The key of a name on the wire, `<name>.<mesh>`."""
    name, _, mesh = name.rpartition(".")
    return ResourceKey(kind, mesh, name)


def _text(problem: Problem) -> str:
    name = f"{problem.mesh}/{problem.name}" if problem.mesh else problem.name
    return f"{problem.kind} {name}: {problem.reason}"
