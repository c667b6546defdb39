"""`raftmesh zone`: connect zones with Global, and see and change the state of their links.

Each command goes to any replica: `join`, `status` and `confirm` to either side, the others to Global.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

from raftmesh.cli.client import Client
from raftmesh.cli.common import OUTPUTS, add_connection_flags, all_items, client_of, guarded, render
from raftmesh.cli.errors import CommandError
from raftmesh.cli.operations import zone_confirm, zone_join, zone_permissions
from raftmesh.cli.tables import age, table

Document = Mapping[str, Any]

TOKEN_VALID_FOR = "8760h"
COLUMNS = ("ZONE", "STATE", "SINCE", "PEER", "VERSION", "SENT", "BEHIND", "RECEIVED", "NOT COPIED", "HELD")


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `zone` with its subcommands."""
    group = commands.add_parser(
        "zone", help="connect zones with the global control plane, and see their state"
    )
    actions = group.add_subparsers(dest="action", required=True, metavar="ACTION")
    zone_join.register(actions)
    parser = _action(
        actions, "status", "show the links between zones and Global, as either side sees them", status
    )
    parser.add_argument(
        "zone", nargs="?", default="", metavar="ZONE", help="only this zone, with all details"
    )
    parser = _action(actions, "token", "create a token with which a zone connects to Global", token)
    _add_zone(parser)
    parser.add_argument("--valid-for", default=TOKEN_VALID_FOR, help="e.g. 720h (default: a year)")
    for name, enabled in (("disable", False), ("enable", True)):
        text = (
            "offer the services of a zone to others again"
            if enabled
            else "stop offering its services to others"
        )
        _add_zone(_action(actions, name, text, _switch(enabled=enabled)))
    text = "forget a zone that has left, with everything that was copied from it"
    _add_zone(_action(actions, "remove", text, remove))
    parser = _action(actions, "allow", "change how a zone may connect, and what it gets and may send", allow)
    _add_zone(parser)
    zone_permissions.add_flags(parser)
    for name, text, handler in zone_confirm.COMMANDS:
        parser = _action(actions, name, text, handler)
        if name == "confirm":
            parser.add_argument(
                "zone", nargs="?", default="", metavar="ZONE", help="only this zone (default: all)"
            )
        else:
            _add_zone(parser)
        zone_confirm.add_arguments(parser)


def _action(
    actions: argparse._SubParsersAction[argparse.ArgumentParser],
    name: str,
    help_text: str,
    handler: Callable[[argparse.Namespace], int],
) -> argparse.ArgumentParser:
    parser = actions.add_parser(name, help=help_text)
    parser.add_argument("-o", "--output", choices=OUTPUTS, default="table", help="the format of the output")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handler))
    return parser


def _add_zone(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("zone", type=_name, metavar="ZONE", help="the name of the zone")


def _name(text: str) -> str:
    """Without a name, a token would be valid for every zone."""
    if not text:
        raise argparse.ArgumentTypeError("must not be empty")
    return text


def _global(args: argparse.Namespace) -> Client:
    """The API of Global. Raises CommandError for that of a zone, where the command would have no effect."""
    client = client_of(args)
    if (mode := client.call("GET", "/config").body.get("mode")) != "global":
        raise CommandError(
            f"this is not a global control plane (mode: {mode}); give the address of Global with --cp-address"
        )
    return client


def _path(zone: str, last: str = "") -> str:
    return f"/zone-links/{quote(zone, safe='')}{last}"


# --- showing ---------------------------------------------------------------------------------


def status(args: argparse.Namespace) -> int:
    """Exit status 1 if a link needs attention: it is not connected, waits, holds differences or has refusals."""
    client = client_of(args)
    links = [client.call("GET", _path(args.zone)).body] if args.zone else all_items(client, "/zone-links")
    if args.output != "table":
        sys.stdout.write(render(links[0] if args.zone else links, args.output))
    elif args.zone:
        print("\n".join(details(links[0], datetime.now(UTC))))
    elif links:
        sys.stdout.write(table(COLUMNS, [row(link, datetime.now(UTC)) for link in links]))
    else:
        print("there are no links with zones; `raftmesh zone join` connects a zone with Global")
    for link in links if args.output == "table" else ():
        for warning in warnings(link):
            print(f"Warning: {link['zone']}: {warning}", file=sys.stderr)
    return 1 if any(not link["connected"] or any(warnings(link)) for link in links) else 0


def row(link: Document, now: datetime) -> tuple[str, ...]:
    """A line of the table. Kuma has no positions, and numbers its resources instead."""
    behind = f"{link['lagEvents']} ({link['lagSeconds']:.1f} s)" if link["lagEvents"] else "-"
    with_positions = link["language"] == "events"
    sent, received = ("sentPosition", "receivedPosition") if with_positions else ("sent", "received")
    return (
        link["zone"],
        _state(link),
        age(link["since"], now),
        link["peer"] or "-",
        link["peerVersion"] or "-",
        str(link[sent]),
        behind,
        str(link[received]),
        str(link["withheld"] + link["refused"]),
        str(zone_confirm.count_of(link)),
    )


def _state(link: Document) -> str:
    if link.get("awaitsTakeover"):
        return "awaits takeover"
    return "connected" if link["connected"] else "not connected"


def details(link: Document, now: datetime) -> Iterator[str]:
    """Everything about one link, one fact a line."""
    state = _state(link)
    yield f"zone:        {link['zone']}"
    yield f"state:       {state}, for {age(link['since'], now)}" if link["since"] else f"state:       {state}"
    yield f"peer:        {link['peer'] or '-'} {link['peerVersion']}".rstrip()
    yield f"replica:     {link['replica'] or '-'}"
    if link.get("address"):  # only Global knows it, and the permissions
        yield f"address:     {link['address']}"
        yield from zone_permissions.lines(link["permissions"])
    if link.get("tokenExpires"):
        renewal = "the zone renews it" if link["tokenRenews"] else "replace it before that"
        yield f"token:       expires {datetime.fromtimestamp(link['tokenExpires'], UTC):%Y-%m-%d %H:%M} UTC; {renewal}"
    if link["language"] == "events":
        positions = f"position {link['sentPosition']}, acknowledged {link['acknowledgedPosition']}"
        yield f"sent:        {link['sent']} events, {positions}"
        yield f"received:    {link['received']} events, position {link['receivedPosition']}"
    else:
        yield f"sent:        {link['sent']} resources"
        yield f"received:    {link['received']} resources"
    yield f"behind:      {link['lagEvents']} events, {link['lagSeconds']:.1f} s"
    yield f"not copied:  {link['withheld']} withheld, {link['refused']} refused"
    for each in link["problems"]:
        side = "the peer: " if each["side"] == "peer" else ""
        yield f"  {_named(each)}: {side}{each['reason']}"
    yield f"held:        {zone_confirm.count_of(link)} differences"
    yield from zone_confirm.plan_lines(link)


def warnings(link: Document) -> Iterator[str]:
    """What the operator should do, if anything."""
    if link.get("awaitsTakeover"):
        yield str(link["awaitsTakeover"])
    elif not link["connected"] and link["lastError"]:
        yield str(link["lastError"])
    elif link["connected"] and link.get("notice"):
        yield str(link["notice"])
    if link["refused"]:
        yield f"{link['refused']} resources were refused; `raftmesh zone status {link['zone']}` has the reasons"
    if kinds := sorted({each["kind"] for _, held in zone_confirm.sides(link) for each in held}):
        yield (
            f"differences of {', '.join(kinds)} are held; if they are intended, run "
            f"`raftmesh zone confirm {link['zone']}`"
        )


def _named(problem: Document) -> str:
    name = f"{problem['mesh']}/{problem['name']}" if problem["mesh"] else problem["name"]
    return f"{problem['kind']} {name}"


# --- changing --------------------------------------------------------------------------------


def token(args: argparse.Namespace) -> int:
    body = {"zone": args.zone, "scope": ["cp"], "validFor": args.valid_for}
    signed = str(_global(args).call("POST", "/tokens/zone", body=body).body)
    return _done(args, {"zone": args.zone, "token": signed}, signed)


def _switch(*, enabled: bool) -> Callable[[argparse.Namespace], int]:
    def switch(args: argparse.Namespace) -> int:
        client, path = _global(args), f"/zones/{quote(args.zone, safe='')}"
        answer = client.call("GET", path, missing_ok=True)
        if answer.status == 404:
            raise _unknown(args.zone, client)
        headers = {"If-Match": answer.headers["ETag"]}
        client.call("PUT", path, body={**answer.body, "enabled": enabled}, headers=headers)
        outcome = "others can use its services" if enabled else "others cannot use its services any more"
        text = f"{args.zone} is {'enabled' if enabled else 'disabled'}: {outcome}"
        return _done(args, {"zone": args.zone, "enabled": enabled}, text)

    return switch


def remove(args: argparse.Namespace) -> int:
    client = _global(args)
    if client.call("DELETE", f"/zones/{quote(args.zone, safe='')}", missing_ok=True).status == 404:
        raise _unknown(args.zone, client)
    return _done(args, {"zone": args.zone, "removed": True}, f"{args.zone} is removed")


def allow(args: argparse.Namespace) -> int:
    body = zone_permissions.changes(args)
    permissions = _global(args).call("PUT", _path(args.zone, "/permissions"), body=body).body
    if permissions["withoutToken"]:
        print(f"Warning: {zone_permissions.handed_out(args.zone, permissions)}", file=sys.stderr)
    text = "\n".join([f"zone:        {args.zone}", *zone_permissions.lines(permissions)])
    return _done(args, {"zone": args.zone, **permissions}, text)


def _unknown(zone: str, client: Client) -> CommandError:
    known = ", ".join(str(each["name"]) for each in all_items(client, "/zones"))
    return CommandError(f"there is no zone {zone}; known: {known or 'none'}")


def _done(args: argparse.Namespace, document: Document, text: str) -> int:
    sys.stdout.write(f"{text}\n" if args.output == "table" else render(document, args.output))
    return 0
