"""Check a write in advance: print its warnings, and get the user's consent if it would break calls (ADR 98, 214)."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence

from raftmesh.cli.errors import CommandError, HarmfulWrite
from raftmesh.cli.names import describe_key
from raftmesh.cli.output import confirm_write, is_terminal, warn
from raftmesh.cli.resources.locations import annotated_warning, locate_errors
from raftmesh.cli.resources.plan import Sources, checking, ended_call_warnings
from raftmesh.cli.sync.ownership import OWNER
from raftmesh.client.client import Client
from raftmesh_api.transactions import Operation, Plan, Result

# How long the control plane may check calls: longer if the result decides whether to write.
CHECK_S = 2.0
DECIDING_CHECK_S = 30.0


def check_write(
    client: Client,
    operations: Sequence[Operation],
    sources: Sources,
    *,
    yes: bool,
    linearizable: bool = False,
) -> Plan:
    """Plan a write, print its warnings to standard error, and prompt if it breaks calls. Raises CommandError."""
    with locate_errors(operations), checking():
        check_s = CHECK_S if yes else DECIDING_CHECK_S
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
    """Require the user's consent if a plan would make calls fail, or if its check cannot rule that out.

    Raises:
        HarmfulWrite: There is no terminal, and no --yes.
        CommandError: The user has declined.
    """
    if yes or not _needs_consent(planned):
        return
    _require_terminal(planned)
    effect = "would make calls fail" if planned.ended_calls_total else "may make calls fail"
    print(f"This change {effect}. Write it anyway? [y/N] ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise CommandError("cancelled; this change was not written. To write it without a prompt, use --yes")


def confirm_plan(planned: Plan, yes: bool) -> bool:
    """Return whether to write, for a command that always asks. Raises HarmfulWrite as `confirm_ended_calls` does."""
    if _needs_consent(planned) and not yes:
        _require_terminal(planned)
    return confirm_write(yes)


def _needs_consent(planned: Plan) -> bool:
    return bool(planned.ended_calls_total or planned.unverified_reason)


def _require_terminal(planned: Plan) -> None:
    """Raise HarmfulWrite unless an interactive prompt is possible, which it is not if documents are piped in."""
    if sys.stdin is not None and is_terminal(sys.stdin) and is_terminal(sys.stderr):
        return
    if planned.ended_calls_total:
        raise HarmfulWrite(
            "this change would make the calls above fail, so it was not written. If that is intended, add --yes"
        )
    raise HarmfulWrite(
        f"this change may make calls fail that could not be checked ({planned.unverified_reason}), so it was not "
        "written. Retry later, or add --yes"
    )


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
