"""`raftmesh get`: resources as a table, YAML or JSON."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any

import click

from mesh.registry import Kind
from raftmesh.cli.client import Client
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options, kind_of, path_of
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import NAMESPACE, ORIGIN_COLUMNS, copy_name, label_of
from raftmesh.cli.output import is_terminal, render
from raftmesh.cli.parameters import (
    TABLE,
    at_option,
    complete_kinds,
    complete_names,
    flag,
    mesh_option,
    output_option,
    pass_flags,
)
from raftmesh.cli.resources.preconditions import version_of
from raftmesh.cli.tables import age, table

NOT_MODIFIED = 304
_TABLES = ("table", "wide")
Document = Mapping[str, Any]
Column = tuple[str, Callable[[Document], str]]


@dataclass(frozen=True)
class GetFlags:
    """Which version or page to show."""

    if_none_match: str = flag(
        "--if-none-match",
        default="",
        metavar="VERSION",
        help="only if the resource has another version by now",
    )
    size: int | None = flag("--size", type=int, help="how many resources at most")
    offset: str = flag("--offset", default="", help="skip so many resources")


@command()
@click.argument(
    "kind_name",
    metavar="TYPE",
    shell_complete=complete_kinds,
    help="a kind, e.g. meshes, mesh, dataplanes, meshtimeout",
)
@click.argument(
    "name", default="", shell_complete=complete_names(), help="the name of one resource (default: all)"
)
@mesh_option()
@output_option(
    (*TABLE, "wide", "etag"),
    "wide adds display names, namespaces and zones; etag prints the version of one resource",
)
@pass_flags(GetFlags)
@at_option
@connection_options
def get(
    kind_name: str, name: str, mesh: str, output: str, flags: GetFlags, at: str, connection: Connection
) -> None:
    """Show resources."""
    kind, client = kind_of(kind_name), connection.client(at=at)
    sys.stdout.write(
        _get_one(client, kind, mesh, name, output, flags)
        if name
        else _get_page(client, kind, mesh, output, flags)
    )


def _get_one(client: Client, kind: Kind, mesh: str, name: str, output: str, flags: GetFlags) -> str:
    headers = {}
    if flags.if_none_match:
        headers["If-None-Match"] = f'"{version_of(flags.if_none_match, "--if-none-match")}"'
    answer = client.call("GET", path_of(kind, mesh, name), headers=headers, missing_ok=True)
    if answer.status == 404 and (copy := copy_name(client, kind, mesh, name)) != name:
        answer = client.call("GET", path_of(kind, mesh, copy), headers=headers, missing_ok=True)
    if answer.status == NOT_MODIFIED:
        print(f"{kind.name} {name!r} is still at version {flags.if_none_match}", file=sys.stderr)
        return ""
    if output == "etag" and answer.status == 200:
        return answer.headers["ETag"].strip('"') + "\n"
    if answer.status == 404:
        where = f" in {mesh} mesh" if kind.scope == "mesh" else ""
        raise CommandError(f"No resources found{where}: there is no {kind.name} with name {name!r}")
    if output in _TABLES:
        return listing(kind, [answer.body], datetime.now(UTC), is_wide=_is_wide(output, [answer.body]))
    return resource_yaml(kind, answer.body) if output == "yaml" else render(answer.body, output)


_HEAD = frozenset({"creationTime", "kri", "labels", "mesh", "modificationTime", "name", "type"})


def resource_yaml(kind: Kind, document: Document) -> str:
    """YAML as kumactl prints it: type, name and labels first, then the fields of an unwrapped spec, each sorted."""
    if kind.wrapped:
        return render(document, "yaml")
    head = {key: value for key, value in document.items() if key in _HEAD}
    spec = {key: value for key, value in document.items() if key not in _HEAD}
    return render(head, "yaml") + (render(spec, "yaml") if spec else "")


def _get_page(client: Client, kind: Kind, mesh: str, output: str, flags: GetFlags) -> str:
    if output == "etag" or flags.if_none_match:
        raise CommandError("-o etag and --if-none-match: require the NAME of one resource")
    params = {}
    if flags.size is not None:
        params["size"] = str(flags.size)
    if flags.offset:
        params["offset"] = flags.offset
    page = client.call("GET", path_of(kind, mesh), params=params).body
    if output not in _TABLES:
        return render(page, output)
    text = listing(kind, page["items"], datetime.now(UTC), is_wide=_is_wide(output, page["items"]))
    if page.get("next"):
        offset = str(page["next"]).partition("offset=")[2].partition("&")[0]
        text += f"\nRerun command with --offset={offset} argument to retrieve more resources\n"
    return text


def _is_wide(output: str, documents: Sequence[Document]) -> bool:
    """Scripts get kumactl's columns unless they ask for more."""
    return output == "wide" or (
        is_terminal(sys.stdout) and any(label_of(each, NAMESPACE) for each in documents)
    )


def listing(kind: Kind, documents: Sequence[Document], now: datetime, *, is_wide: bool = False) -> str:
    """The table of a kind's resources. is_wide: also where each was written, and under which name."""
    columns = _COLUMNS.get(kind.name) or (_MESH_SCOPED if kind.scope == "mesh" else _GLOBAL)
    if is_wide:
        columns += tuple((heading, partial(label_of, key=key)) for heading, key in ORIGIN_COLUMNS)
    columns = (*columns, ("AGE", lambda document: age(str(document.get("creationTime", "")), now)))
    rows = [[value(document) for _, value in columns] for document in documents]
    return table([name for name, _ in columns], rows)


# --- columns ---


def _field(name: str) -> Column:
    return name.upper(), lambda document: str(document.get(name, ""))


def _mtls(document: Document) -> str:
    mtls = document.get("mtls") or {}
    for backend in mtls.get("backends") or []:
        if backend["name"] == mtls.get("enabledBackend"):
            return f"{backend['type']}/{backend['name']}"
    return "off"


def _on_off(*path: str) -> Callable[[Document], str]:
    def value(document: Document) -> str:
        found: Any = document
        for part in path:
            found = (found or {}).get(part)
        return "on" if found else "off"

    return value


def tags_of(dataplane: Document) -> str:
    """All tags of its inbounds and gateway: `a=1 b=2,3`, sorted."""
    networking = dataplane.get("networking") or {}
    values: dict[str, set[str]] = {}
    for part in [*(networking.get("inbound") or []), networking.get("gateway") or {}]:
        for key, value in (part.get("tags") or {}).items():
            values.setdefault(key, set()).add(value)
    return " ".join(f"{key}={','.join(sorted(found))}" for key, found in sorted(values.items()))


def _address(document: Document) -> str:
    return str((document.get("networking") or {}).get("address", ""))


_GLOBAL: tuple[Column, ...] = (_field("name"),)
_MESH_SCOPED: tuple[Column, ...] = (_field("mesh"), _field("name"))
_COLUMNS: dict[str, tuple[Column, ...]] = {
    "Mesh": (
        _field("name"),
        ("mTLS", _mtls),
        ("LOCALITY", _on_off("routing", "localityAwareLoadBalancing")),
        ("ZONEEGRESS", _on_off("routing", "zoneEgress")),
    ),
    "Dataplane": (_field("mesh"), _field("name"), ("TAGS", tags_of), ("ADDRESS", _address)),
}
