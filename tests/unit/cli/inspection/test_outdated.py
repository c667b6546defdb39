"""Which versions count as outdated."""

import pytest

from raftmesh.cli.inspection.outdated import is_older


@pytest.mark.parametrize(
    ("older", "newer"), [("1.9.0", "1.40.2"), ("1.40.1", "1.40.2"), ("0.3.0.dev1", "0.3.0")]
)
def test_versions_are_compared_by_their_numbers(older: str, newer: str) -> None:
    assert is_older(older, newer)
    assert not is_older(newer, older)
    assert not is_older(older, older)


def test_an_unknown_version_is_not_outdated() -> None:
    assert not is_older("", "1.40.2")
    assert not is_older("1.40.2", "")
