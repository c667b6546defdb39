"""Write a resource only if it has not changed: HTTP's preconditions (RFC 9110, 13.1) as flags.

    version=$(raftmesh get meshtimeout slow -o etag)
    raftmesh apply -f slow.yaml --if-match "$version"      rejected if it was changed since
    raftmesh apply -f slow.yaml --if-none-match '*'        rejected if it exists

The version of a resource is the log index at which it was last written; the ETag holds it.
"""

from __future__ import annotations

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


def expected_version(if_match: str, if_none_match: str | None, documents: int) -> int | None:
    """Return the version that the flags require of the only document, or None. Raises CommandError."""
    if if_match and if_none_match:
        raise CommandError("--if-match and --if-none-match are mutually exclusive")
    if not (if_match or if_none_match):
        return None
    version = version_of(if_match, "--if-match") if if_match else ABSENT
    if documents != 1:
        raise CommandError(f"--if-match and --if-none-match: require exactly one document, got {documents}")
    return version


def version_of(text: str, flag: str) -> int:
    """Parse a version, also in the form of an ETag header. Raises CommandError."""
    bare = text.strip().removeprefix("W/").strip('"')
    if not bare.isdecimal() or int(bare) < 1:
        raise CommandError(f"{flag} {text!r}: must be a version such as 42, as get -o etag prints it")
    return int(bare)
