"""The persistent hash map of the state and of the view.

It is that of `immutables`, which has no wheels for Python 3.14 and newer. There, `rpds-py` takes its place, so that the
installation needs no compiler. That map is several times slower, and its order differs from one process to the next.
"""

from __future__ import annotations

from importlib.util import find_spec
from typing import TYPE_CHECKING

if TYPE_CHECKING or find_spec("immutables"):
    from immutables import Map, MapMutation
else:
    from raftstore.rpds_map import Map, MapMutation

__all__ = ["Map", "MapMutation"]
