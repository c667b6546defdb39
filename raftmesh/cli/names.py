"""Names of resources: their completion in a shell, suggestions for misspelled ones, and the stored name of a copy.

A pod `web-7d9f` of the namespace `shop` is stored on Global as `web-7d9f-HASH`, and in its zone as `web-7d9f.shop`.
Commands take `web-7d9f` and `web-7d9f.shop` in both places. A stored name always takes precedence.
"""

import contextlib
import dataclasses
import io
import re
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from mesh.errors import closest
from raftmesh.cli.common import Connection
from raftmesh.cli.errors import CommandError
from raftmesh.cli.kinds import kind_of
from raftmesh.cli.parameters import Decorator, complete_kinds
from raftmesh.client.client import Client, Stored, path_of
from raftmesh.client.errors import NotFound
from raftmesh_api.transport.limits import PAGE_SIZE_MAX

if TYPE_CHECKING:
    from mesh.registry import Kind

DISPLAY_NAME, NAMESPACE, ZONE = "kuma.io/display-name", "k8s.kuma.io/namespace", "kuma.io/zone"
ORIGIN_COLUMNS = (("DISPLAY NAME", DISPLAY_NAME), ("NAMESPACE", NAMESPACE), ("ZONE", ZONE))
"""The heading and the label of the columns that tell copies apart."""

COMPLETION_TIMEOUT_S = 2.0  # for each address, while the shell waits
_SAFE_IN_SHELL = re.compile(r"\w[\w.-]*", re.ASCII)
_SHOWN_MAX = 10
type Document = Mapping[str, Any]
type Completer = Callable[[click.Context, click.Parameter, str], list[str]]


def label_of(document: Document, key: str) -> str:
    """Return the value of a label, or ""."""
    return str((document.get("labels") or {}).get(key, ""))


def complete_names(kind_name: str = "") -> Completer:
    """Return a completer of the names of resources: of this kind, or of that in the command's parameter `kind_name`."""

    def complete(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
        return _names_to_complete(kind_name or ctx.params.get("kind_name") or "", ctx.params, incomplete)

    return complete


def complete_references(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete a kind, and after a slash the name of one of its resources."""
    kind_name, slash, name = incomplete.partition("/")
    if not slash:
        return complete_kinds(ctx, param, incomplete)
    return [f"{kind_name}/{match}" for match in _names_to_complete(kind_name, ctx.params, name)]


def _complete_more(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Complete a later argument of `TYPE NAME...` or `TYPE/NAME...`."""
    complete = complete_references if "/" in (ctx.params.get("kind_name") or "") else complete_names()
    return complete(ctx, param, incomplete)


def mesh_option(default: str = "default", help: str = "the name of the mesh") -> Decorator:
    """Add -m as the parameter `mesh`."""
    completer = complete_names("mesh")
    return click.option("-m", "--mesh", default=default, metavar="MESH", help=help, shell_complete=completer)


def kind_argument(metavar: str = "TYPE", **attributes: Any) -> Decorator:
    """Add the argument `kind_name`, which `named_resource` and `named_keys` parse."""
    attributes.setdefault("shell_complete", complete_references)
    attributes.setdefault("help", "a kind, such as meshtimeout; or TYPE/NAME")
    return click.argument("kind_name", metavar=metavar, **attributes)


def name_argument(help: str = "the name of the resource") -> Decorator:
    """Add the optional argument `name` after `kind_argument`."""
    return click.argument("name", default="", shell_complete=complete_names(), help=help)


def names_argument(help: str = "the names of resources (default: all)") -> Decorator:
    """Add the arguments `names` after `kind_argument`."""
    help += "; after TYPE/NAME, more of that form"
    return click.argument("names", metavar="[NAME]...", nargs=-1, shell_complete=_complete_more, help=help)


def _names_to_complete(kind_name: str, params: Mapping[str, Any], incomplete: str) -> list[str]:
    """Return the names of a kind's resources that begin with `incomplete`; none, silently, if the request fails.

    Args:
        params: The command-line parameters parsed so far, which select the control plane and the mesh.
    """
    given = {field.name: params.get(field.name) for field in dataclasses.fields(Connection)}
    settings: dict[str, Any] = {**given, "timeout_s": COMPLETION_TIMEOUT_S, "log_level": "off"}
    try:
        with contextlib.redirect_stderr(io.StringIO()):
            path = path_of(kind_of(kind_name), params.get("mesh") or "default")
            query = {"size": str(PAGE_SIZE_MAX)} | ({"name": incomplete} if incomplete else {})
            items = Connection(**settings).client().call("GET", path, params=query).body["items"]
            names = [str(item["name"]) for item in items]
    except CommandError, KeyError, TypeError:
        return []
    return [name for name in names if name.startswith(incomplete) and _SAFE_IN_SHELL.fullmatch(name)]


def is_mesh_given() -> bool:
    """Return whether the running command has --mesh on its command line."""
    return click.get_current_context().get_parameter_source("mesh") is not click.ParameterSource.DEFAULT


def named_resource(argument: str, name: str, mesh: str) -> tuple[Kind, str, str]:
    """Parse `TYPE NAME` or `TYPE/[MESH/]NAME` into kind, mesh and name. Raises CommandError.

    The returned mesh is "" for a kind that is not mesh-scoped.

    Args:
        mesh: The value of --mesh.
    """
    kind_name, *parts = argument.split("/")
    kind = kind_of(kind_name)
    if len(parts) > (2 if kind.scope == "mesh" else 1) or not all(parts):
        forms = "TYPE/NAME or TYPE/MESH/NAME" if kind.scope == "mesh" else "TYPE/NAME"
        raise CommandError(f"{argument}: must be {forms}")
    if parts and name:
        raise CommandError(f"NAME: {argument} already names a resource")
    if len(parts) == 2:
        if is_mesh_given() and mesh != parts[0]:
            raise CommandError(f"--mesh {mesh}: {argument} is in another mesh")
        mesh = parts[0]
    return kind, mesh if kind.scope == "mesh" else "", parts[-1] if parts else name


def named_keys(first: str, others: Sequence[str], mesh: str) -> list[tuple[str, str, str]]:
    """Return the keys of `TYPE NAME...` or `TYPE/NAME...`; one without a name for `TYPE` alone. Raises CommandError."""
    arguments = [first, *others]
    if all("/" in argument for argument in arguments):
        named = [named_resource(argument, "", mesh) for argument in arguments]
    elif mixed := [argument for argument in others if "/" in argument]:
        raise CommandError(f"{mixed[0]}: cannot follow TYPE NAME; write all resources as TYPE/NAME")
    else:
        named = [named_resource(first, argument, mesh) for argument in others or [""]]
    return [(kind.name, its_mesh, name) for kind, its_mesh, name in named]


def reference(key: tuple[str, str, str], implied_mesh: str | None = "default") -> str:
    """Return a resource as `-o name` prints it: `TYPE/NAME`, or `TYPE/MESH/NAME` if its mesh is not the implied one.

    The command that reads it may have no --mesh, so no other mesh than the default one may be implied.
    """
    kind, mesh, name = key
    return "/".join([kind.lower(), *([] if mesh in ("", implied_mesh) else [mesh]), name])


def describe_key(key: tuple[str, str, str], implied_mesh: str = "") -> str:
    """Return `MeshTimeout "slow" in mesh "default"`, without the mesh if it is the implied one."""
    kind, mesh, name = key
    return f'{kind} "{name}"' + ("" if mesh in ("", implied_mesh) else f' in mesh "{mesh}"')


def qualified_name(kind: str, mesh: str, name: str) -> str:
    """Return `MeshTimeout default/slow`, or `Zone east` for a resource without a mesh."""
    return f"{kind} {mesh}/{name}" if mesh else f"{kind} {name}"


def similar_name(client: Client, kind: Kind, mesh: str, name: str) -> str:
    """Return a line to add to the error about a missing resource, with the name or mesh that was probably meant."""
    try:
        items = client.call("GET", path_of(kind, None), params={"size": str(PAGE_SIZE_MAX)}).body["items"]
        keys = [(str(item.get("mesh", mesh)), str(item["name"])) for item in items]
    except CommandError, KeyError, TypeError:
        return ""
    meshes = [f"--mesh {other}" for other, known in keys if known == name and other != mesh]
    similar = meshes[0] if meshes else closest(name, (known for other, known in keys if other == mesh))
    return f"\nDid you mean {similar}?" if similar else ""


def get_stored(client: Client, kind: Kind, mesh: str, name: str) -> Stored:
    """Return the resource or copy with this name. Raises CommandError."""
    try:
        return client.get(kind.name, stored_name(client, kind, mesh, name), mesh=mesh)
    except NotFound:
        hint = similar_name(client, kind, mesh, name)
        raise CommandError(f'there is no {kind.name} with name "{name}"{hint}') from None


def stored_name(client: Client, kind: Kind, mesh: str, name: str, *, suggest: bool = False) -> str:
    """Resolve a name to the stored one: itself if it exists, otherwise that of a synced copy. Raises CommandError.

    Args:
        suggest: Fail with a hint if there is no such resource, but one with a similar name.
    """
    if not name:
        return name
    try:
        client.call("GET", path_of(kind, mesh, name))
    except CommandError as error:
        if error.status == 404:
            copy = copy_name(client, kind, mesh, name)
            if suggest and copy == name and (hint := similar_name(client, kind, mesh, name)):
                raise CommandError(f"{error}{hint}") from None
            return copy
        if error.status not in (400, 401, 403, 410):  # the command's own request explains these
            raise
    return name


def copy_name(client: Client, kind: Kind, mesh: str, name: str) -> str:
    """Return the stored name of the copy that NAME or NAME.NAMESPACE refers to; `name` if there is none.

    Raises CommandError if there are several.
    """
    copies = _copies(client, kind, mesh, name)
    display_name, _, namespace = name.rpartition(".")
    if display_name:
        copies += [
            copy
            for copy in _copies(client, kind, mesh, display_name)
            if label_of(copy, NAMESPACE) == namespace
        ]
    if len(copies) > 1:
        listed = "".join(f"\n* {_described(copy)}" for copy in copies[:_SHOWN_MAX])
        raise CommandError(
            f"NAME: {name!r} matches {len(copies)} resources of the kind {kind.name}; "
            f"use NAME.NAMESPACE, or one of the stored names:{listed}"
        )
    return str(copies[0]["name"]) if copies else name


def _copies(client: Client, kind: Kind, mesh: str, display_name: str) -> list[Document]:
    from mesh.naming import HASHED_NAME_CHARS_MAX

    try:
        documents = client.items(path_of(kind, mesh), {f"filter[labels.{DISPLAY_NAME}]": display_name})
    except CommandError as error:
        if 400 <= error.status < 500:  # no such mesh, or no right to list
            return []
        raise
    prefix = f"{display_name[:HASHED_NAME_CHARS_MAX]}-", f"{display_name}."
    return [
        document
        for document in documents
        if label_of(document, DISPLAY_NAME) == display_name
        and str(document.get("name", "")).startswith(prefix)
    ]


def _described(document: Document) -> str:
    places = (("namespace", label_of(document, NAMESPACE)), ("zone", label_of(document, ZONE)))
    return ", ".join([str(document["name"]), *(f"{what} {value}" for what, value in places if value)])
