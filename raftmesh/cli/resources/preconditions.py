"""Write a resource only if it has not changed: HTTP's preconditions (RFC 9110, 13.1) as flags.

    version=$(raftmesh get meshtimeout slow -o etag)
    raftmesh apply -f slow.yaml --if-match "$version"      rejected if it was changed since
    raftmesh apply -f slow.yaml --if-none-match '*'        rejected if it exists

The version of a resource is the log index at which it was last written; the ETag holds it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from raftmesh.cli.errors import CommandError

ABSENT = 0  # the version of a resource that does not exist


if_match_option = click.option(
    "--if-match",
    default="",
    metavar="VERSION",
    help="only if the resource still has this version (see get -o etag)",
)
if_none_match_option = click.option(
    "--if-none-match", type=click.Choice(("*",)), help="only if the resource does not exist yet"
)


def expected(if_match: str, if_none_match: str | None) -> Mapping[str, int]:
    """The precondition of an operation: `{"ifVersion": n}`, or {}. Raises CommandError."""
    if if_match and if_none_match:
        raise CommandError("--if-match and --if-none-match exclude each other")
    if if_none_match:
        return {"ifVersion": ABSENT}
    return {"ifVersion": version_of(if_match, "--if-match")} if if_match else {}


def version_of(text: str, flag: str) -> int:
    """Parse a version, also in the form of an ETag header. Raises CommandError."""
    bare = text.strip().removeprefix("W/").strip('"')
    if not bare.isdecimal() or int(bare) < 1:
        raise CommandError(f"{flag} {text!r}: must be a version such as 42, as get -o etag prints it")
    return int(bare)


def conditions(operations: list[dict[str, Any]], wanted: Mapping[str, int]) -> list[dict[str, Any]]:
    """Add the precondition of the flags to the operation; only one document can have one. Raises CommandError."""
    if wanted and len(operations) != 1:
        raise CommandError(
            f"--if-match and --if-none-match: require exactly one document, got {len(operations)}"
        )
    return [{**operation, **wanted} for operation in operations]
