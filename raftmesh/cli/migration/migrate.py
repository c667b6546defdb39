"""`raftmesh migrate kuma --address URL`: copy the resources of a running Kuma, by its API, into this cluster.

First the plan: what is created, what is updated and how, what is skipped and why. Then, after confirmation,
transactions; then a report. Nothing is ever written to the source, and nothing is deleted here; running it
again copies what changed since. Exit status: 0 if everything that belongs to this control plane was copied,
3 if something could not be or does not work as before, 1 if it failed.
"""

from collections.abc import Iterator
from typing import Any

from mesh.resource import UNNAMED_ZONE
from raftmesh.cli.command import group
from raftmesh.cli.common import Connection, TargetConnection
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration import in_place, return_to_kuma, takeover
from raftmesh.cli.migration.initial_resources import superfluous_policies
from raftmesh.cli.migration.kuma import Inventory, at, take_inventory
from raftmesh.cli.migration.legacy.mesh import Difference
from raftmesh.cli.migration.reports import (
    INCOMPLETE,
    MigrateFlags,
    Result,
    is_incomplete,
    may_write,
    plan_lines,
    report_lines,
    result_of,
    settings_lines,
    settings_of,
)
from raftmesh.cli.migration.selection import plan, write
from raftmesh.cli.names import qualified_name
from raftmesh.cli.output import narration, print_coloured, show
from raftmesh.cli.parameters import output_option, pass_flags
from raftmesh.client.client import Client, reason_headers
from raftmesh.client.contexts import ControlPlane, address_of
from raftmesh_api.transactions import Delete


@group()
def migrate() -> None:
    """Copy another control plane into this one."""


@migrate.command()
@pass_flags(MigrateFlags)
@output_option(help="json, yaml: the plan for each resource, and the exit status", wide="text")
@pass_flags(TargetConnection, "connection")
def kuma(flags: MigrateFlags, output: str, connection: Connection) -> int:
    """Copy a running Kuma, by its HTTP API."""
    addresses, target = tuple(map(address_of, flags.addresses)), connection.client()
    if flags.in_place and flags.take_over:
        raise CommandError("--in-place: is for a zone, and cannot be combined with --global")
    if set(addresses) & set(target.addresses) and not (flags.in_place and flags.settings):
        raise CommandError("--address: the source is the target itself; expected the API of Kuma")
    if flags.output_dir and not flags.back:
        raise CommandError("--output-dir: requires --global --back")
    if not flags.take_over and (flags.follow or flags.back or flags.manifests or flags.translate):
        raise CommandError("--follow, --back, --manifests, --translate: require --global")
    reason_headers(flags.reason)
    source = Client(
        ControlPlane("source", addresses, flags.ca_cert_file, flags.skip_verify, token=flags.token)
    )
    run = return_to_kuma.copy_back if flags.back else takeover.take_over if flags.take_over else _copy
    with narration(output):
        result = (in_place.take_over_in_place if flags.in_place else run)(flags, source, target)
    show(output, result._asdict())
    return result.status


def _copy(flags: MigrateFlags, source: Client, target: Client) -> Result:
    inventory = take_inventory(source)
    present = settings_of(target, inventory)
    migration = plan(target, inventory)
    deletions = superfluous_policies(target, inventory)
    inventory.differences += _zone_differences(inventory, present)
    migration.only_here = [key for key in migration.only_here if key not in deletions]
    migration.replaced = [key for key in migration.replaced if key not in deletions]
    print(f"plan: from {inventory.product} ({inventory.mode}) at {source.addresses[0]}")
    for line in plan_lines(inventory, migration, verbose=flags.verbose):
        print_coloured(line)
    for key in deletions:
        print_coloured(f"delete {qualified_name(*key)}: a default policy that the source does not have")
    for line in settings_lines(inventory, present, flags.settings):
        print(line)
    writes = migration.of("create", "update")
    if not writes and not deletions:
        print("nothing to write")
        return result_of(INCOMPLETE if is_incomplete(inventory, migration) else 0, migration, deletions)
    if not may_write(flags, inventory, migration):
        return result_of(INCOMPLETE if is_incomplete(inventory, migration) else 0, migration, deletions)
    reason = flags.reason or f"migrated from {source.addresses[0]}"[:200]
    if deletions:
        target.transact([Delete(*key) for key in deletions], reason=reason, check_s=0)
    outcome = write(target, migration, reason)
    for line in report_lines(inventory, migration, outcome):
        print(line)
    if outcome.failed or outcome.differing:
        return result_of(1, migration, deletions)
    return result_of(INCOMPLETE if is_incomplete(inventory, migration) else 0, migration, deletions)


def _zone_differences(inventory: Inventory, settings: dict[str, Any]) -> Iterator[Difference]:
    """Yield a difference if the target, which has these settings, is a zone of another name than the source."""
    name = at(settings, "multizone", "zone").get("name")
    if inventory.mode == "zone" and inventory.zone not in ("", name):
        text = f"this one is {name}, so selectors and host names with the source's name would not match"
        if name == UNNAMED_ZONE:
            text += f"; run `raftmesh zone name {inventory.zone}` first"
        yield Difference("differs", f"zone {inventory.zone}", text)
