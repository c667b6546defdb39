"""`raftmesh migrate kuma --global --back`: copy the changes made since a takeover back to the original Kuma.

Zones mirror their Global, so they can then return to it. Zone-owned resources are omitted, because the zones sync them.
The plan is shown first, and this control plane is not changed.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from mesh.documents.codec import decode, to_document
from mesh.errors import BadRequest, Invalid
from mesh.formats.durations import canonical
from mesh.kinds.mesh import MESH as MESH_KIND
from mesh.registry import KINDS
from mesh.resource import DISPLAY_NAME, ENV, K8S_NAMESPACE, MESH, ORIGIN, Resource, ResourceKey
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration import kubectl_files
from raftmesh.cli.migration.global_source import GlobalInventory, read_global
from raftmesh.cli.migration.manifests import add_manifests
from raftmesh.cli.migration.reports import INCOMPLETE, MigrateFlags, Result, plan_entry
from raftmesh.cli.migration.selection import key_of
from raftmesh.cli.names import qualified_name
from raftmesh.cli.output import Progress, confirm_write, pluralize, print_coloured
from raftmesh.cli.resources.export import in_order
from raftmesh.client.client import Client, path_of

_COMPUTED = frozenset({ORIGIN, MESH, DISPLAY_NAME})
_COMPUTED_ON_KUBERNETES = _COMPUTED | {ENV, K8S_NAMESPACE, "kuma.io/policy-role"}
_SECRETS_OF_LINKS = "zone-link-"  # name prefix of the secrets for this Global's zone links
_COMPUTED_FIELDS = ("creationTime", "modificationTime", "kri", "snis", "status")


class Change(NamedTuple):
    """A write to the source Kuma.

    Attributes:
        new: The document to write; None to delete the resource.
    """

    action: str
    key: ResourceKey
    new: Mapping[str, Any] | None


def copy_back(flags: MigrateFlags, source: Client, target: Client) -> Result:
    """Show what differs, and write what is confirmed to the source."""
    inventory = read_global(source)
    if inventory.is_alone:
        raise CommandError("--back: the source must be a global control plane")
    if flags.manifests:
        add_manifests(inventory, flags.manifests)
    changes = list(changes_of(inventory, _own(target, inventory)))
    if denied := sorted({"Secret", "GlobalSecret"} & inventory.own.denied.keys()):
        raise CommandError(
            f"--token: the source denies access to {' and '.join(denied)}, so zones that return could lose keys and "
            "CAs; use the token of an administrator, or --manifests"
        )
    for change in changes:
        print_coloured(f"{change.action} {qualified_name(*change.key)} at the source")
    plan = [plan_entry(change.action, change.key) for change in changes]
    if inventory.namespace and changes:
        return Result(_for_kubectl(inventory, changes, flags.output_dir), plan)
    if changes and not confirm_write(flags.yes):
        return Result(0, plan)
    failed = [problem for change in changes if (problem := _write(source, change))]
    print(
        f"report: {pluralize(len(changes) - len(failed), 'change')} written to the source, {len(failed)} failed"
    )
    if changes and not failed:
        failed = _differing(source, target, changes)
    print(
        "\n".join(failed) or "every zone can return: give it the address of the source again, and restart it"
    )
    return Result(1 if failed else 0, plan)


def _for_kubectl(inventory: GlobalInventory, changes: Sequence[Change], directory: Path | None) -> int:
    """Write the changes as manifests, and print the commands that apply them. Returns the exit status."""
    there = {key_of(document): document for document in inventory.own.documents}
    kubectl_files.check_names(sorted({*there, *(change.key for change in changes)}))
    if directory is None:
        raise CommandError(
            "--output-dir: required, because the API of a Kuma on Kubernetes is read-only; specify a directory for "
            "the manifests of these changes"
        )

    def stored(action: str) -> Iterator[kubectl_files.Manifest]:
        for key in (change.key for change in changes if change.action == action):
            document = _document(decode(there[key]), _COMPUTED_ON_KUBERNETES)
            yield kubectl_files.manifest_of(document, inventory.namespace)

    # Secrets come first: Kuma generates the CA and the keys of a Mesh that has none.
    new = sorted((update.new for update in changes if update.new), key=lambda item: item["type"] != "Secret")
    files = {
        kubectl_files.BEFORE: list(stored("update")),
        kubectl_files.CHANGED: [kubectl_files.manifest_of(item, inventory.namespace) for item in new],
        kubectl_files.DELETED: [kubectl_files.reference_to(manifest) for manifest in stored("delete")],
    }
    commands = kubectl_files.write_files(directory, files)
    print("next: run these commands in the cluster of the source, then repeat this one until nothing differs")
    print("\n".join(f"  {command}" for command in commands))
    return INCOMPLETE


def _differing(source: Client, target: Client, written: Sequence[Change]) -> list[str]:
    """Verify the writes, and return a message for each resource that still differs at the source.

    Kuma 3.0 drops fields such as a Mesh's `mtls`. The source also adds default policies to a new mesh; these are
    corrected first.
    """
    changes = _changes(source, target)
    new_meshes = {done.key.name for done in written if done.key.kind == "Mesh" and done.action == "create"}
    initial = [change for change in changes if change.key.mesh in new_meshes]
    for change in initial:
        _write(source, change)
    if initial:
        changes = _changes(source, target)
    return [
        f"differs: the source has not stored all fields of {qualified_name(*change.key)}"
        for change in changes
    ]


def _changes(source: Client, target: Client) -> list[Change]:
    inventory = read_global(source)
    return list(changes_of(inventory, _own(target, inventory)))


def _own(target: Client, inventory: GlobalInventory) -> list[Resource]:
    """Read this Global's own resources of the kinds that the source serves, without copies from zones."""
    resources = []
    with Progress() as progress:
        for kind in KINDS.values():
            if kind.name not in inventory.own.kinds or kind.name in inventory.own.denied or kind.read_only:
                continue
            progress.show(f"reading {kind.path} here")
            resources += [decode(document) for document in target.items(f"/{kind.path}")]
    return [
        resource
        for resource in resources
        if resource.origin != "zone" and not resource.name.startswith(_SECRETS_OF_LINKS)
    ]


def changes_of(inventory: GlobalInventory, here: Sequence[Resource]) -> Iterator[Change]:
    """Yield the changes that make the source equal to this Global, in an order in which they can be written."""
    there = {key_of(document): _decoded(document) for document in inventory.own.documents}
    computed = _COMPUTED_ON_KUBERNETES if inventory.namespace else _COMPUTED
    documents = {resource.key: _document(resource, computed) for resource in here}
    for document in in_order(documents.values()):
        key = key_of(document)
        if key not in there:
            yield Change("create", key, document)
        elif (old := there[key]) is not None and _comparable(_document(old, computed)) != _comparable(
            document
        ):
            yield Change("update", key, _with_computed_labels(document, old))
    own = [
        document
        for document in inventory.own.documents
        if there[key_of(document)] is not None and not document["name"].startswith(_SECRETS_OF_LINKS)
    ]
    for document in reversed(in_order(own)):
        if key_of(document) not in documents:
            yield Change("delete", key_of(document), None)


def _comparable(value: Any) -> Any:
    """A document with its durations as Kuma stores them: `1h` as `1h0m0s`. Labels and tags are kept."""
    if isinstance(value, dict):
        return {
            key: child if key.lower().endswith(("labels", "tags")) else _comparable(child)
            for key, child in value.items()
        }
    if isinstance(value, list | tuple):
        return [_comparable(item) for item in value]
    if isinstance(value, str):
        with suppress(ValueError):
            return canonical(value)
    return value


def _decoded(document: Mapping[str, Any]) -> Resource | None:
    """Decode a document; None if raftmesh rejects it, in which case it was never copied and cannot have changed."""
    try:
        return decode(document)
    except Invalid, BadRequest:
        return None


def _document(resource: Resource, computed: frozenset[str]) -> dict[str, Any]:
    """Return a resource as a Kuma document, without computed fields and labels.

    Args:
        computed: The labels to omit.
    """
    if MESH_KIND.owns(resource):
        # Only raftmesh has these fields.
        spec = msgspec.structs.replace(resource.spec, compatibility=None, protocol_selection=None)
        resource = replace(resource, spec=spec)
    labels = {name: value for name, value in resource.labels.items() if name not in computed}
    document = to_document(replace(resource, labels=labels))
    return {name: value for name, value in document.items() if name not in _COMPUTED_FIELDS}


def _with_computed_labels(document: dict[str, Any], stored: Resource) -> dict[str, Any]:
    """The document with the labels that Kuma has computed for the stored resource, and refuses to remove."""
    labels = {name: stored.labels[name] for name in _COMPUTED if name in stored.labels}
    return document | {"labels": document.get("labels", {}) | labels} if labels else document


def _write(source: Client, change: Change) -> str:
    """Write one change to the source; returns why it failed, or ""."""
    key = change.key
    path = path_of(KINDS[key.kind], key.mesh, key.name)
    try:
        if change.new is None:
            source.call("DELETE", path, missing_ok=True)
        else:
            source.call("PUT", path, body=change.new)
    except CommandError as error:
        return f"failed: {change.action} {key.kind} {key.name}: {' '.join(str(error).split())}"
    return ""
