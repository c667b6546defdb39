"""`raftmesh migrate kuma --global`: take over a running Kuma global, with its zones.

    1. the plan: resources, keys and tokens of Global, the id of the cluster, and what the zones have sent to it
    2. after confirmation, all of it is written here; the source is not changed, and its zones notice nothing
    3. the zones move one by one: each gets the address of this Global, is restarted, and sends its resources itself

Every run shows where each zone is, and what to do next. A run that was interrupted is repeated: it writes what is
missing. A zone returns when it gets its old address back; `--back` prepares the source for that.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple

from mesh.resource import POLICY_ROLE, PRODUCER, ResourceKey
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.global_source import GlobalInventory, read_global
from raftmesh.cli.migration.initial_resources import superfluous
from raftmesh.cli.migration.manifests import add_manifests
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
from raftmesh.cli.migration.selection import Migration, Outcome, is_user_key, plan, write
from raftmesh.cli.migration.zone_copies import Copied, copy_zones
from raftmesh.cli.migration.zone_moves import Move, moves_of, next_lines, zone_address, zone_lines
from raftmesh.cli.names import qualified_name
from raftmesh.cli.output import pluralize, print_coloured
from raftmesh.client.client import Client, reason_headers
from raftmesh_api.transactions import Delete
from raftmesh_api.zones import CHANGE_PERMISSIONS, LIST_ZONE_LINKS, SET_CLUSTER_ID, TAKE_OVER_ZONE, ClusterId

FOLLOW_INTERVAL_S = 5.0


class Takeover(NamedTuple):
    """The plan for taking over a global control plane.

    The write order is: deletions, resources, the cluster ID, the zones' copies, and the user token signing keys.

    Attributes:
        found: The source's inventory.
        made: The plan for Global's own resources.
        deletions: The target's default resources that the source does not have.
        cluster_id: The new cluster ID; "" if it does not change.
        address: The URL at which zones reach the target.
    """

    found: GlobalInventory
    made: Migration
    moves: Sequence[Move]
    deletions: Sequence[ResourceKey]
    cluster_id: str
    address: str

    @property
    def copies(self) -> dict[str, list[dict[str, Any]]]:
        """The resources to copy, by zone, for the zones whose state is newer at the source."""
        return {
            move.zone: self.found.copies.get(move.zone, []) for move in self.moves if move.newest_is_there
        }

    @property
    def is_complete(self) -> bool:
        """Whether all zones have moved. What differs from the source since then was changed here, and stays."""
        return bool(self.moves) and all(move.connected_here for move in self.moves)

    @property
    def not_admitted(self) -> list[str]:
        """Zones that this control plane does not admit yet, as they have no token."""
        if self.found.requires_tokens:
            return []
        return [move.zone for move in self.moves if not move.without_token and not move.connected_here]


def take_over(flags: MigrateFlags, source: Client, target: Client) -> Result:
    """Show the plan, write what is confirmed, and show how to move the zones."""
    inventory = read_global(source, translates=flags.translate)
    if flags.manifests:
        add_manifests(inventory, flags.manifests)
    settings = settings_of(target, inventory.own)
    if inventory.is_alone and _other_zones(inventory, target):  # their zone tokens must stay valid
        inventory.own.documents = [
            document for document in inventory.own.documents if document["type"] != "GlobalSecret"
        ]
    migration = plan(target, inventory.own)
    takeover = _planned(inventory, migration, target, settings)
    if inventory.is_alone:
        _require_no_conflict(takeover, target)
    _print_plan(flags, takeover, settings, source.addresses[0])
    if denied := sorted({"Secret", "GlobalSecret"} & inventory.own.denied.keys()):
        raise CommandError(
            f"--token: the source denies access to {' and '.join(denied)}, without which the zones would lose their "
            "keys and CAs; use the token of an administrator, or --manifests"
        )
    status = INCOMPLETE if is_incomplete(inventory.own, migration) else 0
    if takeover.is_complete:
        print("\n".join(next_lines(takeover.moves, takeover.address)))
        return result_of(status, migration, takeover.deletions)
    if not may_write(flags, inventory.own, migration):
        return result_of(status, migration, takeover.deletions)
    reason = flags.reason or f"taken over from {source.addresses[0]}"[:200]
    outcome, copied = _write(target, takeover, reason)
    for line in chain(report_lines(inventory.own, migration, outcome), _copied_lines(copied)):
        print(line)
    if outcome.failed or copied.problems:
        return result_of(1, migration, takeover.deletions)
    for zone in takeover.not_admitted:
        print(
            f"next: admit zone {zone}, which has no token: raftmesh zone allow {zone} --without-token --from CIDR"
        )
    for line in next_lines(takeover.moves, takeover.address, is_alone=inventory.is_alone):
        print(line)
    if flags.follow:
        _follow(source, target, reason_headers(reason))
    return result_of(status, migration, takeover.deletions)


def _print_plan(flags: MigrateFlags, takeover: Takeover, settings: dict[str, Any], address: str) -> None:
    inventory, own = takeover.found, takeover.found.own
    print(
        f"plan: from {own.product} ({'a zone without a Global' if inventory.is_alone else 'global'}) at {address}"
    )
    for line in chain(plan_lines(own, takeover.made, verbose=flags.verbose), _zone_plan_lines(takeover)):
        print_coloured(line)
    if not inventory.is_alone:  # a standalone zone keeps its settings
        for line in settings_lines(own, settings, flags.settings):
            print(line)
    elif flags.settings or flags.follow:
        raise CommandError("--settings, --follow: the source must be a global control plane")


def _planned(
    inventory: GlobalInventory, migration: Migration, target: Client, settings: Mapping[str, Any]
) -> Takeover:
    index = target.call("GET", "/").body
    is_same = not inventory.cluster_id or index.get("clusterId") == inventory.cluster_id
    deletions = list(superfluous(target, inventory.own))
    if inventory.is_alone:  # it needs Global's hostname generators, and other zones may use the rest
        is_first = not _other_zones(inventory, target)
        deletions = [key for key in deletions if is_first and key.kind != "HostnameGenerator"]
    migration.only_here = [
        key for key in migration.only_here if key not in deletions and key.mesh not in _meshes(deletions)
    ]
    migration.replaced = [key for key in migration.replaced if key not in deletions]
    return Takeover(
        inventory,
        migration,
        moves_of(inventory, target),
        deletions,
        "" if is_same else inventory.cluster_id,
        zone_address(target, settings),
    )


def _other_zones(inventory: GlobalInventory, target: Client) -> list[str]:
    """The zones that this control plane has served, besides those of the source."""
    links = target.request(LIST_ZONE_LINKS).items
    return [link.zone for link in links if link.zone not in inventory.zones and not link.awaits_takeover]


def _require_no_conflict(takeover: Takeover, target: Client) -> None:
    """Raise CommandError if a standalone zone would replace the meshes or keys that other zones use."""
    changed = [item.key for item in takeover.made.of("update")]
    if changed and (zones := _other_zones(takeover.found, target)):
        raise CommandError(
            f"{changed[0].kind} {changed[0].name} differs here, and the zones {', '.join(zones)} use it; copying it "
            "would replace their mesh or its keys. Move the services of the source to a mesh of another name first"
        )


def _meshes(keys: Sequence[ResourceKey]) -> set[str]:
    return {key.name for key in keys if key.kind == "Mesh"}


def _zone_plan_lines(takeover: Takeover) -> Iterator[str]:
    """The part of the plan that concerns the zones."""
    for key in takeover.deletions:
        yield f"delete {qualified_name(*key)}: created at the first start of this control plane; the source has none"
    if takeover.cluster_id:
        yield f"update the id of the cluster, which the zones know: {takeover.cluster_id}"
    for zone, documents in takeover.copies.items():
        count = pluralize(len(documents), "resource")
        yield f"copy {count} of zone {zone}, which the other zones need until it connects here"
    if zones := [move.zone for move in takeover.moves if not move.connected_here]:
        yield f"take over these zones, which then get the keys and CAs of all meshes: {', '.join(zones)}"
    if refused := takeover.made.of("refuse"):
        yield (
            f"zones will delete {pluralize(len(refused), 'resource')} when they move, which cannot be "
            "copied (see above); correct "
            "them at the source first"
        )
    for zone in (move.zone for move in takeover.moves if _has_producers(takeover, move.zone)):
        yield f"zone {zone} has producer policies and keeps that right (`raftmesh zone allow --producer-policies`)"
    yield from zone_lines(takeover.moves)


def _has_producers(takeover: Takeover, zone: str) -> bool:
    copies = takeover.found.copies.get(zone, ())
    return any((copy.get("labels") or {}).get(POLICY_ROLE) == PRODUCER for copy in copies)


def _copied_lines(copied: Copied) -> Iterator[str]:
    yield f"zones: {pluralize(copied.changed, 'resource')} copied"
    yield from (f"failed: {problem}" for problem in copied.problems)


# --- writing ------------------------------------------------------------------------------


def _write(target: Client, takeover: Takeover, reason: str) -> tuple[Outcome, Copied]:
    """Write everything. The keys of users' tokens come last, since they may invalidate the caller's token."""
    if takeover.deletions:
        target.transact([Delete(*key) for key in takeover.deletions], reason=reason)
    items = takeover.made.items
    first = write(target, Migration([i for i in items if not is_user_key(i.operation)]), reason)
    if first.failed:
        return first, Copied(0, ())
    headers = reason_headers(reason)
    if takeover.cluster_id:
        target.request(SET_CLUSTER_ID, ClusterId(takeover.cluster_id), headers=headers)
    copied = copy_zones(target, takeover.copies, headers)
    for move in takeover.moves:
        permissions: dict[str, Any] = {"signingKeys": True} if move.needs_signing_keys else {}
        if takeover.found.own_secrets and move.there.is_kuma:
            permissions["ownSecrets"] = takeover.found.own_secrets
        if _has_producers(takeover, move.zone):
            permissions["producerPolicies"] = True
        if permissions:
            target.request(CHANGE_PERMISSIONS, permissions, zone=move.zone, headers=headers)
        target.request(TAKE_OVER_ZONE, zone=move.zone, headers=headers)
    last = write(target, Migration([i for i in items if is_user_key(i.operation)]), reason)
    written, transactions = first.written + last.written, first.transactions + last.transactions
    return Outcome(written, transactions, last.failed, first.differing), copied


def _follow(source: Client, target: Client, headers: Mapping[str, str]) -> None:
    """Keep copying the resources of the zones still at the source, until all zones are connected to the target.

    Prints the zones' connection states and any errors whenever they change. Global's own resources are only copied by
    the next run, after it has shown them.
    """
    shown: list[str] = []
    while True:
        try:
            inventory = read_global(source)
            moves = moves_of(inventory, target)
            behind = {
                move.zone: inventory.copies.get(move.zone, []) for move in moves if move.newest_is_there
            }
            problems = copy_zones(target, behind, headers).problems
        except CommandError as error:
            moves, problems = [], (f"{' '.join(str(error).split())}; trying again",)
        lines = [*zone_lines(moves), *problems]
        if lines != shown:
            print("\n".join(lines), flush=True)
            shown = lines
        if moves and all(move.connected_here for move in moves):
            return
        time.sleep(FOLLOW_INTERVAL_S)
