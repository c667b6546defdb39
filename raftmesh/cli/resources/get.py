"""`raftmesh get`: resources of one kind or several, as a table, names, YAML or JSON, once or as they change."""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

import click
import orjson

from mesh.documents.label_selectors import EVERYTHING, Requirements
from mesh.redaction import redacted_document
from mesh.registry import KINDS, Kind
from mesh.resource import ResourceKey
from raftmesh.cli.access.issued_tokens import show_tokens
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options, unless_refused
from raftmesh.cli.errors import CommandError
from raftmesh.cli.kinds import kind_of
from raftmesh.cli.names import (
    NAMESPACE,
    complete_references,
    copy_name,
    get_stored,
    kind_argument,
    label_of,
    mesh_option,
    named_keys,
    names_argument,
    reference,
    similar_name,
    stored_name,
)
from raftmesh.cli.output import is_terminal, render
from raftmesh.cli.parameters import TABLE, at_option, exclusive, output_option
from raftmesh.cli.resources.columns import HAS_IDENTITY, STATUS, check_columns, columns_of, readiness_of
from raftmesh.cli.resources.prune import key_of, requirements_of, selector_option
from raftmesh.cli.resources.states import proxy_states, with_unknown_services
from raftmesh.cli.resources.writing.preconditions import version_of
from raftmesh.cli.tables import table
from raftmesh.client.client import Client, items_in_all_meshes, label_filters, path_of
from raftmesh.client.errors import NotFound
from raftmesh_api.endpoint import Document
from raftmesh_api.history import Commit
from raftmesh_api.problems import LIST_STATUSES, PolicyStatus

NOT_MODIFIED = 304
_TABLES = ("table", "wide")
_HEAD = frozenset({"creationTime", "kri", "labels", "mesh", "modificationTime", "name", "type"})
GROUPS: dict[str, Callable[[Kind], bool]] = {
    "all": lambda kind: True,
    "policies": lambda kind: kind.is_policy,
    "services": lambda kind: kind.is_destination,
}


@cache
def _group(name: str) -> list[Kind]:
    of_mesh = (kind for kind in KINDS.values() if kind.scope == "mesh" and kind.arg and not kind.admin_only)
    return [*([KINDS["Mesh"]] if name == "all" else []), *filter(GROUPS[name], of_mesh)]


@dataclass(frozen=True)
class _Selection:
    """The resources that a command line selects.

    Attributes:
        mesh: None for all meshes.
        name: Empty for all names.
        with_keys: Whether to print private keys and the data of Secrets.
    """

    kinds: list[Kind]
    mesh: str | None
    name: str
    labels: Requirements = EVERYTHING
    with_keys: bool = False

    def shown(self, document: Document) -> Mapping[str, Any]:
        return document if self.with_keys else redacted_document(document)

    def matches(self, document: Document) -> bool:
        key = key_of(document)
        mesh = key.name if key.kind == "Mesh" and self.kinds == _group("all") else key.mesh
        is_named = KINDS[key.kind] in self.kinds and self.name in ("", key.name)
        return (
            is_named
            and (not mesh or self.mesh in (None, mesh))
            and self.labels.matches(document.get("labels"))
        )


def _complete_types(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in GROUPS if name.startswith(incomplete)] + complete_references(
        ctx, param, incomplete
    )


@command()
@kind_argument(
    shell_complete=_complete_types,
    help="a kind, such as meshtimeout; a comma-separated list; all, policies, services or tokens; or TYPE/NAME",
)
@names_argument()
@mesh_option()
@click.option("-A", "--all-meshes", is_flag=True, help="list the resources of all meshes")
@click.option("-n", "--namespace", default="", help="only resources of this Kubernetes namespace")
@selector_option
@output_option(
    (*TABLE, "wide", "name", "etag"),
    "wide adds details, display names, namespaces and zones; etag prints the version of one resource",
)
@click.option("-w", "--watch", is_flag=True, help="after the list, print each change until interrupted")
@click.option(
    "--if-none-match",
    default="",
    metavar="VERSION",
    help="only if the resource's version differs from this one",
)
@click.option("--size", type=int, help="the maximum number of resources")
@click.option("--offset", default="", help="skip this many resources")
@click.option("--issued-by", default="", metavar="USER", help="with tokens: only those that this user issued")
@click.option(
    "--include-secrets", is_flag=True, help="print private keys and the data of Secrets also in a list"
)
@at_option
@connection_options
def get(
    kind_name: str,
    names: Sequence[str],
    mesh: str,
    all_meshes: bool,
    namespace: str,
    selector: Sequence[str],
    output: str,
    watch: bool,
    if_none_match: str,
    size: int | None,
    offset: str,
    issued_by: str,
    include_secrets: bool,
    at: str,
    connection: Connection,
) -> None:
    """Show resources."""
    if kind_name in ("token", "tokens"):
        show_tokens(connection.client(at=at), names, mesh, issued_by, output)
        return
    if issued_by:
        raise CommandError("--issued-by: applies only to `raftmesh get tokens`; omit it")
    kinds, keys = _named(kind_name, names, mesh, namespace)
    exclusive({"NAME": keys, "-l or -A": selector or all_meshes})
    mesh, name = keys[0][1:] if keys else (mesh, "")
    if namespace and not keys:
        selector = (*selector, f"{NAMESPACE}={namespace}")
    paging = ({} if size is None else {"size": str(size)}) | ({"offset": offset} if offset else {})
    is_conditional = output == "etag" or bool(if_none_match)
    exclusive(
        {
            "--watch": watch,
            "--at, --size, --offset, --if-none-match or -o etag": at or paging or is_conditional,
        }
    )
    exclusive({"several names": keys[1:], "--watch, --size or --offset": watch or paging})
    if is_conditional and len(keys) != 1:
        raise CommandError("-o etag and --if-none-match: require the NAME of one resource")
    if len(kinds) > 1 and paging:
        raise CommandError("--size and --offset: require a single kind")
    client = connection.client(at=at)
    selection = _Selection(
        kinds, None if all_meshes else mesh, name, requirements_of(selector), include_secrets or bool(keys)
    )
    if watch:
        _watch(client, replace(selection, name=stored_name(client, kinds[0], mesh, name)), output)
    elif len(keys) > 1:
        documents = [get_stored(client, KINDS[key.kind], key.mesh, key.name).document for key in keys]
        sys.stdout.write(_formatted(selection, _single_page(documents), output, client))
    elif name:
        sys.stdout.write(_get_one(client, kinds[0], mesh, name, output, if_none_match))
    elif len(kinds) == 1:
        sys.stdout.write(_get_page(client, selection, output, paging))
    else:
        documents = _list(client, selection)[1]
        if kinds == _group("services") and output in _TABLES and not selector:
            documents += _services_by_tags(client, selection.mesh, documents)
        sys.stdout.write(_formatted(selection, _single_page(documents), output, client))


def _named(
    argument: str, names: Sequence[str], mesh: str, namespace: str
) -> tuple[list[Kind], list[ResourceKey]]:
    """Return the kinds, and the keys of the resources that are named. Raises CommandError."""
    if names and ("," in argument or argument in GROUPS):
        raise CommandError("NAME: requires a single kind; write resources of several kinds as TYPE/NAME")
    if names or "/" in argument:
        suffix = f".{namespace}" if namespace else ""
        keys = [
            ResourceKey(kind, its_mesh, name + suffix)
            for kind, its_mesh, name in named_keys(argument, names, mesh)
        ]
        return list(dict.fromkeys(KINDS[key.kind] for key in keys)), keys
    words = argument.split(",")
    kinds = [kind for word in words for kind in (_group(word) if word in GROUPS else [kind_of(word)])]
    return list(dict.fromkeys(kinds)), []


def _single_page(documents: Sequence[Document]) -> Document:
    return {"total": len(documents), "items": documents, "next": None}


def _get_one(client: Client, kind: Kind, mesh: str, name: str, output: str, if_none_match: str) -> str:
    headers = {"If-None-Match": f'"{version_of(if_none_match, "--if-none-match")}"'} if if_none_match else {}
    response = client.call("GET", path_of(kind, mesh, name), headers=headers, missing_ok=True)
    if response.status == 404 and (copy := copy_name(client, kind, mesh, name)) != name:
        response = client.call("GET", path_of(kind, mesh, copy), headers=headers, missing_ok=True)
    if response.status == NOT_MODIFIED:
        print(f"{kind.name} {name!r} is still at version {if_none_match}", file=sys.stderr)
        return ""
    if response.status == 404:
        where, hint = (
            f" in {mesh} mesh" if kind.scope == "mesh" else "",
            similar_name(client, kind, mesh, name),
        )
        raise CommandError(f"No resources found{where}: there is no {kind.name} with name {name!r}{hint}")
    if output == "etag":
        return response.headers["ETag"].strip('"') + "\n"
    if output == "yaml":
        return resource_yaml(kind, response.body)
    return (
        render(response.body, output)
        if output == "json"
        else _formatted(_Selection([kind], mesh, name), {"items": [response.body]}, output, client)
    )


def resource_yaml(kind: Kind, document: Mapping[str, Any]) -> str:
    """Return YAML as kumactl prints it: type, name and labels first, then the fields of an unwrapped spec."""
    if kind.wrapped:
        return render(document, "yaml")
    head = {key: value for key, value in document.items() if key in _HEAD}
    spec = {key: value for key, value in document.items() if key not in _HEAD}
    return render(head, "yaml") + (render(spec, "yaml") if spec else "")


def _get_page(client: Client, selection: _Selection, output: str, paging: Mapping[str, str]) -> str:
    """Format one page of a list, as kumactl does. `-o name` has no next-page hint, so it lists all by default."""
    labels = selection.labels
    path, params = path_of(selection.kinds[0], selection.mesh), label_filters(labels.equalities)

    def all_items() -> list[Document]:
        if selection.mesh is None:
            return items_in_all_meshes(client, selection.kinds[0], params)
        return client.items(path, params, pin=True)

    if len(params) < len(labels.terms):  # the API cannot filter by the others, so any page may have a match
        if paging:
            raise CommandError(
                "--size and --offset: support only -l label=value; omit them to list all matches"
            )
        items = list(filter(selection.matches, all_items()))
        return _formatted(selection, _single_page(items), output, client)
    if output == "name" and not paging:
        return _formatted(selection, {"items": all_items()}, output, client)
    try:
        page = client.call("GET", path, params={**paging, **params}).body
    except NotFound:
        if selection.mesh is not None or paging:
            raise
        page = _single_page(all_items())  # Kuma 3.0 has no pages that span meshes
    text = _formatted(selection, page, output, client)
    if page.get("next") and output in _TABLES:
        offset = str(page["next"]).partition("offset=")[2].partition("&")[0]
        text += f"\nRerun command with --offset={offset} argument to retrieve more resources\n"
    return text


def _list(client: Client, selection: _Selection) -> tuple[int, list[Document]]:
    """Return a log index, and all selected resources at that index."""
    index = client.call("GET", "/meshes", params={"size": "1"}).index
    documents = [
        document
        for kind in selection.kinds
        for document in client.list(
            kind.name, mesh=selection.mesh, labels=selection.labels.equalities, at=index
        )
    ]
    return index, list(filter(selection.matches, documents))


def _services_by_tags(client: Client, mesh: str | None, listed: Sequence[Document]) -> list[Document]:
    """Return rows for the services that exist only as tags of Dataplanes."""
    known = {key_of(document)[1:] for document in listed}
    rows = []
    for insight in client.list("ServiceInsight", mesh=mesh):
        proxies = insight.get("dataplanes") or {}
        status = {"dataplaneProxies": {"healthy": proxies.get("online", 0), "total": proxies.get("total", 0)}}
        if key_of(insight)[1:] not in known:
            rows.append({"type": "(tag)", "mesh": insight["mesh"], "name": insight["name"], "status": status})
    return rows


def _formatted(selection: _Selection, page: Mapping[str, Any], output: str, client: Client) -> str:
    kinds = selection.kinds
    if output == "name":
        implied_mesh = None if selection.mesh is None else "default"
        return "".join(reference(key_of(item), implied_mesh) + "\n" for item in page["items"])
    if output not in _TABLES:
        return render({**page, "items": list(map(selection.shown, page["items"]))}, output)
    # Scripts get kumactl's columns unless they ask for more.
    has_namespaces = is_terminal(sys.stdout) and any(label_of(item, NAMESPACE) for item in page["items"])
    wants_status = output == "wide" or len(kinds) > 1 or is_terminal(sys.stdout)
    statuses = statuses_of(client, page["items"]) if wants_status else {}
    rows = [
        item | {STATUS: statuses[key]} if (key := key_of(item)) in statuses else item
        for item in page["items"]
    ]
    if kinds == [KINDS["Mesh"]]:
        rows = _with_identities(client, rows)
    if KINDS["MeshService"] in kinds:
        rows = with_unknown_services(client, rows)
    columns = columns_of(kinds, is_wide=output == "wide" or has_namespaces, has_status=bool(statuses))
    if kinds == [KINDS["Dataplane"]]:
        # This import loads the kinds of proxies, which no other table needs.
        from mesh.proxies.readiness import NOT_LISTENING, Reason

        states = proxy_states(client, page["items"])
        # A proxy that is drained or has no application must not look like the others, not even to a script.
        reasons = {port.reason for state in states.values() for port in state.unready_reasons}
        is_unknown = any(state.status == "unknown" for state in states.values())
        if (
            (states and wants_status)
            or is_unknown
            or reasons & {Reason.DRAINED, Reason.CHECK_FAILS, *NOT_LISTENING}
        ):
            cells = {key: readiness_of(state) for key, state in states.items()}
            columns += (("STATUS", lambda document: cells.get(key_of(dict(document)), "-")),)
        columns += check_columns(states)
    return table([name for name, _ in columns], [[cell(row) for _, cell in columns] for row in rows])


def _with_identities(client: Client, meshes: Sequence[Document]) -> list[Document]:
    """Add HAS_IDENTITY to the documents of Meshes, which do not show whether a MeshIdentity gives them mTLS."""
    try:
        identities = items_in_all_meshes(client, KINDS["MeshIdentity"]) if meshes else []
    except NotFound:  # older Kuma versions lack this kind
        identities = []
    issuing = {identity["mesh"] for identity in identities if identity.get("spec", {}).get("provider")}
    return [mesh | {HAS_IDENTITY: mesh["name"] in issuing} for mesh in meshes]


def statuses_of(client: Client, documents: Sequence[Document]) -> dict[ResourceKey, PolicyStatus]:
    """Return the computed statuses of the policies and gateways among some resources; none from a control plane that
    has none, such as Kuma."""
    kinds = {kind.name for item in documents if (kind := KINDS.get(item["type"])) and kind.is_policy}
    keys = [key_of(item) for item in documents if item["type"] in (*kinds, "MeshGateway")]
    # Filter the request by the type, mesh or name that all of the resources share.
    parts = zip(("type", "mesh", "name"), zip(*keys, strict=True), strict=False)
    params = {name: values[0] for name, values in parts if len(set(values)) == 1}
    with unless_refused():
        statuses = client.request(LIST_STATUSES, params=params).items if keys else []
        return {ResourceKey(status.type, status.mesh, status.name): status for status in statuses}
    return {}


# --- watching --------------------------------------------------------------------------------


def _watch(client: Client, selection: _Selection, output: str) -> None:
    """Print the resources and then their changes, with the event types of kubectl."""
    columns = columns_of(selection.kinds, is_wide=output == "wide")
    headings = ["EVENT", *(name for name, _ in columns)]
    widest = ["MODIFIED", *headings[1:]]
    for n, changes in enumerate(_changes(client, selection)):
        if output in _TABLES:
            documents = [document for _, document in changes]
            if selection.kinds == [KINDS["Mesh"]]:
                documents = _with_identities(client, documents)
            rows = [
                [event, *(cell(document) for _, cell in columns)]
                for (event, _), document in zip(changes, documents, strict=True)
            ]
            widest = [max(cells, key=len) for cells in zip(widest, *rows, strict=True)]
            heading, _, *lines = table(headings, [widest, *rows]).splitlines(keepends=True)
            sys.stdout.write("".join(lines if n else [heading, *lines]))
        for event, document in () if output in _TABLES else changes:
            change = {"type": event, "object": selection.shown(document)}
            if output == "name":
                sys.stdout.write(_formatted(selection, {"items": [document]}, output, client))
            else:
                sys.stdout.write(
                    orjson.dumps(change).decode() + "\n"
                    if output == "json"
                    else f"---\n{render(change, output)}"
                )
        sys.stdout.flush()


def _changes(client: Client, selection: _Selection) -> Iterator[list[tuple[str, Document]]]:
    """Yield the current resources, then each commit's changes. A resource that stops matching counts as deleted."""
    index, documents = _list(client, selection)
    known = {key_of(document): document for document in documents}
    yield [("ADDED", document) for document in documents]
    is_single = len(selection.kinds) == 1
    kind, mesh = (selection.kinds[0].name, selection.mesh) if is_single else ("", None)
    for commit in client.watch(kind, mesh=mesh, since=index):
        changes = []
        for event in commit.events if isinstance(commit, Commit) else ():
            key = ResourceKey(event.type, event.mesh, event.name)
            if event.resource is not None and event.type in KINDS and selection.matches(event.resource):
                changes.append(("MODIFIED" if key in known else "ADDED", event.resource))
                known[key] = event.resource
            elif key in known:
                changes.append(("DELETED", known.pop(key)))
        yield changes
