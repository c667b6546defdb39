from datetime import UTC, datetime

import pytest

from mesh.registry import KINDS
from raftmesh.cli.resources.columns import columns_of
from raftmesh.cli.tables import age, fit_table, human_duration, table

HOUR, DAY = 3600, 86400


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-5, "never"),
        (-0.5, "0s"),
        (0, "0s"),
        (59, "59s"),
        (60, "1m"),
        (125, "2m"),
        (HOUR - 1, "59m"),
        (HOUR, "1h"),
        (DAY - 1, "23h"),
        (DAY, "1d"),
        (365 * DAY - 1, "364d"),
        (365 * DAY, "1y"),
        (731 * DAY, "2y"),
    ],
)
def test_durations_get_coarser_as_they_grow(seconds: float, text: str) -> None:
    assert human_duration(seconds) == text


def test_age_of_the_go_zero_time_is_292_years_and_of_an_empty_time_is_never() -> None:
    assert age("0001-01-01T00:00:00Z", datetime(2026, 1, 1, tzinfo=UTC)) == "292y"
    assert age("", datetime(2026, 1, 1, tzinfo=UTC)) == "never"


def test_the_age_of_a_resource_is_the_time_since_its_last_change() -> None:
    times = {"creationTime": datetime.now(UTC).isoformat(), "modificationTime": "0001-01-01T00:00:00Z"}
    assert dict(columns_of([KINDS["MeshTimeout"]], is_wide=False))["AGE"](times) == "292y"


def test_every_table_column_except_the_last_is_padded() -> None:
    assert table(["NAME", "AGE"], [["a-long-name", "1s"], ["b", "10s"]]) == (
        "NAME          AGE\na-long-name   1s\nb             10s\n"
    )


def test_a_narrow_terminal_gets_fewer_columns() -> None:
    columns, rows = ("NAME", "DETAILS", "MORE", "NOTES"), [("web", "d" * 20, "m" * 20, "fine")]
    assert fit_table(columns, rows, 80, ("MORE", "DETAILS")) == table(columns, rows)
    narrow = fit_table(columns, rows, 40, ("MORE", "DETAILS")).splitlines()
    assert narrow[0].split() == ["NAME", "DETAILS", "NOTES"]
    assert narrow[2].startswith("Omitted columns: more (")
    assert fit_table(columns, rows, 5, ("MORE", "DETAILS")).splitlines()[1].split() == ["web", "fine"]


def test_long_cells_are_truncated_so_that_a_table_fits_the_terminal_width() -> None:
    columns = ("NAME", "TAGS", *(f"MORE {n}" for n in range(20)))
    rows = [("web", "kuma.io/service=web " * 20, *("value" for _ in range(20))), ("a", "b", *("c" * 20))]
    for width in (80, 120):
        lines = fit_table(columns, rows, width, columns[2:]).splitlines()
        assert max(map(len, lines)) <= width
        assert lines[1].endswith("…")
        assert lines[2].split() == ["a", "b"]
