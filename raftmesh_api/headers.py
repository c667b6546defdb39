"""The headers that our API adds to Kuma's."""

from __future__ import annotations

INDEX_HEADER = "X-Raftmesh-Index"  # of the write, or of the view that was read
MIN_INDEX_HEADER = "X-Raftmesh-Min-Index"  # the read must see this write
REQUEST_ID_HEADER = "X-Raftmesh-Request-Id"  # a write that is repeated with it is applied once
REPLICAS_HEADER = "X-Raftmesh-Replicas"  # changes when `GET /cluster/addresses` has a new address
STALE_HEADER = "X-Raftmesh-Stale"  # no quorum confirms the view of this replica
LEADER_HEADER = "X-Raftmesh-Leader"
OLDEST_HEADER = "X-Raftmesh-Oldest-Index"
REASON_HEADER = "X-Raftmesh-Reason"
REQUIRE_CURRENT_HEADER = "X-Raftmesh-Require-Current"  # a stale replica is to respond with 503
