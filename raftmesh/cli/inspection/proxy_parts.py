"""The parts of one proxy: `raftmesh inspect dataplane NAME --type layout|rules|routes`, and the policies of one part.

raftmesh inspect dataplane web --type layout                          its inbounds and outbounds, with their KRIs
raftmesh inspect dataplane web --type policies --inbound KRI          the policies of one inbound
raftmesh inspect dataplane web --type policies --outbound KRI [--route KRI]
raftmesh inspect dataplane web --type routes --outbound KRI
raftmesh inspect dataplane web --type rules                           the result of policy matching for the whole proxy
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import quote

from raftmesh.cli.common import client_of, render
from raftmesh.cli.errors import CommandError
from raftmesh.cli.tables import table

Document = Mapping[str, Any]
ASPECTS = ("layout", "rules", "routes")


def add_part_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags that select a part of a proxy, by the KRI that `--type layout` prints."""
    add = parser.add_argument
    add("--inbound", default="", metavar="KRI", help="with --type=policies: only those of this inbound")
    add(
        "--outbound",
        default="",
        metavar="KRI",
        help="with --type=policies or routes: only those of this outbound",
    )
    add("--route", default="", metavar="KRI", help="with --outbound: only the policies of this route")


def is_about_a_part(args: argparse.Namespace) -> bool:
    """Whether the arguments ask for a part of a proxy, which `part_text` prints."""
    return args.aspect in ASPECTS or bool(args.inbound or args.outbound or args.route)


def part_text(args: argparse.Namespace, base: str) -> str:
    """The text about a part of the proxy whose API path is `base`. Raises CommandError."""
    document = client_of(args, at=args.at).call("GET", f"{base}/{_suffix(args)}").body
    if args.output == "table" and args.aspect == "layout":
        return layout_text(document)
    return render(document, "yaml" if args.output == "table" else args.output)


def _suffix(args: argparse.Namespace) -> str:
    inbound, outbound, route = (quote(each, safe="") for each in (args.inbound, args.outbound, args.route))
    if args.aspect in ("layout", "rules"):
        if inbound or outbound or route:
            raise CommandError(
                f"--type={args.aspect}: shows the whole proxy; omit --inbound, --outbound and --route"
            )
        return f"_{args.aspect}"
    if args.aspect not in ("policies", "routes"):
        raise CommandError("--inbound and --outbound need --type=policies or --type=routes")
    if inbound and outbound:
        raise CommandError("--inbound and --outbound exclude each other")
    if route and not outbound:
        raise CommandError("--route needs --outbound")
    if args.aspect == "routes":
        if not outbound or route:
            raise CommandError("--type=routes needs --outbound, and cannot be used with --route")
        return f"_outbounds/{outbound}/_routes"
    if inbound:
        return f"_inbounds/{inbound}/_policies"
    return f"_outbounds/{outbound}/_routes/{route}/_policies" if route else f"_outbounds/{outbound}/_policies"


def layout_text(layout: Document) -> str:
    """The inbounds, listeners and outbounds of a proxy, one line each."""
    parts: Sequence[tuple[str, str]] = (
        ("INBOUND", "inbounds"),
        ("LISTENER", "listeners"),
        ("OUTBOUND", "outbounds"),
    )
    rows = [row for title, member in parts for row in _rows(title, layout.get(member) or ())]
    return table(["DIRECTION", "PORT", "PROTOCOL", "KRI", "ENVOY NAME"], rows)


def _rows(title: str, parts: Sequence[Document]) -> Iterator[list[str]]:
    for part in parts:
        protocol = part.get("protocol") or part.get("type") or "-"
        yield [title, str(part["port"]), protocol, part["kri"], part["proxyResourceName"]]
