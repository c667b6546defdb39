"""`raftmesh delete`: delete resources by name, or those that files declare."""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus

import click
import msgspec

from mesh.admission.mistakes import find_mistakes
from mesh.kinds.base import Kind
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError, HarmfulWrite
from raftmesh.cli.names import (
    copy_name,
    describe_key,
    is_mesh_given,
    kind_argument,
    mesh_option,
    named_keys,
    names_argument,
    reference,
    similar_name,
)
from raftmesh.cli.parameters import FILE, exclusive, flag, output_option, pass_flags, reason_option
from raftmesh.cli.resources.apply import OUTPUTS
from raftmesh.cli.resources.documents import (
    Input,
    InputFlags,
)
from raftmesh.cli.resources.locations import field_lines
from raftmesh.cli.resources.plan import Key
from raftmesh.cli.resources.writing.confirmation import check_write
from raftmesh.cli.resources.writing.preconditions import (
    expected_version,
    if_match_option,
)
from raftmesh.cli.resources.writing.safeguards import Safeguards, safeguard_options
from raftmesh.client.client import Client, path_of, reason_headers
from raftmesh.client.errors import ApiError, NotFound
from raftmesh_api.guards import Guard
from raftmesh_api.transactions import Delete, Plan, Result


@dataclass(frozen=True)
class _DeletedInput(InputFlags):
    files: Sequence[str] = flag(
        "-f",
        "--file",
        type=FILE,
        multiple=True,
        metavar="FILE|DIR|URL|-",
        help="in place of TYPE and NAME: delete the resources of these documents, all or none",
    )


@command()
@kind_argument("[TYPE]", default="")
@names_argument("the names of resources, deleted all or none")
@pass_flags(_DeletedInput, "source")
@click.option("--ignore-not-found", is_flag=True, help="succeed if a resource does not exist")
@click.option("--dry-run", "is_dry_run", is_flag=True, help="show what would be deleted, and delete nothing")
@mesh_option()
@if_match_option
@safeguard_options
@reason_option
@output_option(OUTPUTS)
@connection_options
def delete(
    kind_name: str,
    names: Sequence[str],
    source: InputFlags,
    ignore_not_found: bool,
    is_dry_run: bool,
    mesh: str,
    if_match: str | None,
    safeguards: Safeguards,
    reason: str,
    output: str,
    connection: Connection,
) -> int:
    """Delete resources, by name or from files.

    A deletion that takes other resources or a signing key with it needs a confirmation, or --yes in a script.
    """
    safeguards.refuse_guard_with({"--dry-run": is_dry_run})
    exclusive({"TYPE": kind_name, "-f": source.files}, required=True)
    if source.files:
        exclusive({"-f": source.files, "--mesh": is_mesh_given()})
        keys: list[Key] = _declared_keys(source.read())
    elif source.recursive or source.pairs:
        raise CommandError("-R and -v: require -f")
    else:
        keys = named_keys(kind_name, names, mesh)
    deleter = _Deleter(connection.client(), reason, safeguards, is_dry_run, ignore_not_found)
    version = expected_version(if_match, None, len(keys))
    if source.files or len(keys) > 1:
        results = deleter.delete_all([Delete(*key, version) for key in deleter.existing(keys)])
    else:
        results = deleter.delete_named(keys[0], version)
    lines = [
        reference(result.key)
        if output == "name"
        else f"deleted {describe_key(result.key, mesh)}" + " (dry run)" * is_dry_run
        for result in results
    ]
    return safeguards.report(deleter.client, deleter.guard, output, {"results": list(results)}, lines, keys)


@dataclass
class _Deleter:
    """The deletion steps of one command. A dry run returns the plan's results. All methods raise CommandError."""

    client: Client
    reason: str
    safeguards: Safeguards
    is_dry_run: bool
    ignore_not_found: bool
    guard: Guard | None = None  # the one that the deletion has started

    def existing(self, keys: Sequence[Key]) -> list[Key]:
        """Return the keys of existing resources, each once."""
        at, existing = {"at": str(self.client.index())}, []
        for kind, mesh, name in dict.fromkeys(keys):
            if (
                self.client.call("GET", path_of(KINDS[kind], mesh, name), params=at, missing_ok=True).status
                != 404
            ):
                existing.append((kind, mesh, name))
            elif not self.ignore_not_found:
                raise CommandError(
                    f'there is no {kind} with name "{name}", so nothing was deleted; use --ignore-not-found'
                )
        return existing

    def delete_all(self, operations: Sequence[Delete]) -> tuple[Result, ...]:
        """Delete in one transaction."""
        if not operations:
            return ()
        planned = check_write(
            self.client, operations, {}, yes=self.safeguards.yes or self.is_dry_run, linearizable=True
        )
        if self.is_dry_run:
            return planned.results
        written = self.safeguards.transact(self.client, operations, planned, self.reason)
        self.guard = written.guard
        return written.results

    def delete_named(self, key: Key, version: int | None) -> tuple[Result, ...]:
        """Delete one resource, or the copy that has this name, with the request and the errors of kumactl."""
        kind, mesh, name = KINDS[key[0]], key[1], key[2]
        if not name:
            raise CommandError("NAME: is required")
        results = self._try(kind, mesh, name, version)
        if not results and (copy := copy_name(self.client, kind, mesh, name)) != name:
            if kind.name not in INSIGHT_OF_KIND and copy.startswith(f"{name}-"):
                remedy = f'"{copy}" is a copy from another cluster, so delete it there'
                raise CommandError(f'there is no {kind.name} with name "{name}"; {remedy}')
            results = tuple(
                msgspec.structs.replace(result, name=name)
                for result in self._try(kind, mesh, copy, version)[:1]
            )
        if not results and not self.ignore_not_found:
            hint = similar_name(self.client, kind, mesh, name)
            raise CommandError(f'there is no {kind.name} with name "{name}"{hint}')
        return results

    def _try(self, kind: Kind, mesh: str, name: str, version: int | None) -> tuple[Result, ...]:
        if self.is_dry_run or self.safeguards.guard_s:
            with contextlib.suppress(NotFound):
                return self.delete_all([Delete(kind.name, mesh, name, version)])
            return ()
        headers = reason_headers(self.reason) | ({"If-Match": f'"{version}"'} if version else {})
        planned = Plan(0, ())
        try:
            planned = check_write(self.client, [Delete(kind.name, mesh, name)], {}, yes=self.safeguards.yes)
        except ApiError as error:
            # The deletion reports a refusal, as it does to kumactl. But it may succeed where only its check has failed.
            has_failed = error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
            if (has_failed or error.status == HTTPStatus.TOO_MANY_REQUESTS) and not self.safeguards.yes:
                raise HarmfulWrite(
                    f"this deletion could not be checked, so it was not written: {error}. Retry later, or add --yes"
                ) from None
        if planned.id and not self.safeguards.yes:
            with contextlib.suppress(NotFound):
                deletion = Delete(kind.name, mesh, name, version)
                return self.safeguards.transact(self.client, [deletion], planned, self.reason).results
            return ()
        path, params = path_of(kind, mesh, name), {"check": "0s"} if planned.results else {}
        if self.client.call("DELETE", path, params=params, headers=headers, missing_ok=True).status == 404:
            return ()
        warnings = planned.results[0].warnings if planned.results else ()
        return (Result(kind.name, mesh, name, "deleted", warnings=warnings),)


def _declared_keys(given: Input) -> list[Key]:
    """Return the keys of the documents. Raises CommandError for a mistake that may name another resource."""
    writable = given.writable()
    for _, document in writable:
        if mistakes := [each for each in find_mistakes(document) if not each.field.startswith("spec.")]:
            raise CommandError(f"resource[{document.position}] is not valid{field_lines(document, mistakes)}")
    return [resource.key for resource, _ in writable]
