"""docs/howto/proxyless-grpc.md, as it is written: three replicas, three runners, and grpcio."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.howto.pages import PAGES, steps, terminal


@pytest.mark.process
@pytest.mark.long
def test_the_page_works_as_it_is_written(tmp_path_factory: pytest.TempPathFactory) -> None:
    directory: Path = tmp_path_factory.mktemp("grpc")  # short, for the sockets in it
    with terminal(directory) as made:
        for page in ("README.md", "proxyless-grpc.md"):
            for step in steps((PAGES / page).read_text()):
                made.follow(step)
