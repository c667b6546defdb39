"""`raftmesh edit`: change a resource in an editor, without overwriting what somebody else wrote meanwhile."""

import tempfile

import click

from mesh.registry import Kind
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError, HarmfulWrite
from raftmesh.cli.names import (
    get_stored,
    kind_argument,
    mesh_option,
    name_argument,
    named_resource,
)
from raftmesh.cli.parameters import reason_option
from raftmesh.cli.resources.apply import report_write
from raftmesh.cli.resources.documents import decode_document, parse
from raftmesh.cli.resources.get import resource_yaml
from raftmesh.cli.resources.prune import key_of
from raftmesh.cli.resources.writing.confirmation import check_write
from raftmesh.cli.resources.writing.safeguards import Safeguards, safeguard_options
from raftmesh.client.client import Client, Stored, reason_headers
from raftmesh.client.errors import Conflict
from raftmesh_api.endpoint import Document
from raftmesh_api.transactions import Put, Written

_COMPUTED = ("creationTime", "modificationTime", "kri", "snis", "status")
_MARK = "#> "  # marks our own comments, which are replaced at each attempt
_HELP = "Save and close the editor to write this resource. An unchanged or empty file cancels the edit."


class _Rejected(CommandError):
    """The edited text is invalid, and the user can correct it."""


@command()
@kind_argument()
@name_argument()
@mesh_option()
@safeguard_options
@reason_option
@connection_options
def edit(
    kind_name: str, name: str, mesh: str, safeguards: Safeguards, reason: str, connection: Connection
) -> int:
    """Change a resource in the editor that VISUAL or EDITOR names."""
    reason_headers(reason)
    (kind, mesh, name), client = named_resource(kind_name, name, mesh), connection.client()
    if not name:
        raise CommandError("NAME: is required")
    stored = get_stored(client, kind, mesh, name)
    text = original = resource_yaml(kind, _editable(stored.document))
    error: CommandError | None = None
    while True:
        try:
            previous, text = text, _run_editor(text, f"Error: {error}" if error else "")
        except CommandError as failure:
            raise (_keep_copy(failure, text) if error else failure) from None
        if text == original or not text.strip():
            print("edit cancelled; nothing was changed")
            return 0
        if error and text == previous:
            raise _keep_copy(error, text)
        try:
            written = _write(client, kind, stored, text, reason, safeguards)
        except _Rejected as rejected:
            error = rejected
        except CommandError as failure:
            raise _keep_copy(failure, text) from None
        else:
            return report_write(client, written, "text", safeguards)


def _editable(document: Document) -> Document:
    return {field: value for field, value in document.items() if field not in _COMPUTED}


def _run_editor(text: str, error: str) -> str:
    comments = "".join(f"{_MARK}{line}\n" for line in (_HELP, *error.splitlines()))
    try:
        edited = click.edit(comments + text, extension=".yaml", require_save=False) or ""
    except click.ClickException as failure:
        raise CommandError(f"{failure.message}; set EDITOR to your editor") from None
    return "".join(line for line in edited.splitlines(keepends=True) if not line.startswith(_MARK))


def _write(
    client: Client, kind: Kind, stored: Stored, text: str, reason: str, safeguards: Safeguards
) -> Written:
    """Write the text unless the resource was changed since it was read. Raises _Rejected or CommandError."""
    key = key_of(stored.document)
    try:
        documents = parse("the file", text).documents
        for document in documents:
            document.file = ""  # the comments with the error would shift the lines
        if [decode_document(0, document).key for document in documents] != [key]:
            raise CommandError("type, mesh and name cannot be changed, and the file must have one document")
    except CommandError as error:
        raise _Rejected(str(error)) from None
    # The control plane may have written the status, which changes the version, too.
    client.index()
    current = client.get(kind.name, key.name, mesh=key.mesh)
    is_same = _editable(current.document) == _editable(stored.document)
    operations = [Put(documents[0], current.version if is_same else stored.version)]
    try:
        planned = check_write(client, operations, {key: documents[0]}, yes=safeguards.yes)
        return safeguards.transact(client, operations, planned, reason)
    except Conflict as error:
        raise CommandError(f"{error}: it was changed while you were editing; nothing was written") from None
    except CommandError as error:
        raise _Rejected(str(error)) if error.status == 400 else error from None


def _keep_copy(error: CommandError, text: str) -> CommandError:
    """Save the edited text where only this user can read it, and return the error with its path."""
    with tempfile.NamedTemporaryFile("w", prefix="raftmesh-edit-", suffix=".yaml", delete=False) as file:
        file.write(text)
    error_type = HarmfulWrite if isinstance(error, HarmfulWrite) else CommandError
    return error_type(f"{error}\nYour changes are saved in {file.name}")
