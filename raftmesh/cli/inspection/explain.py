"""`raftmesh explain dataplane NAME [RESOURCE] [PATH]`: the causes of a proxy's configuration.

Without a resource: the proxy's Envoy resources, which policies select it, and why the others do not. With a
resource, or a path into it: the policies and resources that determine it, and those that do not apply.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping
from typing import Any

import orjson

from raftmesh.cli.common import add_connection_flags, client_of, guarded, kind_of, render
from raftmesh.cli.names import stored_name
from raftmesh.cli.tables import table

Document = Mapping[str, Any]
TYPES = ("cluster", "endpoint", "listener", "route", "secret")
VALUE_CHARS_MAX = 120


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser(
        "explain", help="show which policies and resources determine a proxy's configuration"
    )
    parser.add_argument("kind", metavar="dataplane", choices=("dataplane",), help="the kind of the proxy")
    parser.add_argument("name", metavar="NAME", help="the name of the resource")
    parser.add_argument(
        "resource", metavar="RESOURCE", nargs="?", default="", help="the name of an Envoy resource"
    )
    parser.add_argument(
        "path",
        metavar="PATH",
        nargs="?",
        default="",
        help="a field of the resource, e.g. connectTimeout or /a/0/b",
    )
    parser.add_argument("-m", "--mesh", default="default", help="the name of the mesh")
    parser.add_argument(
        "--type", choices=TYPES, default="", help="the resource's type, if several share the name"
    )
    parser.add_argument(
        "--at", default="", metavar="INDEX|TIME", help="read the state at that log index or time"
    )
    parser.add_argument("--shadow", action="store_true", help="include policies in shadow mode")
    parser.add_argument(
        "-o", "--output", choices=("table", "json", "yaml"), default="table", help="the format of the output"
    )
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle))


def handle(args: argparse.Namespace) -> int:
    asked = {"type": args.type, "resource": args.resource, "path": args.path, "at": args.at}
    params = {key: value for key, value in asked.items() if value}
    params |= {"shadow": "true"} if args.shadow else {}
    name = stored_name(client_of(args, at=args.at), kind_of("dataplane"), args.mesh, args.name)
    path = f"/meshes/{args.mesh}/dataplanes/{name}/_explain"
    answer = client_of(args).call("GET", path, params=params).body
    if args.output != "table":
        sys.stdout.write(render(answer, args.output))
    else:
        sys.stdout.write(value_text(answer) if args.resource else proxy_text(answer))
    return 0


# --- one resource or value --------------------------------------------------------------------------------


def value_text(answer: Document) -> str:
    """The value, since when it is set, what determines it, and what does not apply."""
    kind = answer["type"].rpartition(".")[2]
    heading = f"{kind} {answer['resource']}" + (f" {answer['path']}" if answer["path"] else "")
    lines = [heading]
    if answer["path"]:
        lines.append(f"  value   {_shown(answer['value']) if answer['present'] else '(not set)'}")
    lines.append(f"  since   {_since(answer['since'], answer['index'])}")
    text = "\n".join(lines) + "\n\n" + _causes(answer)
    if not answer["complete"]:
        text += "  and more\n"
    return text + _not_applied(answer["passedOver"])


def _since(since: Document, index: int) -> str:
    if not since["exact"]:
        return f"before index {since['index']}, the oldest in the log" if since["index"] < index else "?"
    events = since["events"]
    index_text = f"index {since['index']}"
    if not events:
        return index_text
    changed = ", ".join(f"{each['op']} {each['type']} {each['name']}" for each in events[:3])
    return f"{index_text}  {events[0]['time']}  {changed}{' …' if len(events) > 3 else ''}{_by(events[0])}"


def _by(event: Document) -> str:
    reason = f": {event['reason']}" if event["reason"] else ""
    return f" by {event['actor'] or 'the control plane'}{reason}"


def _causes(answer: Document) -> str:
    columns = ["FROM", "RULE", "INDEX", "TIME", "BY", "WITHOUT IT" if answer["path"] else "MAKES"]
    rows = []
    for cause in answer["from"]:
        rows.append(
            [
                f"{cause['type']} {cause['name']}",
                ", ".join(cause["rules"]) or "-",
                str(cause["index"]),
                cause["modificationTime"],
                _by(cause["event"]).removeprefix(" by ") if cause["event"] else "-",
                _effect(cause),
            ]
        )
    return table(columns, rows)


def _effect(cause: Document) -> str:
    if "without" in cause:
        return "(not set)" if cause["without"] is None else _shown(cause["without"])
    if cause["needed"]:
        return "all of it"
    return ", ".join(cause["changes"][:3]) + (" …" if len(cause["changes"]) > 3 else "")


def _shown(value: Any) -> str:
    text = value if isinstance(value, str) else orjson.dumps(value).decode()
    return text if len(text) <= VALUE_CHARS_MAX else text[: VALUE_CHARS_MAX - 1] + "…"


def _not_applied(passed: list[Document]) -> str:
    if not passed:
        return ""
    rows = [[f"{each['type']} {each['name']}", each.get("rule") or "-", each["reason"]] for each in passed]
    return "\n" + table(["NOT FROM", "RULE", "BECAUSE IT"], rows)


# --- one proxy --------------------------------------------------------------------------------------------


def proxy_text(answer: Document) -> str:
    """A proxy's resources, the policies that select it, and those that do not."""
    text = ""
    for type_url, names in answer["resources"].items():
        text += f"{type_url.rpartition('.')[2]}\n" + "".join(f"  {name}\n" for name in names)
    rows = [
        [f"{each['type']} {each['name']}", ", ".join(each["inbounds"]) or "-", str(each["index"])]
        for each in answer["from"]
    ]
    if rows:
        text += "\n" + table(["SELECTED BY", "INBOUNDS", "INDEX"], rows)
    return text + _not_applied(answer["passedOver"])
