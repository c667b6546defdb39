"""`raftmesh zone`: connect zones with Global, and see and change the state of their links.

Each command goes to any replica: `join`, `status` and `confirm` to either side, the others to Global.
"""

import sys
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from urllib.parse import quote

import click
import msgspec

from mesh.formats.durations import format_s
from raftmesh.cli.command import group
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import complete_names, qualified_name
from raftmesh.cli.operations.multizone import zone_permissions
from raftmesh.cli.operations.multizone.zone_name import name_command
from raftmesh.cli.operations.multizone.zone_permissions import PermissionFlags
from raftmesh.cli.output import pluralize, show
from raftmesh.cli.parameters import LIFETIME, TABLE, output_option, pass_flags, yes_option
from raftmesh.cli.resources.writing.confirmation import check_write
from raftmesh.cli.tables import age, table
from raftmesh.client.client import Client
from raftmesh.client.errors import NotFound
from raftmesh_api.transactions import Delete
from raftmesh_api.zones import (
    CHANGE_PERMISSIONS,
    CREATE_ZONE_JOIN_TOKEN,
    GET_ZONE_LINK,
    LIST_ZONE_LINKS,
    HeldDifferences,
    ZoneJoinTokenRequest,
    ZoneLink,
)

TOKEN_VALID_FOR = "365d"
COLUMNS = ("ZONE", "STATE", "SINCE", "PEER", "VERSION", "SENT", "BEHIND", "RECEIVED", "NOT COPIED", "HELD")


zone_argument = click.argument("zone", shell_complete=complete_names("zone"), help="the name of the zone")


@group("zone")
def zone_group() -> None:
    """Connect zones with the global control plane, and show their state."""


zone_group.add_lazy_command("join", "operations.multizone.zone_join:join")
zone_group.add_lazy_command("leave", "operations.multizone.zone_join:leave")
zone_group.add_command(name_command)


def _global(connection: Connection) -> Client:
    """Return a client for Global. Raises CommandError if it is a zone, where the command would have no effect."""
    client = connection.client()
    if (mode := client.call("GET", "/config").body.get("mode")) != "global":
        raise CommandError(
            f"this is not a global control plane (mode: {mode}); start one with "
            "`RAFTMESH_MODE=global raftmesh cp run`, or give the address of a running one with --cp-address"
        )
    return client


# --- showing ---------------------------------------------------------------------------------


@zone_group.command()
@click.argument(
    "zone", default="", shell_complete=complete_names("zone"), help="only this zone, with all details"
)
@output_option((*TABLE, "name"))
@connection_options
def status(zone: str, output: str, connection: Connection) -> int:
    """Show the links between zones and Global, as either side sees them.

    The exit status is 1 if a link needs attention: it is not connected, waits, holds differences or has refusals.
    """
    client = connection.client()
    links = [client.request(GET_ZONE_LINK, zone=zone)] if zone else client.request(LIST_ZONE_LINKS).items
    if output != "table":
        show(output, links[0] if zone else links, *(link.zone for link in links))
    elif zone:
        print("\n".join(details(links[0], datetime.now(UTC))))
    elif links:
        sys.stdout.write(table(COLUMNS, [row(link, datetime.now(UTC)) for link in links]))
    else:
        print("there are no links with zones; `raftmesh zone join` connects a zone with Global")
    for link in links if output == "table" else ():
        for warning in warnings(link):
            print(f"Warning: {link.zone}: {warning}", file=sys.stderr)
    return 1 if any(not link.connected or any(warnings(link)) for link in links) else 0


def row(link: ZoneLink, now: datetime) -> tuple[str, ...]:
    """Return a link's table row. A Kuma peer has no log positions, so its row shows resource counts instead."""
    behind = f"{link.lag_events} ({link.lag_seconds:.1f} s)" if link.lag_events else "-"
    with_positions = link.language == "events"
    sent, received = (
        (link.sent_position, link.received_position) if with_positions else (link.sent, link.received)
    )
    return (
        link.zone,
        _state(link),
        age(link.since, now),
        link.peer or "-",
        link.peer_version or "-",
        str(sent),
        behind,
        str(received),
        str(link.withheld + link.refused),
        str(_held_count(link)),
    )


def _state(link: ZoneLink) -> str:
    if link.awaits_takeover:
        return "awaits takeover"
    return "connected" if link.connected else "not connected"


def details(link: ZoneLink, now: datetime) -> Iterator[str]:
    """Everything about one link, one fact a line."""
    state = _state(link)
    yield f"zone:        {link.zone}"
    yield f"state:       {state}, for {age(link.since, now)}" if link.since else f"state:       {state}"
    yield f"peer:        {link.peer or '-'} {link.peer_version}".rstrip()
    yield f"replica:     {link.replica or '-'}"
    if link.address:  # only Global knows it, and the permissions
        yield f"address:     {link.address}"
        yield from zone_permissions.lines(link.permissions)
    if link.token_expires:
        renewal = "the zone renews it" if link.token_renews else "replace it before that"
        yield f"token:       expires {datetime.fromtimestamp(link.token_expires, UTC):%Y-%m-%d %H:%M} UTC; {renewal}"
    if link.language == "events":
        positions = f"position {link.sent_position}, acknowledged {link.acknowledged_position}"
        yield f"sent:        {link.sent} events, {positions}"
        yield f"received:    {link.received} events, position {link.received_position}"
    else:
        yield f"sent:        {link.sent} resources"
        yield f"received:    {link.received} resources"
    yield f"behind:      {link.lag_events} events, {link.lag_seconds:.1f} s"
    yield f"not copied:  {link.withheld} withheld, {link.refused} refused"
    for problem in link.problems:
        side = "the peer: " if problem.side == "peer" else ""
        yield f"  {qualified_name(problem.kind, problem.mesh, problem.name)}: {side}{problem.reason}"
    yield f"held:        {pluralize(_held_count(link), 'difference')}"
    yield from _held_lines(link)


def warnings(link: ZoneLink) -> Iterator[str]:
    """Yield a warning for each condition of a zone link that needs the operator's attention."""
    if link.awaits_takeover:
        yield link.awaits_takeover
    elif not link.connected and link.last_error:
        yield link.last_error
    elif link.connected and link.notice:
        yield link.notice
    if link.refused:
        yield f"{link.refused} resources were refused; `raftmesh zone status {link.zone}` has the reasons"
    if kinds := sorted({hold.kind for _, held in _held_sides(link) for hold in held}):
        yield (
            f"changes of {', '.join(kinds)} are held; "
            f"if they are intended, run `raftmesh confirm zone/{link.zone}`"
        )


# --- changing --------------------------------------------------------------------------------


@zone_group.command("join-token")
@zone_argument
@click.option(
    "--valid-for", "valid_s", type=LIFETIME, default="1h", help="how long it can be used (default: 1h)"
)
@click.option(
    "--address",
    "addresses",
    multiple=True,
    metavar="URL",
    help="where the zone reaches Global, e.g. grpcs://global:5685; can be repeated (default: all replicas)",
)
@output_option(TABLE)
@connection_options
def join_token(
    zone: str, valid_s: float, addresses: Sequence[str], output: str, connection: Connection
) -> None:
    """Create a token with which one running cluster joins Global under this name."""
    body = ZoneJoinTokenRequest(zone, format_s(valid_s), tuple(addresses))
    created = _global(connection).request(CREATE_ZONE_JOIN_TOKEN, body)
    show(output, created, created.token)


@zone_group.command()
@zone_argument
@click.option(
    "--valid-for",
    "valid_s",
    type=LIFETIME,
    default=TOKEN_VALID_FOR,
    help="how long the token is valid, e.g. 30d (default: a year)",
)
@output_option(TABLE)
@connection_options
def token(zone: str, valid_s: float, output: str, connection: Connection) -> None:
    """Create a long-lived token for a zone that sets multizone.zone.globalAddress."""
    body = {"zone": zone, "scope": ["cp"], "validFor": format_s(valid_s)}
    signed = str(_global(connection).call("POST", "/tokens/zone", body=body).body)
    show(output, {"zone": zone, "token": signed}, signed)


@zone_group.command()
@zone_argument
@output_option(TABLE)
@connection_options
def disable(zone: str, output: str, connection: Connection) -> None:
    """Stop offering the services of a zone to others."""
    _switch(_global(connection), zone, output, enabled=False)


@zone_group.command()
@zone_argument
@output_option(TABLE)
@connection_options
def enable(zone: str, output: str, connection: Connection) -> None:
    """Offer the services of a zone to others again."""
    _switch(_global(connection), zone, output, enabled=True)


def _switch(client: Client, zone: str, output: str, *, enabled: bool) -> None:
    path = f"/zones/{quote(zone, safe='')}"
    response = client.call("GET", path, missing_ok=True)
    if response.status == 404:
        raise _unknown(zone, client)
    headers = {"If-Match": response.headers["ETag"]}
    client.call("PUT", path, body={**response.body, "enabled": enabled}, headers=headers)
    outcome = "other zones can use its services" if enabled else "other zones can no longer use its services"
    text = f"{zone} is {'enabled' if enabled else 'disabled'}: {outcome}"
    show(output, {"zone": zone, "enabled": enabled}, text)


@zone_group.command()
@zone_argument
@yes_option
@output_option(TABLE)
@connection_options
def remove(zone: str, yes: bool, output: str, connection: Connection) -> None:
    """Forget a zone that has left, with everything that was copied from it."""
    client = _global(connection)
    try:
        check_write(client, [Delete("Zone", "", zone)], {}, yes=yes)
        client.call("DELETE", f"/zones/{quote(zone, safe='')}")
    except NotFound:
        raise _unknown(zone, client) from None
    show(output, {"zone": zone, "removed": True}, f"{zone} is removed")


@zone_group.command()
@zone_argument
@pass_flags(PermissionFlags)
@output_option(TABLE)
@connection_options
def allow(zone: str, flags: PermissionFlags, output: str, connection: Connection) -> None:
    """Change how a zone may connect, and what it gets and may send."""
    body = zone_permissions.changes(flags)
    permissions = _global(connection).request(CHANGE_PERMISSIONS, body, zone=zone)
    if permissions.without_token:
        print(f"Warning: {zone_permissions.describe_exposure(zone, permissions)}", file=sys.stderr)
    text = "\n".join([f"zone:        {zone}", *zone_permissions.lines(permissions)])
    show(output, {"zone": zone, **msgspec.to_builtins(permissions)}, text)


def _unknown(zone: str, client: Client) -> CommandError:
    known = ", ".join(str(document["name"]) for document in client.items("/zones"))
    return CommandError(f"there is no zone {zone}; known: {known or 'none'}")


def _held_sides(link: ZoneLink) -> Iterator[tuple[str, Sequence[HeldDifferences]]]:
    """Yield each side of a link with its held changes, omitting deletions that are already confirmed."""
    allowed = link.allowed_deletions
    own = [hold for hold in link.held if hold.changed or hold.deleted > allowed.get(hold.kind, 0)]
    for side, held in (("here", own), ("by the peer", link.held_by_peer)):
        if held:
            yield side, held


def _held_count(link: ZoneLink) -> int:
    """Return the number of differences that both sides hold."""
    return sum(hold.deleted + hold.changed for _, held in _held_sides(link) for hold in held)


def _held_lines(link: ZoneLink) -> Iterator[str]:
    """Yield what a confirmation would do. It names fields but no values, so it has no secrets."""
    for side, held in _held_sides(link):
        yield f"  held {side} (- delete, ~ change, + create):"
        for hold in held:
            lines = [*(f"- {name}" for name in hold.names), *hold.changes]
            yield from (f"    {line[:2]}{hold.kind} {line[2:]}" for line in lines)
            if (more := hold.deleted + hold.changed - len(lines)) > 0:
                yield f"      and {more} more of the kind {hold.kind}"
            if any("-token-revocations" in line for line in lines):
                yield "      tokens that were revoked would be valid again; revoke them again first"
