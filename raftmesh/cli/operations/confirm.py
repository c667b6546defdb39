"""`raftmesh confirm`: shows the changes that wait for an operator, and releases them."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import click

from mesh.wording import some_of
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity.lost_rotations import LostRotation, lost_rotations, would_create
from raftmesh.cli.identity.returning import Return, returns_of
from raftmesh.cli.operations.multizone import zone_permissions
from raftmesh.cli.output import confirm_write, narration, show
from raftmesh.cli.parameters import DURATION, flag, output_option, pass_flags
from raftmesh.client.client import Client
from raftmesh_api.confirmations import Confirmed, HeldChange, HeldChangeList
from raftmesh_api.zones import LIST_ZONE_LINKS

_POLL_S = 0.5
_CA_KINDS = {"Mesh", "Secret"}
_NOT_YET_REPLACEABLE = (
    "a restored zone can be confirmed once it has connected and Global has noticed that the old cluster is gone, "
    "which takes up to a minute after a power loss; in that case, run this command again"
)


@dataclass(frozen=True)
class ConfirmFlags:
    """How a confirmation proceeds."""

    only_lists: bool = flag("--list", is_flag=True, help="only show the changes")
    yes: bool = flag("--yes", is_flag=True, help="do not ask for confirmation")
    wait_s: float = flag(
        "--timeout",
        type=DURATION,
        default="5m",
        help="how long to wait for each step of a CA rotation (default: 5m)",
    )
    force: bool = flag(
        "--force", is_flag=True, help="change the CA without waiting for proxies; connections may fail"
    )


@command()
@click.argument(
    "selectors",
    nargs=-1,
    metavar="[ID]...",
    help="ids, or their leading segments, such as zone/east (default: all)",
)
@pass_flags(ConfirmFlags)
@output_option()
@connection_options
def confirm(selectors: Sequence[str], flags: ConfirmFlags, output: str, connection: Connection) -> int:
    """Show the changes that wait for an operator, and release them."""
    if flags.only_lists and (flags.yes or flags.force):
        raise CommandError("--list: cannot be combined with --yes or --force")
    client = connection.client()
    by_id = {change.id: change for selector in selectors or [""] for change in client.held_changes(selector)}
    changes = tuple(by_id.values())
    if flags.only_lists:
        show(output, HeldChangeList(changes), *(list(_lines(changes)) or ["nothing is held"]))
        return 0
    with narration(output):
        outcome = _confirm(client, selectors, changes, flags)
    show(output, outcome or Confirmed())
    return 1 if outcome is None else 0


def _confirm(
    client: Client, selectors: Sequence[str], changes: Sequence[HeldChange], flags: ConfirmFlags
) -> Confirmed | None:
    """Show the plan, prompt the operator, and release the held changes. Returns None if the operator declines."""
    for line in _lines(changes):
        print(line)
    chosen = []
    for change in changes:
        if change.requires_id and not _is_named(change, selectors):
            print(f"{change.id} keeps waiting; to release it, run `raftmesh confirm {change.id}`")
        elif change.digest:
            chosen.append(change)
    ca_changes = _ca_changes(client, selectors, chosen, force=flags.force)
    if not chosen and not ca_changes:
        print("nothing to confirm")
        if any(selector.startswith("zone/") for selector in selectors):
            print(_NOT_YET_REPLACEABLE)
        return Confirmed()
    for line in _consequences(client, chosen, ca_changes):
        print(line)
    rotations = [] if flags.force else list(_lost_rotations(client, chosen))
    for rotation in rotations:
        print(
            f"mesh {rotation.mesh!r}: the zones keep their CAs; Global first replaces its MeshIdentity "
            f"{rotation.retired!r} with {rotation.current!r}"
        )
        if rotation.untrusted:
            print(f"  {some_of(rotation.untrusted)}: not trusted until you run `raftmesh mesh trust-zones`")
    if not confirm_write(flags.yes):
        return None
    if rotations:
        chosen = _catch_up(client, rotations, chosen, flags.wait_s)
    # All proxies trust both CAs before a zone gets Global's, so that no connection between zones fails.
    for ca_change in ca_changes:
        ca_change.trust(flags.wait_s, force=flags.force)
    outcome = client.confirm(*chosen)
    for ca_change in ca_changes:
        ca_change.finish(flags.wait_s, force=flags.force)
    print(f"confirmed: {some_of(outcome.confirmed)}" if outcome.confirmed else "done")
    if any(change.proxies for change in chosen):
        print("the changes are sent once proxies have had time to reconnect, at most 90 s after the start")
    if outcome.not_held:
        print(
            "not confirmed, because they changed or are no longer held: "
            f"{some_of(outcome.not_held)}; see `raftmesh confirm --list`"
        )
    return outcome


def _is_named(change: HeldChange, selectors: Sequence[str]) -> bool:
    """Return whether a selector names the change's zone or mesh, not merely its source."""
    if change.kind == "MeshTrust":
        # Repeating the confirmation of a restored zone must not withdraw the CA that its proxies use.
        return change.id in selectors
    return any("/" in selector and f"{change.id}/".startswith(f"{selector}/") for selector in selectors)


def _lines(changes: Sequence[HeldChange]) -> Iterator[str]:
    """Describe the changes. Those that read the same are shown once."""
    groups: dict[tuple[str, tuple[str, ...], int], list[HeldChange]] = {}
    for change in changes:
        groups.setdefault((change.message, change.diff, change.omitted), []).append(change)
    for (message, diff, omitted), group in groups.items():
        yield f"{some_of([change.id for change in group])}: {message}"
        if proxies := [name for change in group for name in change.proxies]:
            yield f"  {some_of(proxies)}"
        yield from (f"    {line}" for line in diff)
        if omitted:
            yield f"    and {omitted} more"


def _consequences(
    client: Client, chosen: Sequence[HeldChange], ca_changes: Sequence[Return]
) -> Iterator[str]:
    if admitted := {change.zone for change in chosen if change.reason == "takeover"}:
        for link in client.request(LIST_ZONE_LINKS).items:
            if link.zone in admitted:
                yield f"permissions of zone {link.zone}:"
                yield from (f"  {line}" for line in zone_permissions.lines(link.permissions))
        yield "a Kuma zone that has a token also needs `raftmesh zone allow ZONE --signing-keys`"
    for ca_change in ca_changes:
        yield f"mesh {ca_change.mesh!r}: all zones change to the CA that Global has, in three steps"
        yield "  if it was retired because it leaked, see `raftmesh docs operations/zones#after-a-restore` first"


def _lost_rotations(client: Client, chosen: Sequence[HeldChange]) -> Iterator[LostRotation]:
    """On Global, yield the rotations that this confirmation would undo in zones. Raises CommandError."""
    if not any(change.kind == "MeshIdentity" for change in chosen):
        return
    if client.call("GET", "/config").body.get("mode") != "global":
        return
    zones = {change.zone for change in chosen}
    held = [change for change in client.held_changes("zone") if change.zone in zones]
    for mesh in client.list("Mesh"):
        identities = client.list("MeshIdentity", mesh=mesh["name"])
        yield from lost_rotations(identities, client.list("MeshTrust", mesh=mesh["name"]), held)


def _catch_up(
    client: Client, rotations: Sequence[LostRotation], shown: Sequence[HeldChange], wait_s: float
) -> list[HeldChange]:
    """Repeat lost rotations, and return those of the shown changes that are still held. Raises CommandError."""
    for rotation in rotations:
        client.transact(rotation.operations, reason="repeats a rotation that the backup lacks")
    diffs = {change.id: set(change.diff) for change in shown if change.reason == "zone-differs"}
    deadline = time.monotonic() + wait_s
    # The writes release some changes, and so alter the digest of all others.
    while time.monotonic() < deadline:
        held = [change for change in client.held_changes("zone") if change.id in diffs]
        if not any(would_create(held, rotation.mesh, rotation.retired) for rotation in rotations):
            reviewed = [change for change in held if diffs[change.id].issuperset(change.diff)]
            return [change for change in shown if change.id not in diffs] + reviewed
        time.sleep(_POLL_S)
    raise CommandError(
        "Global has repeated the rotation, but not all zones have noticed yet; run the command again"
    )


def _ca_changes(
    client: Client, selectors: Sequence[str], chosen: Sequence[HeldChange], *, force: bool
) -> list[Return]:
    """Return the CA changes that belong to this confirmation. Raises CommandError if they cannot be done in steps."""
    links = client.request(LIST_ZONE_LINKS).items
    # A Kuma zone cannot hold differences, so it gets Global's CA as soon as it is taken over.
    raftmesh_zones = {link.zone for link in links if link.protocol == "events"}
    admitted = {change.zone for change in chosen if change.reason == "takeover"} - raftmesh_zones
    released = {change.zone for change in chosen if change.kind in _CA_KINDS and change.zone}
    selects_all_zones = not selectors or "zone" in selectors
    # Repeating an interrupted command finishes its CA change, although nothing is held any more.
    is_repeated = not chosen and any(selector.startswith("zone/") for selector in selectors)
    if not links or not (selects_all_zones or is_repeated or admitted or released):
        return []
    if client.call("GET", "/config").body.get("mode") != "global":
        if released and not force and any(link.roots and link.connected for link in links):
            raise CommandError(
                "the Mesh or its Secrets are held, so the zone may end up with a different CA from other zones; run "
                "this on Global, which changes it in steps, or here with --force"
            )
        return []
    ca_changes = returns_of(client, links)
    if selects_all_zones:
        return ca_changes
    if force:
        return []
    if is_repeated:
        return [ca_change for ca_change in ca_changes if not ca_change.zones]
    if any(ca_change.zones - released for ca_change in ca_changes):
        raise CommandError(
            "other zones hold the same CA; confirm all zones together, or this one with --force"
        )
    return ca_changes
