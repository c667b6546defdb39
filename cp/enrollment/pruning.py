"""Deletes the records of expired tokens, and of past refusals."""

from collections.abc import Iterator
from itertools import chain, islice

from cp.auth.issued.retention import obsolete_records
from cp.enrollment.join_tokens import expired_records
from cp.runtime.reconciliation.controller import Context, Controller, single_key
from cp.runtime.reconciliation.reconciler import Result, Writes
from mesh.records import REFUSAL
from mesh.records.refusals import REFUSAL_VALID_S
from mesh.resource import Resource
from mesh.view import View

LOOK_S = 300.0
DELETED_PER_TXN = 500


def prune(context: Context, key: None, view: View, now: float) -> Result:
    """Delete the next batch of expired records."""
    if now < context.started_at + LOOK_S:  # the replicas may not have compared their clocks yet
        return context.started_at + LOOK_S
    now_s = context.live.clock.now()
    issued = obsolete_records(view, now_s, is_global=context.config.mode == "global")
    expired = list(islice(chain(_outdated(view, now_s), issued), DELETED_PER_TXN))
    if not expired:
        return now + LOOK_S
    return Writes.of(
        view, {record.key: None for record in expired}, "tokens or refusals have expired", is_progress=True
    )


def _outdated(view: View, now_s: float) -> Iterator[Resource]:
    yield from expired_records(view, now_s)
    for stored in REFUSAL.all(view):
        refusal = REFUSAL.value_of(stored)
        if refusal is None or abs(now_s - refusal.at_s) > REFUSAL_VALID_S:
            yield stored


CONTROLLER = Controller(name="expired-tokens", resync=single_key, reconcile=prune)
