"""The combinations of control planes in multi-zone scenarios."""

from __future__ import annotations

import pytest

from tests.support.zones.peers import RAFTMESH

# Global, and the zones east and west.
LAYOUTS = ((RAFTMESH, "2", "2"), (RAFTMESH, "2", "3"), ("2", RAFTMESH, "2"), ("3", RAFTMESH, "3"))
both_ends = pytest.mark.parametrize(("top", "east", "west"), LAYOUTS)
