"""`python -m raftmesh.cli`: the same command where the console script is not on the path."""

from __future__ import annotations

from raftmesh.cli import run_program

run_program()
