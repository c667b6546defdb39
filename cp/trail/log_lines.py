"""Repeat each change of the audit trail as a line of the audit log, for those who ship logs."""

from cp.runtime import audit
from mesh.records.record import RECORD_KIND
from mesh.view import Changes, View
from raftstore.types import Commit


def log_changes(witness: int, view: View, changes: Changes, commit: Commit | None) -> None:
    """Log the changes that this worker has submitted. This is a subscriber of the view.

    The feed has each change once, even if its request has timed out or was repeated through another replica.
    """
    for revision in commit.revisions if commit else ():
        if revision.witness != witness:
            continue
        # Internal records that accompany a resource are bookkeeping.
        resources = [change for change in revision.changes if change.key.kind != RECORD_KIND]
        for change in resources or revision.changes:
            audit.record(
                "change",
                user=revision.actor,
                op="delete" if change.is_deleted else "put",
                type=change.key.kind,
                mesh=change.key.mesh,
                name=change.key.name,
                index=revision.index,
                reason=revision.cause,
                origin="global" if revision.copied_by else "",
            )
