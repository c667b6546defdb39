"""`python -m raftmesh.cli`: the same command where the console script is not on the path."""

from __future__ import annotations

import sys

from raftmesh.cli import main

sys.exit(main())
