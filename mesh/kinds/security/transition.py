"""The record of a transition: the proxies of a mesh move from one issuer of certificates to another (docs/adr/0039).

    step       certificates come from    proxies trust
    prepare    the old issuer            the old one; zones create the CA of the new one
    trust      the old issuer            both
    issue      the new issuer            both
    drop       the new issuer            the new one; zones delete the MeshTrusts of the old one
    verify     the new issuer            the new one

It is a Secret of the mesh, so it reaches all zones, and may hold keys. `raftmesh mesh` writes it in one transaction
with the resources of each step; workers report which proxies have applied that step.
"""

from __future__ import annotations

from typing import Any, Literal, get_args

import msgspec

from mesh.reader import Reader

RECORD = "identity-transition"
Step = Literal["prepare", "trust", "issue", "drop", "verify"]
STEPS: tuple[Step, ...] = get_args(Step)


class Side(msgspec.Struct, frozen=True):
    """What issues certificates before or after a transition.

    backend: the enabled entry of `Mesh.mtls.backends`. secrets: name -> base64, of Secrets that come and go with it.
    identities: documents of MeshIdentities.
    """

    backend: dict[str, Any] | None = None
    secrets: dict[str, str] = {}
    identities: tuple[dict[str, Any], ...] = ()


class Transition(msgspec.Struct, frozen=True, rename="camel"):
    """command: that continues it. token: differs for each written step; proxies acknowledge it. roots: PEM of both
    CAs, if that of `Mesh.mtls` is replaced. cross_mesh: proxies of other meshes depend on this CA."""

    command: str
    old: Side
    new: Side
    step: Step = "prepare"
    token: str = ""
    roots: str = ""
    cross_mesh: bool = False
    aborted: bool = False

    @property
    def steps(self) -> tuple[Step, ...]:
        """All its steps. The first and the last wait for what zones write for a MeshIdentity."""
        return STEPS[1:-1] if self.roots else STEPS

    @property
    def has_dropped(self) -> bool:
        """Whether the old issuer is gone."""
        return self.step in ("drop", "verify")


def transition_of(reader: Reader, mesh: str) -> Transition | None:
    """Return the transition that is under way in a mesh."""
    record = reader.get("Secret", mesh, RECORD)
    return None if record is None else parse_transition(record.spec.value())


def parse_transition(value: bytes) -> Transition | None:
    """Return the transition in the value of a Secret; None for anything else."""
    try:
        return msgspec.json.decode(value, type=Transition)
    except (ValueError, RecursionError, msgspec.DecodeError):
        return None


def rotating_roots(reader: Reader, mesh: str) -> bytes:
    """Return the CAs (PEM) that proxies trust while that of `Mesh.mtls` is being replaced; b"" otherwise."""
    transition = transition_of(reader, mesh)
    return transition.roots.encode() if transition is not None and not transition.has_dropped else b""


def is_trusted(reader: Reader, mesh: str, backend: str) -> bool:
    """Return whether a rotation has sent proxies the CA of a backend, so that the Mesh may change to it."""
    transition = transition_of(reader, mesh)
    if transition is None or not transition.roots or transition.step not in ("trust", "issue"):
        return False
    return any(
        side.backend and side.backend.get("name") == backend for side in (transition.old, transition.new)
    )
