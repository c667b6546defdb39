"""Builds that differ from the real one: broken ones, which the matrix must catch, and one that admits producers."""

from __future__ import annotations

from chaos.trials import apply, returns


def admit_producers() -> None:
    """Let this zone store policies with the role `producer`, which otherwise only zones on Kubernetes have."""
    apply({"mesh.admission.labels:_location": returns(())})


def break_build(name: str) -> None:
    """Make this process one of the broken builds."""


BROKEN = {}
