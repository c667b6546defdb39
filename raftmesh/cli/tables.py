"""Tables and ages as kumactl prints them: columns three spaces apart, ages in one unit.

Scripts parse that layout, so no library draws the tables.
"""

import textwrap
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime

from raftmesh.cli.output import printable

GAP = "   "
CUT_MIN = 12  # the minimum width of a truncated cell
AGE_MAX_S = 2**63 / 1e9  # the largest duration of Kuma's clock: what the zero time shows, 292 years


def table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a left-aligned table. Control characters are escaped, so that each row is one line."""
    lines = [tuple(columns), *(tuple(map(printable, row)) for row in rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(columns) - 1)]
    text = ""
    for line in lines:
        padded = [cell.ljust(width) for cell, width in zip(line, widths, strict=False)]
        text += GAP.join([*padded, line[-1]]) + "\n"
    return text


def fit_table(columns: Sequence[str], rows: Sequence[Sequence[str]], width: int, spare: Sequence[str]) -> str:
    """Format a table that fits a width, by dropping optional columns and then truncating the widest one.

    A footer names the dropped columns.

    Args:
        width: The maximum line length, in characters.
        spare: The optional columns, in the order in which they are dropped.
    """
    shown, omitted = list(range(len(columns))), []
    rows = [list(map(printable, row)) for row in rows]

    def printed() -> str:
        return table([columns[at] for at in shown], [[row[at] for at in shown] for row in rows])

    for name in spare:
        if _width(printed()) <= width:
            break
        shown.remove(columns.index(name))
        omitted.append(name.lower())
    if (excess := _width(printed()) - width) > 0:
        rows = _cut(shown, rows, excess)
    if not omitted:
        return printed()
    note = f"Omitted columns: {', '.join(omitted)} (shown with -o yaml, and in a pipe)"
    return printed() + textwrap.fill(note, width) + "\n"


def _width(text: str) -> int:
    return max(map(len, text.splitlines()))


def _cut(shown: Iterable[int], rows: Sequence[Sequence[str]], excess: int) -> Sequence[Sequence[str]]:
    """The rows with their longest column shortened by `excess` characters, but not below CUT_MIN."""
    longest = {at: max((len(row[at]) for row in rows), default=0) for at in shown}
    widest = max(longest, key=lambda at: longest[at])
    size = max(longest[widest] - excess, CUT_MIN)
    return [
        [cell if at != widest or len(cell) <= size else cell[: size - 1] + "…" for at, cell in enumerate(row)]
        for row in rows
    ]


def age(since: str, now: datetime) -> str:
    """Return the time since an RFC 3339 time: "12s", "3m", "7h", "2d", "292y"; "never" when there is none."""
    if not since:
        return "never"
    then = datetime.fromisoformat(since)
    if then.tzinfo is None:
        then = then.replace(tzinfo=UTC)
    return human_duration(min((now - then).total_seconds(), AGE_MAX_S))


def human_duration(seconds: float) -> str:
    """Format a duration in its largest whole unit: 59s, 59m, 23h, 364d, 2y. A negative duration is "never"."""
    whole = int(seconds)
    if whole < -1:
        return "never"
    for limit, unit, letter in _STEPS:
        if whole < limit:
            return f"{max(whole, 0) // unit}{letter}"
    return f"{whole // _YEAR}y"


_MINUTE, _HOUR, _DAY = 60, 3600, 86400
_YEAR = 365 * _DAY
# (upper limit in seconds, unit in seconds, suffix)
_STEPS = ((_MINUTE, 1, "s"), (_HOUR, _MINUTE, "m"), (_DAY, _HOUR, "h"), (_YEAR, _DAY, "d"))
