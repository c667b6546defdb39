"""The receiving side of a KDS stream: the zone for GlobalToZoneSync, and Global for ZoneToGlobalSync. No I/O.

`begin` subscribes to every kind. `receive` returns a response's resources as `Received`. The caller writes them
(kds/apply/lists.py), and reports the outcome to `stored`. Only then does the peer get an ACK, or a NACK that names the
rejected resources.

- The first response of a kind is a complete list. Kuma deletes omitted resources unconditionally. raftmesh holds
  suspicious deletions for an operator's confirmation, and says so in a NACK.
- An undecodable resource is rejected like an invalid one: its stored version is kept, and the rest of the response is
  stored. No resource in a response can terminate the stream.
- A response for a kind that was not requested is NACKed.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from kds.apply.lists import Message
from kds.kuma.encoding import UndecodableResource, decode
from kds.kuma.messages import DeltaRequest, DeltaResponse, parse_from_peer, serialize
from kds.kuma.responding import Send
from kds.kuma.steps import Steps
from mesh.records.links import Held, Problem
from mesh.resource import Resource, ResourceKey

_REASONS_MAX = 20


@dataclass(frozen=True, slots=True)
class Received:
    """One decoded KDS response. The caller must write its changes, and then pass this object to `stored`.

    Attributes:
        refused: The errors for resources that could not be decoded.
    """

    message: Message
    refused: tuple[Problem, ...]
    nonce: str


class SubscribingSession:
    """The state machine that subscribes to a peer's resources on one KDS stream, and ACKs or NACKs them. No I/O.

    Args:
        node: The xDS Node for the first requests (kds/kuma/node.py).
        kinds: The kinds to subscribe to (kds/kuma/kinds.py).

    Attributes:
        received: The number of received resources.
    """

    def __init__(self, node: Any, kinds: Iterable[str]) -> None:
        self._node = node
        self._kinds = frozenset(kinds)
        self._unrequested = sorted(self._kinds)
        self._waiting = set(self._kinds)  # The kinds that await their first response.
        self._open: set[str] = set()  # The nonces of responses that are not ACKed or NACKed yet.
        self.received = 0

    # --- events --------------------------------------------------------------------------

    def begin(self) -> list[Send]:
        """Subscribe to all kinds. Returns nothing the second time."""
        kinds, self._unrequested = self._unrequested, []
        return [self._request(kind, node=self._node, resource_names_subscribe=["*"]) for kind in kinds]

    def receive(self, data: bytes) -> Steps[list[Send | Received]]:
        """Decode a response into resources to store, or NACK an unrequested kind. Raises CallRefused if malformed.

        Each step decodes one resource. Call no other method until the last step is done.
        """
        response = parse_from_peer(DeltaResponse, data)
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
        """Return the ACK or NACK for a response whose changes were written; nothing if it was already answered.

        Args:
            refused: The resources that the writer has rejected.
            held: The deletions that await an operator's confirmation. They also cause a NACK.
        """
        if received.nonce not in self._open:
            return []
        self._open.discard(received.nonce)
        kind = received.message.kind
        problems = [*received.refused, *refused]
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
        """The kinds that await their first response.

        Kuma sends none for unknown kinds, or while it has no resources.
        """
        return frozenset(self._waiting)


def _key(kind: str, name: str) -> ResourceKey:
    """Parse a KDS resource name, `<name>.<mesh>`, into a resource key."""
    name, _, mesh = name.rpartition(".")
    return ResourceKey(kind, mesh, name)


def _text(problem: Problem) -> str:
    name = f"{problem.mesh}/{problem.name}" if problem.mesh else problem.name
    return f"{problem.kind} {name}: {problem.reason}"
