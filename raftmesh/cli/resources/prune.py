"""`raftmesh apply --prune -l label=value`: delete the resources with the label that are not in the documents.

The label defines the set of managed resources. So pruning requires one, every document must have it, and no
resource without it is ever deleted. The deletions are part of the transaction that writes the documents, each
on the condition that the resource has not changed since it was listed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import click

from mesh.registry import KINDS, Kind
from mesh.resource import Resource, ResourceKey
from raftmesh.cli.client import Client
from raftmesh.cli.common import all_items, path_of
from raftmesh.cli.errors import CommandError

Labels = Mapping[str, str]


selector_option = click.option(
    "-l",
    "--selector",
    multiple=True,
    metavar="LABEL=VALUE",
    help="a label that resources must have; repeat for more",
)


def labels_of(selector: Iterable[str]) -> dict[str, str]:
    """`["a=1,b=2"]` as labels. Raises CommandError."""
    labels = {}
    for part in (part for each in selector for part in each.split(",") if part):
        name, equals, value = part.partition("=")
        if not equals or not name or not value:
            raise CommandError(f"-l {part!r}: must be label=value")
        labels[name] = value
    return labels


def has_labels(document: Mapping[str, Any], labels: Labels) -> bool:
    found = document.get("labels") or {}
    return all(found.get(name) == value for name, value in labels.items())


def pruned(client: Client, resources: list[Resource], selector: Sequence[str]) -> list[dict[str, Any]]:
    """The deletions, meshes last since deleting one deletes its resources. Raises CommandError."""
    labels = labels_of(selector)
    if not labels:
        raise CommandError(
            "--prune: requires -l label=value; without it, all other resources would be deleted"
        )
    _check_membership(resources, labels)
    kept = {resource.key for resource in resources}
    found = [
        (kind, document)
        for kind in _prunable()
        for document in _labelled(client, kind, labels)
        if _key(kind, document) not in kept
    ]
    return [_deletion(client, kind, document, labels) for kind, document in found]


def _check_membership(resources: list[Resource], labels: Labels) -> None:
    """Reject documents without the labels, which would be written now and never pruned."""
    for n, resource in enumerate(resources):
        if not has_labels({"labels": resource.labels}, labels):
            wanted = ",".join(f"{name}={value}" for name, value in labels.items())
            raise CommandError(
                f'resource[{n}]: {resource.kind} "{resource.name}" must have the labels {wanted} of --prune'
            )


def _prunable() -> list[Kind]:
    kinds = [kind for kind in KINDS.values() if kind.path and not kind.read_only]
    return sorted(kinds, key=lambda kind: kind.name == "Mesh")


def _labelled(client: Client, kind: Kind, labels: Labels) -> list[Mapping[str, Any]]:
    params = {f"filter[labels.{name}]": value for name, value in labels.items()}
    try:
        return all_items(client, f"/{kind.path}", params | {"consistency": "linearizable"})
    except CommandError as error:
        if error.status == 403:  # without the right to read them, there is none to delete them
            return []
        raise


def _key(kind: Kind, document: Mapping[str, Any]) -> ResourceKey:
    return ResourceKey(kind.name, document.get("mesh", "") if kind.scope == "mesh" else "", document["name"])


def _deletion(client: Client, kind: Kind, document: Mapping[str, Any], labels: Labels) -> dict[str, Any]:
    key = _key(kind, document)
    answer = client.call("GET", path_of(kind, key.mesh, key.name))
    if not has_labels(answer.body, labels):
        raise CommandError(f'{key.kind} "{key.name}" was changed meanwhile; retry')
    version = int(answer.headers["ETag"].strip('"'))
    return {"op": "delete", "type": key.kind, "mesh": key.mesh, "name": key.name, "ifVersion": version}
