"""The results of checks, and how they are printed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal, NamedTuple

from raftmesh.cli.tables import table

Status = Literal["ok", "warning", "error"]
_ORDER: tuple[Status, ...] = ("ok", "warning", "error")


class Finding(NamedTuple):
    """where: a replica, file, mesh or proxy. name: what was checked. message: unless it is ok, with the remedy."""

    where: str
    name: str
    status: Status
    message: str


def count(findings: Sequence[Finding], status: Status) -> int:
    """The number of findings with a status."""
    return sum(each.status == status for each in findings)


def report(findings: Sequence[Finding]) -> str:
    """A table and a line with the totals. Errors come last, where a terminal still shows them."""
    rows = [
        [each.status, each.where, each.name, " ".join(each.message.split())]
        for each in sorted(findings, key=lambda each: _ORDER.index(each.status))
    ]
    text = table(["STATUS", "WHERE", "CHECK", "MESSAGE"], rows) if rows else ""
    return f"{text}{count(findings, 'error')} errors, {count(findings, 'warning')} warnings\n"
