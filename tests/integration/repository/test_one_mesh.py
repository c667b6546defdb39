"""Guides and examples use the README's mesh (`raftmesh mesh init`), the package and join tokens.

A reader combines pages freely. A SPIFFE ID or a token file from another kind of mesh then matches nothing.
"""

import re
from typing import NamedTuple

import pytest

from tests.support.paths import ROOT

SOURCES = ("README.md", "docs/**/*.md", "compose/**/*.y*ml", "deploy/*/values.yaml", "deploy/**/NOTES.txt")
# These describe every kind of mesh.
NO_GUIDES = ("docs/design/", "docs/development/", "docs/reference/")
FOR_KUMA_USERS = (
    "docs/kuma/",
    "docs/howto/migrate-from-kuma.md",
    "docs/howto/take-over-on-kubernetes.md",
    "docs/start/kuma-zones.md",
)
# These also have a section for `Mesh.mtls`.
ALSO_MESH_MTLS = ("docs/kubernetes/operations.md",)


class Rule(NamedTuple):
    """A pattern that guides must not contain.

    Attributes:
        example: A line that the pattern must find.
        exceptions: The files whose subject it is.
    """

    pattern: str
    example: str
    remedy: str
    exceptions: tuple[str, ...] = ()


RULES = {
    "mesh-mtls": Rule(
        pattern=r'(?<!defaults\.)\bmtls"?(:| =)',
        example="mtls: {enabledBackend: ca}",
        remedy="use `raftmesh mesh init`",
        exceptions=ALSO_MESH_MTLS,
    ),
    "spiffe-id": Rule(
        pattern=r"spiffe://(MESH|[a-z0-9-]+)(?![\w.-])",
        example="value: spiffe://default/web",
        remedy="use `raftmesh mesh allow`, or the form spiffe://default.east.mesh.local/service/web",
        exceptions=(*ALSO_MESH_MTLS, "docs/security/ca-rotation.md"),
    ),
    "tags": Rule(
        pattern=r"kind: Mesh(Service)?Subset|://[\w-]+\.mesh(?![\w.])",
        example="curl http://backend.mesh",
        remedy="select Dataplanes by labels, and call NAME.svc.mesh.local",
        exceptions=("docs/howto/open-a-gateway.md",),
    ),
    "token-file": Rule(
        pattern=r"generate dataplane-token|dp (run|install) .*--(dataplane-)?token-file|tls/server\.pem",
        example="raftmesh dp install db --token-file db.token",
        remedy="use a join token",
        exceptions=(
            "docs/security/tokens.md",
            # curl has no join token, from which it could take the certificate of a single replica.
            "docs/interfaces/api.md",
            "compose/mesh.yml",
            "compose/zones.yml",
        ),
    ),
    "wheel": Rule(
        pattern=r"pip install \S*raftmesh",
        example="pip install ./raftmesh-*.whl",
        remedy="link to the package in docs/start/installation.md",
        exceptions=("docs/start/installation.md",),
    ),
}


@pytest.fixture(scope="module")
def guides() -> dict[str, str]:
    """The text of each guide and example, by its path."""
    names = [str(path.relative_to(ROOT)) for pattern in SOURCES for path in ROOT.glob(pattern)]
    return {
        name: (ROOT / name).read_text() for name in names if not name.startswith(NO_GUIDES + FOR_KUMA_USERS)
    }


@pytest.mark.parametrize("rule", RULES.values(), ids=list(RULES))
def test_guides_use_no_mesh_configuration_that_differs_from_the_readme_setup(
    guides: dict[str, str], rule: Rule
) -> None:
    assert re.search(rule.pattern, rule.example)
    found = {name for name, text in guides.items() if re.search(rule.pattern, text)}
    assert not found - set(rule.exceptions), f"these match {rule.pattern}; {rule.remedy}"
    assert not set(rule.exceptions) - found, "these exceptions are no longer needed"
