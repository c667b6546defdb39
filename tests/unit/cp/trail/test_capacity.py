"""The warning that the size limit will shorten the audit trail."""

import pytest

from cp.runtime.settings.schema import HistorySettings
from cp.trail.capacity import size_warning
from cp.trail.segments import Beginning, Chunk, Contents


@pytest.mark.parametrize(
    ("mib", "days", "expected"),
    [
        (40, 1, ""),
        (50, 100, "changes are deleted after 200 days"),
        (60, 300, ""),
        (85, 400, "once it is full"),
        (100, 30, "changes are deleted after 30 days"),
    ],
)
def test_the_warning_comes_before_the_limit_is_reached(mib: int, days: int, expected: str) -> None:
    contents = Contents([Chunk("1", "2", 0, 0, 1, mib << 20, 1)], [], Beginning(), False)
    warning = size_warning(contents, HistorySettings(max_size_mib=100), days * 86_400)
    assert expected in warning
    assert bool(warning) == bool(expected)
