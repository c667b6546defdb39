"""Copy zone-owned resources from the source Global, until the zones sync them to the target themselves.

Without it, the first zone that moves would lose the services of all other zones: a zone deletes what its Global does
not have.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from mesh.registry import KINDS
from mesh.resource import ORIGIN, ZONE
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.kuma import Document
from raftmesh.cli.names import qualified_name
from raftmesh.cli.output import Progress
from raftmesh.cli.resources.prune import key_of
from raftmesh.cli.resources.writing.batches import batches
from raftmesh.client.client import Client
from raftmesh_api.zones import STORE_COPIES, RefusedCopy, ZoneCopies


class Copied(NamedTuple):
    """The result of copying zone-owned resources.

    Attributes:
        changed: The number of resources written or deleted.
        problems: One line for each rejected resource or batch.
    """

    changed: int
    problems: tuple[str, ...]


def copy_zones(
    target: Client,
    copies: Mapping[str, Sequence[Document]],
    headers: Mapping[str, str],
) -> Copied:
    """Store the copies of these zones, by zone, and delete those that the zones no longer have."""
    changed, problems = 0, []
    stored = _stored(target, copies)
    with Progress() as progress:
        for zone, documents in copies.items():
            wanted = {key_of(document) for document in documents}
            for kind in sorted({key[0] for key in wanted | stored[zone]}):
                progress.show(f"copying {kind} of zone {zone}")
                gone = [{"mesh": mesh, "name": name} for k, mesh, name in stored[zone] - wanted if k == kind]
                for body in _bodies(kind, [copy for copy in documents if copy["type"] == kind], gone):
                    try:
                        response = target.request(STORE_COPIES, body, zone=zone, headers=headers)
                    except CommandError as error:
                        problems.append(f"{kind} of zone {zone}: {' '.join(str(error).split())}")
                        continue
                    changed += response.changed
                    problems += [_problem(kind, zone, refusal) for refusal in response.refused]
    return Copied(changed, tuple(problems))


def _stored(target: Client, zones: Iterable[str]) -> dict[str, set[tuple[str, str, str]]]:
    """Return the keys of the copies that the target already stores, by zone."""
    by_zone: dict[str, set[tuple[str, str, str]]] = {zone: set() for zone in zones}
    for kind in KINDS.values():
        if kind.path and kind.kds:
            for document in target.items(f"/{kind.path}"):
                labels = document.get("labels") or {}
                if labels.get(ORIGIN) == "zone" and labels.get(ZONE) in by_zone:
                    by_zone[labels[ZONE]].add(key_of(document))
    return by_zone


def _bodies(kind: str, documents: list[Document], gone: list[Document]) -> Iterator[ZoneCopies]:
    yield from (ZoneCopies(kind, resources=batch) for batch in batches(documents))
    yield from (ZoneCopies(kind, removed=batch) for batch in batches(gone))


def _problem(kind: str, zone: str, refused: RefusedCopy) -> str:
    return f"{qualified_name(kind, refused.mesh, refused.name)} of zone {zone}: {refused.reason}"
