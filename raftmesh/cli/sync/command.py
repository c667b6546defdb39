"""`raftmesh sync DIR`: write what a folder declares, delete what it no longer declares, and report drift.

Everything is read at one log index, and the transaction is refused if one of its resources was written after it.
"""

import os
import re
import secrets
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

import click
import msgspec

from mesh.resource import SYNC_DIGEST, SYNC_KEY, ResourceKey
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import describe_key
from raftmesh.cli.output import Progress, narration, print_coloured, printable, warn
from raftmesh.cli.parameters import PATH, output_option, pass_flags, reason_option
from raftmesh.cli.resources.apply import in_batches_option
from raftmesh.cli.resources.documents import Input, duplicates, read_input, var_option, variables
from raftmesh.cli.resources.locations import locate_errors
from raftmesh.cli.resources.plan import CHANGES, checking, print_plan
from raftmesh.cli.resources.writing.batches import batches
from raftmesh.cli.resources.writing.confirmation import confirm_harm
from raftmesh.cli.resources.writing.safeguards import Safeguards, safeguard_options
from raftmesh.cli.sync import ownership
from raftmesh.cli.sync.comparison import Consent, Declared, Difference, compare
from raftmesh.cli.sync.ownership import OWNER
from raftmesh.client.client import Client, reason_headers
from raftmesh.client.errors import Conflict
from raftmesh_api.transactions import Operation, Plan, Result, Written
from raftmesh_api.transport.limits import TRANSACTION_DOCUMENTS_MAX
from raftmesh_api.transport.user_files import read_text

NAME_FILE = ".raftmesh-sync"
_DIGEST_PATHS = (f"labels.{SYNC_DIGEST}", f"labels.{SYNC_KEY}")
_NAME = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9._-]{0,61}[A-Za-z0-9])?")  # the value of a label


@command()
@click.argument("folder", metavar="DIR", type=PATH, help="the folder; its subfolders are also read")
@click.option(
    "--name",
    default="",
    help=f"the name of the folder (default: that in DIR/{NAME_FILE}, which the first sync creates)",
)
@var_option
@click.option("--dry-run", "is_dry_run", is_flag=True, help="show the plan and the drift, and write nothing")
@click.option(
    "--check", is_flag=True, help=f"like --dry-run, but exit with status {CHANGES} if anything differs"
)
@pass_flags(Consent)
@in_batches_option
@safeguard_options
@reason_option
@output_option()
@connection_options
def sync(
    folder: Path,
    name: str,
    pairs: Sequence[str],
    is_dry_run: bool,
    check: bool,
    flags: Consent,
    in_batches: bool,
    safeguards: Safeguards,
    reason: str,
    output: str,
    connection: Connection,
) -> int:
    """Make the control plane match a folder, all or nothing.

    The folder owns the resources that it wrote. Only these are updated, or deleted when their documents are gone.
    """
    safeguards.refuse_guard_with({"--dry-run": is_dry_run, "--check": check, "--in-batches": in_batches})
    if not folder.is_dir():
        raise CommandError(f"{folder}: is not a directory")
    known_name, is_writing = _name_of(folder, name), not (is_dry_run or check)
    name = known_name or _new_name(folder)
    _check_is_whole(folder, name)
    reason_headers(reason := ownership.reason_of(name, reason))
    given = read_input(
        [str(folder)],
        variables(pairs),
        recursive=True,
        allow_empty=flags.allow_mass_deletion,
    )
    client, declared = connection.client(), _declared(given, name)
    with Progress() as progress:
        progress.show(f"comparing {len(declared)} resources")
        difference = compare(client, name, given, declared, flags)
    transactions = list(batches(difference.operations.items()))
    if len(transactions) > 1 and not in_batches:
        raise CommandError(
            f"{len(difference.operations)} changes do not fit in one transaction ({TRANSACTION_DOCUMENTS_MAX} "
            "resources, 4 MiB); nothing was written. Sync them in steps, or use --in-batches, which is not atomic"
        )
    results: list[Result] = []
    guard = None
    with narration(output):
        _print_drift(difference)
        for transaction in transactions:
            planned = _plan(client, dict(transaction), declared)
            results += planned.results
            if is_writing:
                confirm_harm(planned, safeguards.yes)
                if not known_name:
                    known_name = _save_name(folder, name)
                operations = [operation for _, operation in transaction]
                guard = _write(client, operations, planned, reason, difference.index, safeguards).guard
    drift = [
        {"type": key.kind, "mesh": key.mesh, "name": key.name, "detail": what}
        for key, what in difference.drift.items()
    ]
    document = {"name": name, "written": is_writing and bool(results), "results": results, "drift": drift}
    summary = f"{known_name or folder}: {_counts(results, len(declared))}{'' if is_writing else ' (dry run)'}"
    status = safeguards.report(client, guard, output, document, [summary], declared.keys())
    return CHANGES if check and (results or difference.retained) else status


def _print_drift(difference: Difference) -> None:
    for key, what in difference.drift.items():
        print_coloured(printable(f"drift: {describe_key(key)} was {what}"))
    for key in difference.retained:
        remedy = (
            f"to delete it with all that it contains, run `raftmesh delete {key.kind.lower()} {key.name}`"
        )
        warn(f"{describe_key(key)} is no longer in the folder, but sync does not delete it; {remedy}")


def _counts(results: Sequence[Result], declared: int) -> str:
    counts = Counter(result.outcome for result in results if not result.implied)
    counts["unchanged"] = declared - counts["created"] - counts["updated"]
    return ", ".join(
        f"{counts[outcome]} {outcome}" for outcome in ("created", "updated", "deleted", "unchanged")
    )


# --- the folder ------------------------------------------------------------------------------


def _name_of(folder: Path, name: str) -> str:
    """Return the name of --name or of the folder's file; "" if there is neither. Raises CommandError."""
    source, file = "--name", folder / NAME_FILE
    if not name:
        if not os.path.lexists(file):
            return ""
        lines = read_text(file, f"{file}: cannot be read", CommandError).splitlines()
        source, name = str(file), " ".join(line for line in lines if not line.startswith("#")).strip()
    if not _NAME.fullmatch(name):
        raise CommandError(
            f"{source}: must be a name of at most 63 letters, digits, dots, dashes and underscores"
        )
    return name


def _check_is_whole(folder: Path, name: str) -> None:
    """Raise CommandError if this is only a subfolder of the synced folder, whose other resources would be deleted."""
    for parent in folder.resolve().parents:
        if os.access(parent / NAME_FILE, os.R_OK) and _name_of(parent, "") == name:
            raise CommandError(f"{folder}: is only a part of the folder {name}; sync {parent} instead")


def _new_name(folder: Path) -> str:
    """Return a unique sync name: the directory's name with a random suffix."""
    stem = re.sub(r"[^a-z0-9]+", "-", folder.resolve().name.lower())[:40].strip("-")
    return f"{stem or 'folder'}-{secrets.token_hex(3)}"


def _save_name(folder: Path, name: str) -> str:
    file = folder / NAME_FILE
    try:
        with file.open("x") as opened:
            opened.write(
                f"# `raftmesh sync` owns the resources whose label {OWNER} has this value.\n{name}\n"
            )
    except OSError as error:
        raise CommandError(f"{file}: cannot be created: {error.strerror}; use --name") from None
    print(f"saved the folder's name in {file}; add this file to version control")
    return name


def _declared(given: Input, name: str) -> Declared:
    writable = given.writable()
    if sentence := next(duplicates(writable), ""):
        raise CommandError(sentence)
    return {resource.key: ownership.with_owner(resource, document, name) for resource, document in writable}


# --- writing ---------------------------------------------------------------------------------


def _plan(client: Client, transaction: Mapping[ResourceKey, Operation], declared: Declared) -> Plan:
    """Print and return what a transaction changes, without the digests."""
    with locate_errors(operations := list(transaction.values())), checking():
        planned = client.plan(operations)
    results = [
        msgspec.structs.replace(
            result, changes=tuple(change for change in result.changes if change.path not in _DIGEST_PATHS)
        )
        for result in planned.results
        if result.outcome != "unchanged"
    ]
    planned = msgspec.structs.replace(planned, results=tuple(results))
    print_plan(planned, declared)
    return planned


def _write(
    client: Client,
    operations: Sequence[Operation],
    planned: Plan,
    reason: str,
    index: int,
    safeguards: Safeguards,
) -> Written:
    try:
        return safeguards.transact(client, operations, planned, reason, if_unchanged_since=index)
    except Conflict as error:
        if safeguards.guard_s and error.status == 409:
            raise  # another guard watches the resource, and the error says so
        raise CommandError(
            f"{error}\nThe resource was changed during the sync, so this plan was not written; run it again"
        ) from None
