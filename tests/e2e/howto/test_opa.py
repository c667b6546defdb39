"""The example about OPA, pasted after those that it builds on: real replicas, and a real runner with its agent."""

import os
import sys
from pathlib import Path

import pytest

from tests.support.howto.pages import PRACTICE_CLUSTER, Step, example, steps, terminal
from tests.support.paths import ROOT
from tests.support.policies.opa import OPA, needs_opa


def opa_example() -> list[Step]:
    """The steps of the page's second example. The first one, about MeshJWT, belongs to the how-to series."""
    section = (ROOT / "docs/security/end-users.md").read_text().split("\n## Open Policy Agent\n")[1]
    return list(steps(section.split("<!-- end of example -->")[0]))


@needs_opa
@pytest.mark.long
@pytest.mark.process
@pytest.mark.envoy
def test_the_page_works_as_it_is_written(tmp_path: Path) -> None:
    path = os.pathsep.join((os.path.dirname(sys.executable), os.path.dirname(OPA), os.environ["PATH"]))
    with terminal(tmp_path) as made:
        for step in (*example(PRACTICE_CLUSTER), *example("howto/add-a-service.md"), *opa_example()):
            made._replace(environ={"PATH": path}).follow(step)
