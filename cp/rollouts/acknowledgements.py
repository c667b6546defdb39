"""Decides from its insight whether a proxy has acknowledged a step, for CA rollouts and for switching mTLS alike.

The worker that serves the proxy writes the step's token into the insight (cp/proxies/lifecycle/applied_steps.py).
"""

from __future__ import annotations

from enum import Enum

from cp.proxies.lifecycle.presence import is_open, newest
from mesh.proxies.serving import has_deregistered
from mesh.resource import Resource


class Acknowledgement(Enum):
    """Where a proxy stands with a step. The values are shown to operators."""

    APPLIED = "applied"
    NOT_RUNNING = "not running"
    OFFLINE = "not connected, but perhaps still serving"
    HELD = "held after a restore, and sent no step; see `raftmesh confirm --list` in its zone"
    REJECTED = "rejects its configuration; see `raftmesh inspect dataplane NAME --type status`"
    PENDING = "has not acknowledged the step, or has no certificate yet"

    @property
    def is_awaited(self) -> bool:
        """Whether the next step could make the proxy's requests fail."""
        return self not in (Acknowledgement.APPLIED, Acknowledgement.NOT_RUNNING)


def acknowledgement_of(insight: Resource, token: str) -> Acknowledgement:
    """Return whether the proxy of an insight has applied the step with this token, or why it has not."""
    stream = newest(insight)
    # A proxy that deregisters gracefully still serves until its stream closes.
    if stream is None or (has_deregistered(insight) and not is_open(stream)):
        return Acknowledgement.NOT_RUNNING
    status = stream.status
    if status is not None and token in status.applied_steps:
        return Acknowledgement.APPLIED
    if not is_open(stream):
        return Acknowledgement.OFFLINE
    if status is not None and status.held is not None:
        return Acknowledgement.HELD
    if status is not None and status.rejections:
        return Acknowledgement.REJECTED
    return Acknowledgement.PENDING
