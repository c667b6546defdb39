"""docs/howto/proxyless-grpc.md, as it is written: three replicas, three runners, and grpcio."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.howto.pages import PAGES, UNSHARE, steps, terminal


@pytest.mark.process
@pytest.mark.long
def test_the_page_works_as_it_is_written(tmp_path_factory: pytest.TempPathFactory) -> None:
    if not shutil.which("unshare") or subprocess.run([*UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("needs unshare and root, to create namespaces")
    directory: Path = tmp_path_factory.mktemp("grpc")  # short, for the sockets in it
    with terminal(directory) as made:
        for page in ("README.md", "proxyless-grpc.md"):
            for step in steps((PAGES / page).read_text()):
                made.follow(step)
