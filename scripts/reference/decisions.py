"""The index of the architecture decision records, with the status that each declares below its title."""

from __future__ import annotations

import re
from pathlib import Path

FOLDER = Path(__file__).parents[2] / "docs/adr"
_INTRODUCTION = """\
# Decision records

Each record explains one decision as it was made. For the current state, read the [design pages](../design/README.md).

A record is *accepted* unless a later one has replaced it (*superseded*) or a part of it (*amended*). To declare that,
add a paragraph below the older record's title that begins with `**Superseded** by` or `**Amended** by`, and links to
the newer record."""


def page() -> list[str]:
    """Return the paragraphs of the index."""
    rows = ["| ADR | Decision | Status |", "|---|---|---|"]
    for path in sorted(FOLDER.glob("[0-9]*.md")):
        heading, *paragraphs = path.read_text().split("\n\n")
        number, _, title = heading.removeprefix("# ").partition(". ")
        rows.append(f"| {number} | [{title}]({path.name}) | {_status(path, paragraphs)} |")
    return [_INTRODUCTION, "\n".join(rows)]


def _status(path: Path, paragraphs: list[str]) -> str:
    """Return a record's status, with links to its successors. Raises ValueError if a status note names none."""
    notes = []
    for paragraph in paragraphs:
        status = re.match(r"\*\*(Superseded|Amended)\*\*", paragraph)
        if status is None:
            continue
        successors = re.findall(r"\[ADR \d+\]\([^)]+\)", paragraph)
        if not successors:
            raise ValueError(
                f"{path.name}: the note {status[0]} names no successor; add a link to the newer ADR"
            )
        notes.append(f"{status[1]} by {', '.join(successors)}")
    return "; ".join(notes) or "Accepted"
