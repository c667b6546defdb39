"""Give each period of leadership a random ID, because a reverted cluster repeats Raft's terms (kds/watermarks.py)."""

from dataclasses import dataclass

from cp.runtime.reconciliation.controller import Controller, single_key
from cp.runtime.reconciliation.reconciler import Writes
from kds.watermarks import with_new_term
from mesh.records import CLUSTER_VERSION
from mesh.view import View


@dataclass
class _Term:
    """One period of leadership."""

    is_recorded: bool = False

    def reconcile(self, key: None, view: View, now: float) -> Writes | None:
        if self.is_recorded:
            return None
        # A new cluster gets its version and its security profile only while its log is empty, so they come first.
        if CLUSTER_VERSION.get(view) is None:
            return None
        record = with_new_term(view)
        return Writes.of(view, {record.key: record}, "a leader was elected", on_applied=self._finish)

    def _finish(self) -> None:
        self.is_recorded = True


CONTROLLER = Controller(
    name="lineage",
    state=lambda context: _Term(),
    resync=single_key,
    follow=lambda term, view, changes: [None] if CLUSTER_VERSION.key() in changes.keys else [],
    reconcile=_Term.reconcile,
)
