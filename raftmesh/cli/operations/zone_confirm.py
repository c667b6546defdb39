"""`raftmesh zone confirm`: shows what the links hold as a plan, and releases it (ADR 69).

If that gives zones another CA, they change to it in the steps of a rotation (ADR 39), so that no connection between
them fails: all proxies trust both CAs before the differences are released, and until all have new certificates.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click

from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import complete_names
from raftmesh.cli.operations import zone_permissions
from raftmesh.cli.output import confirm_write, narration, show
from raftmesh.cli.parameters import DURATION, TABLE, Decorator, Parsed, flag, output_option, pass_flags
from raftmesh.client.client import Client

if TYPE_CHECKING:
    from raftmesh.cli.identity.returning import Return

Document = Mapping[str, Any]


def _not_empty(text: str) -> str:
    """Reject an empty name, with which a token would be valid for every zone."""
    if not text:
        raise ValueError("must not be empty")
    return text


zone_argument = click.argument(
    "zone",
    type=Parsed("zone", _not_empty, None),
    shell_complete=complete_names("zone"),
    help="the name of the zone",
)
_kinds_argument = click.argument(
    "kinds", nargs=-1, metavar="[KIND]...", help="only the differences of these kinds"
)


def any_zone_argument(text: str) -> Decorator:
    """Add the optional argument ZONE, with this help."""
    return click.argument("zone", default="", shell_complete=complete_names("zone"), help=text)


@dataclass(frozen=True)
class ConfirmFlags:
    """How a confirmation proceeds."""

    yes: bool = flag("--yes", is_flag=True, help="do not ask for confirmation")
    wait_s: float = flag(
        "--timeout", type=DURATION, default="5m", help="for each step of a change of the CA (default: 5m)"
    )
    force: bool = flag(
        "--force", is_flag=True, help="change the CA without waiting for proxies; connections may fail"
    )


# --- the plan --------------------------------------------------------------------------------


def sides(link: Document) -> Iterator[tuple[str, list[Document]]]:
    """Where differences are held, and which; without deletions that are confirmed and about to be done."""
    allowed = link["allowedDeletions"]
    own = [
        each for each in link["held"] if each.get("changed") or each["deleted"] > allowed.get(each["kind"], 0)
    ]
    for side, held in (("here", own), ("by the peer", link.get("heldByPeer", []))):
        if held:
            yield side, held


def count_of(link: Document) -> int:
    """Return the number of differences that both sides hold."""
    return sum(each["deleted"] + each.get("changed", 0) for _, held in sides(link) for each in held)


def plan_lines(link: Document) -> Iterator[str]:
    """Yield what a confirmation would do. It names fields but no values, so it has no secrets."""
    for side, held in sides(link):
        yield f"  held {side} (- delete, ~ change, + create):"
        for hold in held:
            lines = [*(f"- {name}" for name in hold["names"]), *hold.get("changes", ())]
            yield from (f"    {line[:2]}{hold['kind']} {line[2:]}" for line in lines)
            if (more := hold["deleted"] + hold.get("changed", 0) - len(lines)) > 0:
                yield f"      and {more} more of the kind {hold['kind']}"
            if any("-token-revocations" in line for line in lines):
                yield "      tokens that were revoked would be valid again; revoke them again first"


# --- the commands ----------------------------------------------------------------------------


@command()
@any_zone_argument("only this zone (default: all)")
@_kinds_argument
@pass_flags(ConfirmFlags)
@output_option(TABLE)
@connection_options
def confirm(
    zone: str, kinds: Sequence[str], flags: ConfirmFlags, output: str, connection: Connection
) -> None:
    """Show what is held after a restore, a loss or a takeover, and release it."""
    with narration(output):
        zones = _confirm(connection.client(), zone, kinds, flags)
    show(output, {"confirmed": zones})


@command()
@zone_argument
@_kinds_argument
@pass_flags(ConfirmFlags)
@output_option(TABLE)
@connection_options
def take_over(
    zone: str, kinds: Sequence[str], flags: ConfirmFlags, output: str, connection: Connection
) -> None:
    """Do the same as `confirm`, also for a zone that has not connected yet."""
    with narration(output):
        zones = _confirm(connection.client(), zone, kinds, flags, takes_over=True)
    show(output, {"confirmed": zones})


@command()
@zone_argument
@_kinds_argument
@pass_flags(ConfirmFlags)
@output_option(TABLE)
@connection_options
def allow_deletions(
    zone: str, kinds: Sequence[str], flags: ConfirmFlags, output: str, connection: Connection
) -> None:
    """Do the same as `confirm`, without a question if only deletions are held."""
    with narration(output):
        zones = _confirm(connection.client(), zone, kinds, flags, asks_for_deletions=False)
    show(output, {"confirmed": zones})


def _confirm(
    client: Client,
    zone: str,
    kinds: Sequence[str],
    flags: ConfirmFlags,
    *,
    takes_over: bool = False,
    asks_for_deletions: bool = True,
) -> list[str]:
    """Return the zones that were confirmed. Raises CommandError if the plan has changed, or a step takes too long.

    takes_over: also if the zone has not asked for it yet.
    """
    is_global = client.call("GET", "/config").body.get("mode") == "global"
    if takes_over and not is_global:
        raise CommandError("this is not a global control plane; give the address of Global with --cp-address")
    every = list(client.items("/zone-links"))
    chosen = [each for each in every if zone in ("", each["zone"])]
    if zone and not chosen and not takes_over:
        raise CommandError(f"there is no zone {zone}; see `raftmesh zone status`")
    holding = [each for each in chosen if any(is_global or side == "here" for side, _ in sides(each))]
    # A zone that waits is only let in by name, unless it merely waits because Global was restored.
    waiting = [each for each in chosen if each["awaitsTakeover"] and (zone or each["connected"])]
    zones = [zone] if takes_over else [each["zone"] for each in waiting]
    returns = _returns(client, zone, kinds, every, holding, is_global=is_global, force=flags.force)
    if not holding and not zones and not returns:
        print("nothing to confirm")
        return []
    _print_plan(client, chosen, zones, returns)
    only_deletes = not zones and not any(
        each.get("changed") for link in holding for _, held in sides(link) for each in held
    )
    if (asks_for_deletions or not only_deletes) and not confirm_write(flags.yes):
        return []
    for returning in returns:
        returning.trust(flags.wait_s, force=flags.force)
    for name in zones:
        client.call("PUT", _path(name, "/takeover"), body={})
    for link in holding:
        body = {"plan": link["plan"]} if "plan" in link else {}
        client.call(
            "PUT",
            _path(link["zone"], "/confirmation"),
            body=body | ({"kinds": kinds} if kinds else {}),
        )
    for returning in returns:
        returning.finish(flags.wait_s, force=flags.force)
    names = sorted({*zones, *(link["zone"] for link in holding)})
    print(f"confirmed: {', '.join(names)}" if names else "done")
    return names


def _returns(
    client: Client,
    zone: str,
    kinds: Sequence[str],
    every: Sequence[Document],
    holding: Sequence[Document],
    *,
    is_global: bool,
    force: bool,
) -> list[Return]:
    """The changes of CAs that belong to this confirmation. Raises CommandError if they cannot be done in steps."""
    from raftmesh.cli.identity.returning import (
        returns_of,  # slow to import, and `zone status` does not need it
    )

    if kinds and not {"Mesh", "Secret"} & set(kinds):
        return []
    named = [each for each in every if each["zone"] == zone]
    if not holding and any(each["awaitsTakeover"] and each["language"] == "events" for each in named):
        return []  # once it is let in, it holds another CA by itself
    if not is_global:
        if not force and any(link.get("roots") and link["connected"] for link in holding):
            raise CommandError(
                "the Mesh or its Secrets are held, so the zone may end up with a different CA from other zones; run "
                "this on Global, which changes it in steps, or here with --force"
            )
        return []
    returns = returns_of(client, every)
    if zone and not force and any(each.zones - {zone} for each in returns):
        raise CommandError(
            "other zones hold the same CA; confirm all zones together, or this one with --force"
        )
    return [] if zone and force else returns


def _print_plan(
    client: Client, links: Sequence[Document], zones: Sequence[str], returns: Sequence[Return]
) -> None:
    for link in links:
        waits = [f"  {link['awaitsTakeover']}"] if link["awaitsTakeover"] else []
        if waits and link["zone"] in zones:
            waits += (f"  {line}" for line in zone_permissions.lines(link["permissions"]))
        elif waits:
            waits.append("  it keeps waiting until it is confirmed by name")
        if lines := [*waits, *plan_lines(link)]:
            print(f"zone {link['zone']}:", *lines, sep="\n")
    for returning in returns:
        print(f"mesh {returning.mesh!r}: all zones change to the CA that Global has, in three steps")
        print(
            "  if it was retired because it leaked, see `raftmesh docs operations/zones#after-a-restore` first"
        )
    if zones:
        meshes = ", ".join(str(each["name"]) for each in client.items("/meshes")) or "none"
        print(
            f"Warning: {', '.join(zones)} will delete every mesh that this Global lacks, with everything in it, "
            f"and the policies and keys that it lacks. The meshes here ({meshes}) replace those of the same name, "
            "with their mTLS settings. A zone of Kuma that has a token also needs "
            "`raftmesh zone allow ZONE --signing-keys`.",
            file=sys.stderr,
        )


def _path(zone: str, last: str) -> str:
    return f"/zone-links/{quote(zone, safe='')}{last}"
