"""`raftmesh describe`: one resource for people, with the proxies that it selects, its problems and its last changes."""

import textwrap
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from mesh.redaction import redacted_document
from mesh.registry import KINDS, Kind
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options, unless_refused
from raftmesh.cli.names import (
    get_stored,
    kind_argument,
    mesh_option,
    named_keys,
    names_argument,
)
from raftmesh.cli.output import pluralize, render, show
from raftmesh.cli.parameters import output_option
from raftmesh.cli.resources.get import statuses_of
from raftmesh.cli.resources.history import event_lines
from raftmesh.client.client import Client, path_of
from raftmesh.client.errors import decode_response
from raftmesh_api.endpoint import Document
from raftmesh_api.history import Event
from raftmesh_api.inspection import EXPLAIN_PROXY
from raftmesh_api.problems import Diagnostic, PolicyStatus, StatusFinding

SHOWN_MAX = 10  # proxies
EVENTS_MAX = 5
_HEAD = {
    "type": "Type",
    "mesh": "Mesh",
    "name": "Name",
    "kri": "KRI",
    "creationTime": "Created",
    "modificationTime": "Modified",
}


@command()
@kind_argument()
@names_argument()
@mesh_option()
@output_option()
@connection_options
def describe(kind_name: str, names: Sequence[str], mesh: str, output: str, connection: Connection) -> None:
    """Show a resource with the proxies that it selects, its problems and its last changes."""
    keys, client = named_keys(kind_name, names, mesh), connection.client()
    kind, mesh, name = keys[0]
    if not name:
        keys = [(kind, mesh, item["name"]) for item in client.list(kind, mesh=mesh)]
    problems = {mesh: _problems(client, mesh) for mesh in {mesh for _, mesh, _ in keys}}
    described = [_description(client, KINDS[kind], mesh, name, problems[mesh]) for kind, mesh, name in keys]
    texts = ["\n".join(_lines(description)) + "\n" for description in described]
    documents = msgspec.json.decode(msgspec.json.encode(described))
    show(
        output, documents[0] if name and len(keys) == 1 else documents, "\n".join(texts) or f"no {kind} found"
    )


def _description(
    client: Client, kind: Kind, mesh: str, name: str, problems: Sequence[Diagnostic]
) -> Document:
    stored = get_stored(client, kind, mesh, name)
    name = stored.document["name"]
    path, filters = (
        path_of(kind, mesh, name),
        {"type": kind.name, "name": name} | ({"mesh": mesh} if mesh else {}),
    )
    description: Document = {"resource": redacted_document(stored.document), "version": stored.version}
    if kind.is_policy:
        page = _optional(client, f"{path}/_resources/dataplanes", {"size": str(SHOWN_MAX)})
        description["proxies"] = {"total": page["total"], "names": [proxy["name"] for proxy in page["items"]]}
    status = next(iter(statuses_of(client, [stored.document]).values()), None)
    if status:
        description["computedStatus"] = status
    if kind.name == "Dataplane":
        description["policies"] = []
        with unless_refused():
            sources = client.request(EXPLAIN_PROXY, mesh=mesh, name=name).sources
            description["policies"] = [f"{source.type} {source.name}" for source in sources]
    own = [problem for problem in problems if (problem.type, problem.name) == (kind.name, name)]
    listed = {problem.message for problem in own}
    findings = [finding for finding in status.findings if finding.severity == "warning"] if status else []
    description["problems"] = [*own, *(finding for finding in findings if finding.message not in listed)]
    description["history"] = _optional(
        client, "/history", filters | {"size": str(EVENTS_MAX), "include": "changes", "total": "false"}
    )["items"]
    return description


def _problems(client: Client, mesh: str) -> list[Diagnostic]:
    with unless_refused():
        return client.problems(mesh=mesh).items
    return []


def _optional(client: Client, path: str, params: Mapping[str, str]) -> Document:
    """Fetch an API list. If access is denied or the route is missing, return an empty one with an unknown total."""
    with unless_refused():
        return dict(client.call("GET", path, params=params).body)
    return {"items": [], "total": None}


def _lines(description: Document) -> Iterator[str]:
    document: dict[str, Any] = dict(description["resource"])
    yield from (
        f"{title + ':':<10} {document.pop(field)}" for field, title in _HEAD.items() if field in document
    )
    yield f"{'Version:':<10} {description['version']}"
    yield _section(
        "Labels", [f"{name}={value}" for name, value in (document.pop("labels", None) or {}).items()]
    )
    computed: PolicyStatus | None = description.get("computedStatus")
    if computed:
        selected = pluralize(computed.selected, "selected proxy", "selected proxies")
        notes = [
            f"{finding.message}; {finding.remedy}"
            for finding in computed.findings
            if finding.severity == "info"
        ]
        yield _section("Effect", [f"{computed.state}: affects {computed.affected} of {selected}", *notes])
    status = document.pop("status", None)
    spec = document.get("spec", document)
    yield _section("Spec", [render(spec, "yaml")] if spec else [])
    if status:
        yield _section("Status", [render(status, "yaml")])
    if (proxies := description.get("proxies")) and proxies["total"] is not None:
        more = proxies["total"] - len(proxies["names"])
        yield _section("Selected proxies", proxies["names"] + [f"and {more} more"] * (more > 0))
    if description.get("policies"):
        yield _section("Policies", description["policies"])
    problems: list[Diagnostic | StatusFinding] = description["problems"]
    yield _section(
        "Problems",
        [f"{problem.severity}: {problem.message}; {problem.remedy}" for problem in problems],
    )
    yield _section(
        "Recent changes",
        [line for event in description["history"] for line in event_lines(decode_response(event, Event))],
    )


def _section(title: str, lines: Sequence[str]) -> str:
    return f"{title}:\n" + textwrap.indent("\n".join(lines).rstrip("\n") or "(none)", "  ")
