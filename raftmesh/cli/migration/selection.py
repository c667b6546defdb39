"""Plan which of another control plane's resources to write here and in which order, then write them.

The plan comes from dry runs on the target, by the code that writes the resources, so an error is known before
anything is written. Labels that a control plane computes are not copied: the target computes its own. Copies
that belong to another control plane (a zone's on Global, Global's in a zone) come by synchronisation instead.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from mesh.admission.mistakes import may_have_mistakes
from mesh.kinds.base import Kds
from mesh.proxies.self_registration import FOR_PROXY
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS, POLICY_KINDS, Kind
from mesh.resource import ENV, MESH, ORIGIN, POLICY_ROLE, ZONE, ResourceKey
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.kuma import Inventory, at
from raftmesh.cli.migration.trust_domains import with_fixed_trust_domains
from raftmesh.cli.output import Progress
from raftmesh.cli.resources.export import OWN_CAS, USER_KEYS, arrange_documents, in_order
from raftmesh.cli.resources.writing.batches import batches
from raftmesh.client.client import Client
from raftmesh_api.transactions import FieldChange, Put

type Document = dict[str, Any]
type Action = Literal["create", "update", "keep", "skip", "refuse"]
_COMPUTED_LABELS = frozenset({MESH, ORIGIN, ZONE, ENV, POLICY_ROLE, "kuma.io/proxy-type"})
_SKIP = "skipCreatingInitialPolicies"
DRY_RUN_BATCH = 500
_NOT_COPIED = frozenset({"creationTime", "modificationTime", "kri", "status"})
_OUTCOMES: Mapping[str, Action] = {"created": "create", "updated": "update", "unchanged": "keep"}


class Item(NamedTuple):
    """The action planned for one resource.

    Attributes:
        changes: The field changes, in the API's form.
        batch_deletes: The resources that the target deletes when it writes the batch with this resource.
    """

    key: ResourceKey
    action: Action
    reason: str = ""
    changes: tuple[FieldChange, ...] = ()
    operation: Put | None = None
    warnings: tuple[str, ...] = ()
    batch_deletes: frozenset[tuple[str, str, str]] = frozenset()


@dataclass
class Migration:
    """A migration plan.

    Attributes:
        items: The planned actions, in write order.
        only_here: The resources that only the target has, which stay in force: policies, and copied proxies that never
            connected. In a takeover, all resources that zones would receive.
        replaced: Those resources of the target that give way to the copies instead, such as its initial MeshIdentity.
    """

    items: list[Item] = field(default_factory=list)
    only_here: list[ResourceKey] = field(default_factory=list)
    replaced: list[ResourceKey] = field(default_factory=list)

    def of(self, *actions: Action) -> list[Item]:
        return [item for item in self.items if item.action in actions]


def plan(target: Client, inventory: Inventory) -> Migration:
    """Plan an action for each resource, by dry runs. Raises CommandError if the target cannot do them."""
    migration = Migration()
    present = {mesh["name"]: mesh for mesh in target.items("/meshes")}
    wanted: list[Document] = []
    for document in inventory.documents:
        if reason := _skip_reason(document, inventory):
            migration.items.append(Item(key_of(document), "skip", reason))
        else:
            wanted.append(document)
    if inventory.is_taken_over:
        operations = [takeover_operation(resource) for resource in in_order(wanted)]
    else:
        if inventory.mode == "zone":
            wanted = with_fixed_trust_domains(wanted, inventory.zone, target)
        # A MeshService that is generated from its Dataplanes before its copy arrives would get a new virtual IP.
        ordered = sorted(
            arrange_documents(wanted), key=lambda item: item["type"] not in ("Mesh", "MeshService")
        )
        documents = (
            _for_proxy(resource) if key_of(resource) in inventory.self_registered else resource
            for resource in ordered
        )
        operations = [copy_operation(copy_document(document, present)) for document in documents]
    meshes = [operation for operation in operations if operation.resource["type"] == "Mesh"]
    with Progress() as progress:
        for batch in batches(operations, count_max=DRY_RUN_BATCH):
            progress.show(f"planning {len(migration.items)} of {len(inventory.documents)}")
            migration.items += _planned(target, batch, [mesh for mesh in meshes if mesh not in batch])
    deleted = {key for item in migration.items for key in item.batch_deletes}
    for key in _only_here(target, inventory):
        (migration.replaced if key in deleted else migration.only_here).append(key)
    return migration


def _for_proxy(document: Document) -> Document:
    return document | {"labels": {**(document.get("labels") or {}), FOR_PROXY: "true"}}


def _only_here(target: Client, inventory: Inventory) -> Iterator[ResourceKey]:
    there = {key_of(document) for document in inventory.documents}
    meshes = {key.name for key in there if key.kind == "Mesh"}
    for kind in KINDS.values():
        is_proxy = kind.name in INSIGHT_OF_KIND and not inventory.is_taken_over
        is_listed = kind.is_policy or is_proxy or (inventory.is_taken_over and _is_for_zones(kind))
        for document in (
            target.items(f"/{kind.path}") if is_listed and kind.name not in inventory.denied else ()
        ):
            key = key_of(document)
            if is_proxy and FOR_PROXY not in (document.get("labels") or {}):
                continue
            if inventory.is_taken_over and (document.get("labels") or {}).get(ORIGIN) == "zone":
                continue  # of a zone, which the source may know, too
            if key not in there and (inventory.is_taken_over or is_proxy or key.mesh in meshes):
                yield key


def _is_for_zones(kind: Kind) -> bool:
    """Whether zones get the resources of a kind, without exceptions by name."""
    is_written = bool(kind.path) and not kind.read_only
    return is_written and Kds.GLOBAL_TO_ZONES in kind.kds and kind.name != "GlobalSecret"


def key_of(document: Mapping[str, Any]) -> ResourceKey:
    """Return the key of a document, or of a deletion."""
    kind = KINDS[document["type"]]
    return ResourceKey(kind.name, document.get("mesh", "") if kind.scope == "mesh" else "", document["name"])


def _skip_reason(document: Document, inventory: Inventory) -> str:
    """Why a resource is not to be copied; "" if it is."""
    origin = (document.get("labels") or {}).get(ORIGIN)
    if document["type"] == "GlobalSecret" and document["name"] in OWN_CAS:
        return "each control plane has its own"
    if document["type"] == "Zone" and inventory.mode == "zone" and document["name"] == inventory.zone:
        return "each zone has its own"
    if inventory.mode == "global" and origin == "zone" and document["type"] != "Zone":
        return "belongs to a zone, which synchronises it"
    if inventory.federated and origin == "global":
        return "belongs to Global, which synchronises it"
    return ""


def copy_document(document: Document, present: Mapping[str, Mapping[str, Any]]) -> Document:
    """Return a document without the fields and labels that a control plane computes, except for a virtual IP.

    Args:
        present: The target's meshes, by name.
    """
    labels = {
        name: value for name, value in (document.get("labels") or {}).items() if name not in _COMPUTED_LABELS
    }
    copy = {name: value for name, value in document.items() if name not in _NOT_COPIED | {"labels"}}
    if copy["type"] == "Mesh":
        # Its policies are copied; those that somebody deleted must not come back by themselves.
        skipped = present.get(copy["name"], {_SKIP: ["*"]}).get(_SKIP)
        copy.pop(_SKIP, None)
        copy |= {_SKIP: skipped} if skipped else {}
    addresses = {
        name: value for name, value in at(document, "status").items() if name in ("vip", "vips") and value
    }
    if addresses:
        copy["status"] = addresses
    return copy | ({"labels": labels} if labels else {})


def copy_operation(document: Document) -> Put:
    """Return the operation that copies a document, even if it is a policy that proxies cannot enforce."""
    return Put(
        document, initial_policies=document["type"] not in POLICY_KINDS, lenient=_needs_leniency(document)
    )


def takeover_operation(document: Document) -> Put:
    """Return the operation that writes a document as zones know it, without adding labels or default policies."""
    copy = {name: value for name, value in document.items() if name not in _NOT_COPIED}
    return Put(copy, initial_policies=False, add_labels=False, lenient=_needs_leniency(copy))


def _needs_leniency(document: Document) -> bool:
    """Return whether a copy must be `lenient` to be accepted as its source accepted it, or to keep its virtual IP."""
    return "status" in document or may_have_mistakes(document)


# --- dry runs -------------------------------------------------------------------------------


def _planned(target: Client, batch: list[Put], first: list[Put]) -> Iterator[Item]:
    """Yield a plan item for each operation, from a dry run. A rejected batch is bisected to find the invalid ones.

    Args:
        first: Operations of other batches that create meshes, without which their resources would be rejected.
    """
    try:
        response = target.plan([*first, *batch], proxies=False)
    except CommandError as error:
        if error.status not in (400, 405, 412, 413):
            raise
        if len(batch) > 1:
            half = len(batch) // 2
            ahead = [put for put in batch[:half] if put.resource["type"] == "Mesh"]
            yield from _planned(target, batch[:half], first)
            yield from _planned(target, batch[half:], [*first, *ahead])
        else:
            reason = " ".join(str(error).split())
            yield Item(key_of(batch[0].resource), "refuse", reason)
        return
    results = response.results[len(first) : len(first) + len(batch)]
    deleted = frozenset(result.key for result in response.results if result.outcome == "deleted")
    for operation, result in zip(batch, results, strict=True):
        changes = result.changes if result.outcome == "updated" else ()
        yield Item(
            key_of(operation.resource),
            _OUTCOMES[result.outcome],
            changes=changes,
            operation=operation,
            warnings=result.warnings,
            batch_deletes=deleted,
        )


# --- writing ------------------------------------------------------------------------------


class Outcome(NamedTuple):
    """The result of writing a migration.

    Attributes:
        written: The number of resources written.
        failed: The size and error message of each rejected batch.
        differing: The number of resources that differed when they were verified.
    """

    written: int
    transactions: int
    failed: tuple[tuple[int, str], ...]
    differing: int


def write(target: Client, migration: Migration, reason: str) -> Outcome:
    """Write the planned resources in transactions, then verify them by a dry run.

    The signing keys of user tokens come last, after the check: they may invalidate the caller's token.
    """
    operations = [item.operation for item in migration.of("create", "update") if item.operation is not None]
    ends = [operation for operation in operations if is_user_key(operation)]
    written, transactions = 0, 0
    failed: list[tuple[int, str]] = []
    differing = 0
    with Progress() as progress:
        for part in ([operation for operation in operations if not is_user_key(operation)], ends):
            for batch in batches(part):
                progress.show(f"writing {written} of {len(operations)}")
                try:
                    target.transact(batch, reason=reason)
                except CommandError as error:
                    failed.append((len(batch), " ".join(str(error).split())))
                    continue
                written += len(batch)
                transactions += 1
            if part is not ends:
                differing = sum(_differing(target, batch) for batch in batches(part)) if not failed else 0
    return Outcome(written, transactions, tuple(failed), differing)


def is_user_key(operation: Put | None) -> bool:
    """Return whether an operation writes a signing key of users' tokens."""
    resource = operation.resource if operation is not None else {"type": ""}
    return bool(resource["type"] == "GlobalSecret" and resource["name"].startswith(USER_KEYS))


def _differing(target: Client, batch: Iterable[Put]) -> int:
    """How many resources differ from what was written."""
    results = target.plan(batch, proxies=False).results
    return sum(result.outcome != "unchanged" for result in results)
