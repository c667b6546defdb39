"""The check before a write: its warnings, and a question at a terminal if it would end calls (ADR 98)."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence

import click
import msgspec

from raftmesh.api.transactions import Operation, Plan, Result
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import describe_key
from raftmesh.cli.output import is_terminal, warn
from raftmesh.cli.resources.locations import annotated_warning, locate_errors
from raftmesh.cli.resources.plan import Sources, ended_call_warnings
from raftmesh.cli.sync.ownership import OWNER
from raftmesh.client.client import Client

# How long the control plane may check calls. Somebody who can still say no would rather wait.
CHECK_S, ASKING_CHECK_S = 2.0, 10.0

yes_option = click.option("-y", "--yes", is_flag=True, help="do not ask before a write that would end calls")


def check_write(
    client: Client,
    operations: Sequence[Operation],
    sources: Sources,
    *,
    yes: bool,
    linearizable: bool = False,
) -> Plan:
    """Plan a write, print its warnings to standard error, and ask if it ends calls. Raises CommandError for a no."""
    with locate_errors(operations):
        check_s = ASKING_CHECK_S if _asks(yes) else CHECK_S
        planned = client.plan(operations, proxies=False, linearizable=linearizable, check_s=check_s)
    for warning in (
        *_located(planned.results, sources),
        *_lost_owners(planned.results),
        *ended_call_warnings(planned),
    ):
        warn(warning)
    if planned.ended_calls_reason:
        warn(f"not all calls were checked: {planned.ended_calls_reason}")
    confirm_ended_calls(planned, yes)
    return planned


def confirm_ended_calls(planned: Plan, yes: bool) -> None:
    """At a terminal, ask whether to write a plan that ends calls. Raises CommandError unless the reply is yes."""
    if not planned.ended_calls_total or not _asks(yes):
        return
    print("This change would make calls fail. Write it anyway? [y/N] ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise CommandError(
            "cancelled; this change was not written. To write it without a question, use --yes"
        )


def with_planned_warnings(written: Iterable[Result], planned: Plan) -> list[Result]:
    """Return the results of a write that was not checked again, each with the warnings of its plan."""
    warnings = {each.key: each.warnings for each in planned.results}
    return [msgspec.structs.replace(each, warnings=warnings.get(each.key, each.warnings)) for each in written]


def _asks(yes: bool) -> bool:
    """Whether somebody sees a question and can reply. If the documents come through a pipe, nobody can."""
    return not yes and sys.stdin is not None and is_terminal(sys.stdin) and is_terminal(sys.stderr)


def _located(results: Iterable[Result], sources: Sources) -> Iterator[str]:
    for result in results:
        yield from (annotated_warning(sources.get(result.key), warning) for warning in result.warnings)


def _lost_owners(results: Iterable[Result]) -> Iterator[str]:
    for result in results:
        for change in result.changes if result.outcome == "updated" else ():
            if (change.op, change.path) == ("remove", f"labels.{OWNER}"):
                yield (
                    f"{describe_key(result.key)} belongs to the folder {change.before}, and loses that label. The "
                    "next sync reverts this change, or leaves the resource behind if its document is gone; "
                    "change it in the folder instead"
                )
