"""What all tests share.

Properties are checked on the same examples in every run, so that a test that passed does
not fail for somebody else's change. `RAFTMESH_EXPLORE=1 make test-fast` looks for new ones;
what it finds becomes an `@example`.
"""

from __future__ import annotations

import gc
import os
from collections.abc import Iterator

import pytest
from hypothesis import settings

from chaos.minimal_settings import LOCALHOST_IS_ADMIN
from dp.ports import PART

# readline exports it to the workers of xdist, and tables would be cut to that width.
os.environ.pop("COLUMNS", None)
if worker := os.environ.get("PYTEST_XDIST_WORKER"):
    workers = int(os.environ["PYTEST_XDIST_WORKER_COUNT"])
    os.environ[PART] = f"{int(worker.removeprefix('gw')) % workers}/{workers}"

settings.register_profile("same", derandomize=True, deadline=None)
settings.register_profile("explore", deadline=None, print_blob=True)
settings.load_profile("explore" if os.environ.get("RAFTMESH_EXPLORE") else "same")


@pytest.fixture(scope="module", autouse=True)
def _short_garbage_collections() -> None:
    """Hide what earlier modules left from the garbage collector.

    A look at all of it took up to 4 s, in whichever test was running: longer than an election timeout.
    """
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="module")
def localhost_is_admin() -> Iterator[None]:
    """Replicas that the module starts as processes ask clients on this machine for no token."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in LOCALHOST_IS_ADMIN.items():
            patch.setenv(name, value)
        yield
