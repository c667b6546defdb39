"""`GET /cluster/checks`: the diagnostics of one replica, which `raftmesh doctor` prints."""

from __future__ import annotations

import time

from cp.api.context import Context
from cp.api.routing import route
from cp.auth.rights import Right
from cp.diagnosis.runner import analyze_replica, to_check
from cp.runtime.settings.shared import flat, shared_settings
from mesh.documents.codec import rfc3339
from raftmesh.api.cluster import GET_CHECKS, ReplicaChecks
from raftmesh.version import version


@route(GET_CHECKS, right=Right.METADATA, tag="cluster")
async def get_checks(context: Context) -> ReplicaChecks:
    """The state of this replica: settings, certificates, disk, open access, connections."""
    now_ms = time.time_ns() // 1_000_000
    diagnostics = await analyze_replica(context)
    return ReplicaChecks(
        id=context.config.raft.node_id,
        time=rfc3339(now_ms),
        version=version(),
        settings=flat(shared_settings(context.config)),
        checks=[to_check(diagnostic) for diagnostic in diagnostics],
    )
