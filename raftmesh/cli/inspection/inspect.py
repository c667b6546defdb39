"""`raftmesh inspect`: the state of proxies, zones, meshes and services, and the policies that apply to them.

Tables as kumactl prints them; JSON and YAML are the API's responses. `inspect dataplane` shows the policies of
one proxy and `inspect <policy>` the proxies of one policy, by the rules that the configuration is made with.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, cast
from urllib.parse import quote

from mesh.registry import KINDS, Kind, kind_by_arg
from raftmesh.cli.client import Client
from raftmesh.cli.common import (
    OUTPUTS,
    add_at_flag,
    add_connection_flags,
    all_items,
    client_of,
    guarded,
    kind_of,
    path_of,
    render,
)
from raftmesh.cli.errors import CommandError
from raftmesh.cli.inspection.attachments import HEADING, affected_text, attached_text
from raftmesh.cli.inspection.inspect_tables import SPARE, TABLES, Row
from raftmesh.cli.inspection.proxy_parts import ASPECTS, add_part_flags, is_about_a_part, part_text
from raftmesh.cli.inspection.proxy_policies import policies_text
from raftmesh.cli.inspection.proxy_status import status_text
from raftmesh.cli.names import NAMESPACE, label_of, stored_name
from raftmesh.cli.tables import fitted, table
from raftmesh.cli.terminal import is_terminal

Document = Mapping[str, Any]
PROXY_TYPES = ("policies", "config", "config-dump", "stats", "clusters", "status", *ASPECTS)
_OF_ENVOY = ("config-dump", "stats", "clusters")

# WHAT -> the path of the API's list, relative to the mesh if it begins without a slash
_LISTS: Mapping[str, str] = {
    "dataplanes": "dataplanes/_overview",
    "zones": "/zones/_overview",
    "zone-ingresses": "/zoneingresses/_overview",
    "zoneingresses": "/zoneingresses/_overview",
    "zoneegresses": "/zoneegresses/_overview",
    "zone-egresses": "/zoneegresses/_overview",
    "meshes": "/mesh-insights",
    "services": "service-insights",
}
# WHAT -> the kind of proxy
_PROXIES: Mapping[str, str] = {
    "dataplane": "dataplane",
    "zoneingress": "zoneingress",
    "zone-ingress": "zoneingress",
    "zoneegress": "zoneegress",
    "zone-egress": "zoneegress",
}


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser(
        "inspect", help="show the state of proxies, zones, meshes and services, and the policies that apply"
    )
    parser.add_argument(
        "type",
        metavar="WHAT",
        help="dataplanes, zones, zone-ingresses, zone-egresses, meshes, services; "
        "with a NAME: dataplane, meshgateway or a policy such as meshtimeout",
    )
    parser.add_argument("name", metavar="NAME", nargs="?", default="", help="the name of the resource")
    parser.add_argument("-m", "--mesh", default="default", help="the name of the mesh")
    parser.add_argument("-o", "--output", choices=OUTPUTS, default="table", help="the format of the output")
    parser.add_argument("--tag", action="append", default=[], metavar="K=V", help="dataplanes with this tag")
    parser.add_argument("--gateway", action="store_true", help="dataplanes that are gateways")
    parser.add_argument(
        "--ingress", action="store_true", help="dataplanes that are ingresses (before Kuma 1.2)"
    )
    parser.add_argument("--new-api", action="store_true", help="with a policy: only the names of the proxies")
    parser.add_argument("--offset", type=int, default=0, help="with --new-api: skip so many proxies")
    parser.add_argument(
        "--type",
        dest="aspect",
        choices=PROXY_TYPES,
        default="",
        help="what to show of one proxy (default: policies; for an ingress or egress: config-dump)",
    )
    parser.add_argument(
        "--shadow", action="store_true", help="with --type=config: include policies in shadow mode"
    )
    parser.add_argument("--include", default="", help="with --type=config: diff")
    parser.add_argument(
        "--include-eds", action="store_true", help="with --type=config-dump: include endpoints"
    )
    add_part_flags(parser)
    add_at_flag(parser)
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle))


def inspectable() -> list[str]:
    """The values that WHAT accepts, sorted."""
    kinds = [kind.arg for kind in KINDS.values() if kind.is_policy or kind.name == "MeshGateway"]
    return sorted([*_LISTS, *_PROXIES, *kinds])


def handle(args: argparse.Namespace) -> int:
    if args.type in _LISTS and not args.name:
        sys.stdout.write(_list(args))
        return 0
    if not args.name:
        raise CommandError(f"inspect {args.type} needs a NAME; lists: {', '.join(sorted(_LISTS))}")
    if args.type in _PROXIES:
        sys.stdout.write(_proxy(args))
        return 0
    kind = kind_of(args.type)
    if kind.name == "MeshGateway" or kind.is_policy:
        sys.stdout.write(_affected(args))
        return 0
    raise CommandError(f"WHAT: a {kind.name} cannot be inspected; use `raftmesh get {args.type} {args.name}`")


# --- lists --------------------------------------------------------------------------------


def _list(args: argparse.Namespace) -> str:
    path = _LISTS[args.type]
    path = path if path.startswith("/") else f"/meshes/{args.mesh}/{path}"
    params = {"gateway": "true"} if args.gateway else {}
    items = all_items(client_of(args, at=args.at), path + _tags(args.tag), params)
    if args.ingress:
        items = [each for each in items if _is_ingress(each)]
    if args.output != "table":
        return render({"total": len(items), "items": items, "next": None}, args.output)
    columns, rows = TABLES[path.strip("/").split("/")[-1 if args.type in ("meshes", "services") else -2]]
    return _table(columns, rows, items)


def _is_ingress(overview: Document) -> bool:
    """Whether a Dataplane is an ingress: since Kuma 1.2, ZoneIngress is its own kind, and none is."""
    return bool(((overview.get("dataplane") or {}).get("networking") or {}).get("ingress"))


def _table(columns: Sequence[str], row: Row, documents: Sequence[Document]) -> str:
    now = datetime.now(UTC)
    rows = [row(document, now) for document in documents]
    if not (is_terminal(sys.stdout) or os.environ.get("COLUMNS")):
        return table(columns, rows)  # all columns, for scripts
    if is_terminal(sys.stdout) and any(namespaces := [label_of(each, NAMESPACE) for each in documents]):
        columns = [*columns, "NAMESPACE"]
        rows = [[*cells, namespace] for cells, namespace in zip(rows, namespaces, strict=True)]
    spare = [name for name in SPARE if name in columns]
    return fitted(columns, rows, shutil.get_terminal_size().columns, spare)


def _tags(tags: Sequence[str]) -> str:
    """The filter of a list; each tag is a parameter of its own. Raises CommandError."""
    parts = []
    for tag in tags:
        key, equals, value = tag.partition("=")
        if not key or not equals:
            raise CommandError(f"--tag {tag!r}: expected key=value")
        parts.append(f"tag={quote(key)}:{quote(value)}")
    return f"?{'&'.join(parts)}" if parts else ""


# --- one proxy ----------------------------------------------------------------------------


def _set_default_aspect(args: argparse.Namespace, kind: Kind) -> None:
    """Set the default of --type. Raises CommandError if the kind of proxy does not support it."""
    of_zone = kind.name != "Dataplane"
    args.aspect = args.aspect or ("config-dump" if of_zone else "policies")
    if of_zone and args.aspect not in (*_OF_ENVOY, "status"):
        allowed = ", ".join((*_OF_ENVOY, "status"))
        raise CommandError(f"--type={args.aspect} needs a Dataplane; a {kind.name} supports {allowed}")


def _proxy(args: argparse.Namespace) -> str:
    kind = kind_by_arg(_PROXIES[args.type])
    assert kind is not None, "_PROXIES names kinds"
    _set_default_aspect(args, kind)
    for flag, allowed in (("shadow", "config"), ("include", "config"), ("include_eds", "config-dump")):
        if getattr(args, flag) and args.aspect != allowed:
            name = flag.replace("_", "-")
            raise CommandError(f"flag '--{name}' can be used only when '--type={allowed}'")
    if args.at and args.aspect in _OF_ENVOY:
        raise CommandError(f"--at cannot be used with --type={args.aspect}, which asks the running Envoy")
    args.name = stored_name(client_of(args, at=args.at), kind, args.mesh, args.name)
    base = path_of(kind, args.mesh, args.name)
    if is_about_a_part(args):
        return part_text(args, base)
    if args.aspect == "policies":
        document = _policies_of(client_of(args, at=args.at), base)
        if args.output != "table":
            return render(document, args.output)
        return policies_text(document) if "rules" in document else attached_text(document)
    if args.aspect == "status":
        return _status(args, kind)
    suffix = {"config": "_config", "config-dump": "xds"}.get(args.aspect, args.aspect)
    params = {"shadow": "true"} if args.shadow else {}
    params |= {"include": args.include} if args.include else {}
    params |= {"include_eds": "true"} if args.include_eds else {}
    body = client_of(args, at=args.at).call("GET", f"{base}/{suffix}", params=params).body
    return body if isinstance(body, str) else render(body, "json")


def _policies_of(client: Client, base: str) -> Document:
    """The policies of a proxy; from a Kuma too old for `_rules`, by their attachments."""
    try:
        answer = client.call("GET", f"{base}/_rules")
    except CommandError as error:
        older = client.call("GET", f"{base}/policies", missing_ok=True) if error.status == 404 else None
        if older is None or older.status == 404:
            raise
        answer = older
    return cast(Document, answer.body)


def _status(args: argparse.Namespace, kind: Kind) -> str:
    observed = KINDS[kind.has_insight]
    insight = client_of(args, at=args.at).call("GET", path_of(observed, args.mesh, args.name)).body
    return status_text(insight, datetime.now(UTC)) if args.output == "table" else render(insight, args.output)


# --- what is affected ---------------------------------------------------------------------


def _affected(args: argparse.Namespace) -> str:
    kind = kind_of(args.type)
    is_named_only = args.new_api and kind.is_policy
    if args.offset and not is_named_only:
        print("Warning: --offset: has no effect without --new-api", file=sys.stderr)
    client = client_of(args, at=args.at)
    name = stored_name(client, kind, args.mesh, args.name)
    path = f"{path_of(kind, args.mesh, name)}/{'_resources/' if is_named_only else ''}dataplanes"
    page = client.call(
        "GET", path, params={"offset": str(args.offset)} if args.offset and is_named_only else {}
    ).body
    if args.output != "table":
        return render(page, args.output)
    if is_named_only:
        return HEADING + "".join(f"  {item['name']}\n" for item in page["items"])
    if kind.is_policy:
        return affected_text(page)
    return "".join(f"{item['dataplane']['name']}\n" for item in page["items"])
