"""`raftmesh history`, `diff` and `watch`: who changed a resource, when, why, and what.

The history is the audit log. As text it is newest first; as JSON lines it is oldest first, and
`--follow` continues where the export ends, across broken connections.
"""

import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice

import click
import msgspec
import orjson

from mesh.documents.field_diff import of_document
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.kinds import kind_of
from raftmesh.cli.names import (
    describe_key,
    kind_argument,
    mesh_option,
    name_argument,
    named_resource,
    reference,
    similar_name,
    stored_name,
)
from raftmesh.cli.output import print_coloured, printable, show, warn
from raftmesh.cli.parameters import MOMENT, TEXT, complete_kinds, output_option
from raftmesh.cli.resources.plan import results_lines
from raftmesh.client.client import Client, history_pages, path_of
from raftmesh.client.errors import decode_response
from raftmesh.client.watch import follow
from raftmesh_api.endpoint import Document
from raftmesh_api.history import GET_HISTORY, GET_HISTORY_DIFF, LIST_COMMITS, CommitSummary, Event

COMMITS_SHOWN = 20  # without a kind and --count
PAGE_COMMITS_MAX = 200
_since_option = click.option(
    "--since", type=MOMENT, default="", help="only changes after that log index or time, or in the last 5m"
)


@command()
@kind_argument(
    "[KIND]",
    default="",
    help="a kind, such as meshtimeout, or TYPE/NAME (default: the latest changes by users)",
)
@name_argument()
@mesh_option("", "the name of the mesh (default: all; for one resource: default)")
@click.option(
    "--all", "is_all", is_flag=True, help="all resources, and also the recent writes of the control plane"
)
@output_option((*TEXT, "jsonl", "name"), "name prints each changed resource once", wide="text")
@_since_option
@click.option(
    "--at", "--until", "at", type=MOMENT, default="", help="only changes up to that log index or time"
)
@click.option("--actor", default="", help="only changes by this user")
@click.option("--follow", "is_following", is_flag=True, help="continue with new changes until interrupted")
@click.option("--count", type=click.IntRange(0), default=0, metavar="N", help="stop after N events")
@connection_options
def history(
    kind_name: str,
    name: str,
    mesh: str,
    is_all: bool,
    output: str,
    since: str,
    at: str,
    actor: str,
    is_following: bool,
    count: int,
    connection: Connection,
) -> None:
    """Show who changed what, when and why: the audit log."""
    if kind_name and is_all:
        raise CommandError("KIND and --all are mutually exclusive")
    if is_following and (at or output not in ("text", "jsonl")):
        raise CommandError("--follow: cannot be used with --at, and needs -o text or jsonl")
    client, kind = connection.client(), None
    if kind_name:
        kind, mesh, name = named_resource(kind_name, name, mesh)
        name = stored_name(connection.client(at=at), kind, mesh or "default", name)
        mesh = (mesh or "default") if kind.scope == "mesh" and (mesh or name) else ""
    given = {
        "type": kind.name if kind else "",
        "mesh": mesh,
        "name": name,
        "since": since,
        "actor": actor,
        "at": at,
    }
    params = {key: value for key, value in given.items() if value} | {"include": "changes"}
    if is_following:
        _print_events(islice(_followed(client, params), count or None), output)
    elif output == "jsonl":
        _report_gaps(client, since, with_automatic=True)
        for line in islice(_exported_lines(client, params), count or None):
            print(line.decode())
    elif output == "text" and not (kind or is_all):
        _print_commits(client, params, count)
    else:
        pages = history_pages(client, params)
        newest = list(islice(pages, 1))
        if kind and name and not newest:
            _report_gaps(client, since)
            hint = similar_name(client, kind, mesh, name)
            raise CommandError(f'there is no change of {kind.name} "{name}" in the history{hint}')
        _print_newest_first(islice(chain(newest, pages), count or None), output)
        if since or not count:
            _report_gaps(client, since, with_automatic=is_all)


def _print_newest_first(events: Iterable[tuple[Event, Document]], output: str) -> None:
    if output == "text":
        _print_events((document for _, document in events), output)
        return
    listed = list(events)
    names = (reference((event.type, event.mesh, event.name)) for event, _ in listed)
    show(output, [document for _, document in listed], *dict.fromkeys(names))


def _report_gaps(client: Client, since: str, *, with_automatic: bool = False) -> None:
    """Say on standard error where the history begins, if `since` is before that, or is "" and changes have expired.

    Args:
        with_automatic: Whether to say, too, where the writes of the control plane and of proxies begin.
    """
    page = client.request(GET_HISTORY, params={"since": since or "0", "until": "0"})
    if page.beginning and (page.beginning.index or since not in ("", "0")):
        print(f"The history begins {page.beginning}", file=sys.stderr)
    if with_automatic and page.since_index < page.oldest_index:
        print(f"Up to index {page.oldest_index}, the history has only the changes by users", file=sys.stderr)


def event_lines(event: Event) -> list[str]:
    """Return one event as text."""
    what = f"{event.op} {describe_key((event.type, event.mesh, event.name))}"
    who = f"by {event.actor or 'the control plane'} via {event.via or '-'}"
    who += " (copied from Global)" if event.copied_by else ""
    return [
        printable(f"{event.index}  {event.time}  {what} {who}"),
        printable(f"    request {event.request_id}" + (f": {event.reason}" if event.reason else "")),
        *(f"    {of_document(msgspec.to_builtins(change))}" for change in event.changes),
        *(["    the former keys are not kept"] if event.keys_withheld else []),
    ]


def _print_events(events: Iterable[Document], output: str) -> None:
    for event in events:
        for line in (
            event_lines(decode_response(event, Event)) if output == "text" else [orjson.dumps(event).decode()]
        ):
            print_coloured(line)


def _exported_lines(client: Client, params: Mapping[str, str]) -> Iterator[bytes]:
    """Yield the JSON of each event, oldest first, as it arrives."""
    rest = b""
    with client.stream("/history", {**params, "format": "jsonl"}) as chunks:
        for chunk in chunks:
            *lines, rest = (rest + chunk).split(b"\n")
            yield from lines


def _followed(client: Client, params: Mapping[str, str]) -> Iterator[Document]:
    """Yield the events after `since`, endlessly. The past ones are exported, which reaches further back."""
    if since := params.get("since"):
        _report_gaps(client, since, with_automatic=True)
        index = client.index()
        yield from map(orjson.loads, _exported_lines(client, {**params, "at": str(index)}))
        params = {**params, "since": str(max(index, int(since) if since.isdecimal() else 0))}
    for _, message in follow(client, "/history", params):
        yield from message["events"]


def commits_by_users(
    client: Client, params: Mapping[str, str], page_size: int = COMMITS_SHOWN + 1
) -> Iterator[CommitSummary]:
    """Yield the transactions that neither the control plane nor a proxy wrote, newest first."""
    query = {**params, "automatic": "false", "size": str(page_size)}
    while True:
        page = client.request(LIST_COMMITS, params=query)
        yield from page.items
        if page.older is None:
            return
        query["at"] = str(page.older)


def undone_transaction(reason: str) -> str:
    """Return the transaction, as INDEX or INDEX.POSITION, that `undo` reverted with this reason; otherwise nothing."""
    match = re.match(r"undo of (\d+(?:\.\d+)?)(?::|$)", reason)
    return match[1] if match else ""


def undone_index(reason: str) -> int | None:
    """Return the index of the transaction that `undo` reverted with this reason; None for another reason."""
    name = undone_transaction(reason)
    return int(name.partition(".")[0]) if name else None


def commit_heading(commit: CommitSummary) -> str:
    """Return the index, time, author and reason of a transaction."""
    reason = f": {commit.reason}" if commit.reason else ""
    author = (commit.actor or "the control plane") + (" on Global" if commit.copied_by else "")
    return printable(f"{commit.index}  {commit.time}  by {author}{reason}")


def _print_commits(client: Client, params: Mapping[str, str], count: int) -> None:
    limit = count or (None if "since" in params else COMMITS_SHOWN)
    filters = {name: params[name] for name in ("mesh", "actor", "since", "at") if name in params}
    printed = 0
    for commit in commits_by_users(client, filters, min((limit or PAGE_COMMITS_MAX) + 1, PAGE_COMMITS_MAX)):
        if printed == limit:
            print("Older changes are omitted; use --count N or --since 1h", file=sys.stderr)
            return
        print(commit_heading(commit))
        for line in results_lines(commit.results):
            print_coloured(f"    {line}")
        if (guard := commit.guard) and not commit.actor.endswith(":guard"):
            print(printable(f"    guard {guard.id}: {guard.state}: {guard.message}"))
        if (more := commit.total - len(commit.results)) > 0:
            print(f"    and {more} more")
        printed += 1
    if not printed:
        print("No changes by users were found; --all includes those of the control plane", file=sys.stderr)
    _report_gaps(client, params.get("since", ""))


@command()
@kind_argument("KIND")
@name_argument()
@mesh_option()
@click.option(
    "--from", "--at", "since", type=MOMENT, required=True, help="a log index, a time, or an age such as 5m"
)
@click.option("--to", type=MOMENT, default="", help="(default: now)")
@output_option()
@connection_options
def diff(
    kind_name: str, name: str, mesh: str, since: str, to: str, output: str, connection: Connection
) -> None:
    """Show what changed in a resource between two log indexes or times."""
    kind, mesh, name = named_resource(kind_name, name, mesh)
    if not name:
        raise click.UsageError("NAME: is required")
    client = connection.client()
    stored = stored_name(connection.client(at=to), kind, mesh, name)
    # This also fails for a user who may not read the resource, to whom the difference would look empty.
    if client.call("GET", path_of(kind, mesh, stored), missing_ok=True).status == 404 and stored == name:
        stored = stored_name(connection.client(at=since), kind, mesh, name)
    given = {
        "type": kind.name,
        "mesh": mesh if kind.scope == "mesh" else "",
        "name": stored,
        "from": since,
        "at": to,
    }
    found, document = client.read(
        GET_HISTORY_DIFF, params={key: value for key, value in given.items() if value}
    )
    if found.beginning and found.beginning.index:
        warn(f"the history begins {found.beginning}, so earlier changes are not shown")
    if found.exists is False:
        hint = similar_name(client, kind, mesh, name)
        raise CommandError(f'there was no {kind.name} with name "{name}" at either point{hint}')
    if found.keys_withheld:
        warn("the history no longer has the former keys, so they were not compared")
    changes = [change for result in document["results"] for change in result["changes"]]
    if output != "text":
        show(output, changes)
    for change in changes if output == "text" else ():
        print_coloured(str(of_document(change)))


@command()
@kind_argument(
    "[KIND]",
    default="",
    shell_complete=complete_kinds,
    help="a kind, such as meshtimeout (default: all kinds)",
)
@name_argument()
@mesh_option("", "without KIND: all resources of the mesh (default: of all meshes)")
@_since_option
@click.option("--count", type=click.IntRange(0), default=0, metavar="N", help="stop after N lines")
@connection_options
def watch(kind_name: str, name: str, mesh: str, since: str, count: int, connection: Connection) -> None:
    """Print changes as they happen, one JSON object per line."""
    client, path, params = connection.client(), "/history", {"since": since} if since else {}
    if kind_name:
        kind, mesh = kind_of(kind_name), mesh or "default"
        path = path_of(kind, mesh, stored_name(client, kind, mesh, name))
    elif mesh:
        params["mesh"] = mesh
    for _, message in islice(follow(client, path, params), count or None):
        print(orjson.dumps(message).decode(), flush=True)
