"""Read all resources of a running Kuma through its HTTP API, and record what cannot be read.

A token may lack the right to read secrets, and the source may have kinds that raftmesh does not. These are recorded
with their reason, for the plan to show. Any other error raises CommandError, and so does a list that has fewer
resources than the source counts.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from mesh.kinds.removed import REMOVED
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from raftmesh.cli.common import served_kinds
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.legacy.mesh import Difference, format_names
from raftmesh.cli.migration.legacy.translation import translate
from raftmesh.cli.migration.source_counts import Counts, ServedKind, count_resources, list_total
from raftmesh.cli.output import Progress
from raftmesh.client.client import Client, items_in_all_meshes
from raftmesh.client.errors import Unreachable

type Document = dict[str, Any]
UNKNOWN = "this control plane does not have the kind"
COMPUTED = "computed by the control plane itself"
# Kuma updates its counts a second after a change, and recomputes all of them every 20 seconds.
COUNTS_TIMEOUT_S = 30.0
_COUNTS_INTERVAL_S = 1.0
_COMPATIBILITY = {"2": "2.14", "3": "3.0"}
_DENIED = (401, 403)
_PROXIES = {insight: kind for kind, insight in INSIGHT_OF_KIND.items()}


@dataclass
class Inventory:
    """The resources and settings that were read from the source control plane.

    Attributes:
        is_taken_over: Whether its zones will move to the target. They must not notice a difference, so labels are
            copied unchanged.
        config: Its settings; empty if it does not expose them.
        kinds: The kinds that it serves.
        left: The count and the reason for each kind that is not copied.
        denied: The message for each kind to which access was denied.
        translated: The number of policies of each legacy kind whose translations are in `documents`.
        differences: The changes in request handling that the translations cause.
        self_registered: The proxies that sent their own resource.
    """

    product: str
    mode: str
    zone: str
    federated: bool
    version: str = ""
    cluster_id: str = ""
    is_kuma: bool = True
    is_taken_over: bool = False
    config: Mapping[str, Any] = field(default_factory=dict)
    kinds: set[str] = field(default_factory=set)
    documents: list[Document] = field(default_factory=list)
    left: dict[str, tuple[int, str]] = field(default_factory=dict)
    denied: dict[str, str] = field(default_factory=dict)
    translated: Counter[str] = field(default_factory=Counter)
    differences: list[Difference] = field(default_factory=list)
    self_registered: set[ResourceKey] = field(default_factory=set)


def take_inventory(
    client: Client,
    also: Callable[[str], bool] = lambda kind: False,
    *,
    translates: bool = True,
) -> Inventory:
    """Read all resources of the source. Raises CommandError if it cannot be read completely.

    Args:
        also: Selects the computed kinds to include.
        translates: Whether to add translations of legacy policies.
    """
    inventory = _identified(client)
    try:
        documents = _read(client, inventory, also)
    except Unreachable:
        raise
    except CommandError as error:
        raise CommandError(f"--address: cannot read the source: {error}") from None
    inventory.documents = [_with_version(item, inventory) for item in documents if item["type"] in KINDS]
    legacy = [document for document in documents if document["type"] not in KINDS]
    if translates:
        inventory.documents, inventory.translated, inventory.differences = translate(
            inventory.documents, legacy
        )
        if inventory.mode == "global":
            inventory.differences += [
                _egress_requirement(old) for old in legacy if old["type"] == "ExternalService"
            ]
    else:
        counts = Counter(str(old["type"]) for old in legacy)
        inventory.left |= {kind: (count, _not_translated(kind)) for kind, count in counts.items()}
    inventory.differences += _widened_permissions(inventory.documents)
    return inventory


def _with_version(document: Document, inventory: Inventory) -> Document:
    """Give a Mesh the Kuma version that it ran under. The target's default may be the other one."""
    version = _COMPATIBILITY.get(inventory.version.partition(".")[0])
    if document["type"] != "Mesh" or not inventory.is_kuma or version is None:
        return document
    return document | {"compatibility": version}


def _read(client: Client, inventory: Inventory, also: Callable[[str], bool]) -> list[Document]:
    """Return the resources to copy, and record the other kinds in the inventory."""
    served = _served(client)
    inventory.kinds = {kind.name for kind in served}
    known = [kind for kind in served if kind.name in KINDS or kind.name in REMOVED]
    copied = [kind for kind in known if also(kind.name) or not _is_computed(kind.name)]
    with Progress() as progress:
        lists = _complete_lists(client, inventory, copied, progress)
    meshes = [str(mesh["name"]) for mesh in lists.get("Mesh", ())]
    for kind in served:
        with _recording_denial(inventory, kind):
            if kind not in copied:
                reason = COMPUTED if _is_computed(kind.name) else UNKNOWN
                inventory.left[kind.name] = (list_total(client, kind, meshes), reason)
            if kind.name in _PROXIES and inventory.mode == "zone":
                inventory.self_registered |= _self_registered(client, kind)
    return [document for documents in lists.values() for document in documents]


def _complete_lists(
    client: Client, inventory: Inventory, kinds: Sequence[ServedKind], progress: Progress
) -> dict[str, list[Document]]:
    """Read the resources of each kind, until no list has fewer than the source counts.

    The counts lag behind the lists, so a recent deletion looks like a missing resource for a moment. Only such kinds
    are read again: in a busy mesh, there may be no moment at which all counts are current.
    """
    deadline = time.monotonic() + COUNTS_TIMEOUT_S
    lists: dict[str, list[Document]] = {}
    while True:
        for kind in kinds:
            progress.show(f"reading {kind.path} ({sum(map(len, lists.values()))} resources so far)")
            with _recording_denial(inventory, kind):
                lists[kind.name] = [dict(item) for item in items_in_all_meshes(client, kind)]
        kinds = [kind for kind in kinds if kind.name not in inventory.denied]
        counts = count_resources(client, kinds, is_federated=inventory.federated)
        shortfalls = {kind: list(_shortfalls(kind, lists, counts)) for kind in kinds}
        kinds = [kind for kind in kinds if shortfalls[kind]]
        if not kinds:
            return lists
        if time.monotonic() > deadline:
            problems = format_names(problem for kind in kinds for problem in shortfalls[kind])
            raise CommandError(
                f"resources may be missing: {problems}; nothing was written. Check that the "
                "source has a leader, and that no gateway in front of its API filters the responses"
            )
        time.sleep(_COUNTS_INTERVAL_S)


def _shortfalls(kind: ServedKind, lists: Mapping[str, Sequence[Document]], counts: Counts) -> Iterator[str]:
    """Yield a message for each mesh in which the source's count does not confirm that a list is complete."""
    # A resource can appear on two pages, if another one is created in between.
    keys = {(item.get("mesh", "") if kind.scope == "mesh" else "", item["name"]) for item in lists[kind.name]}
    listed = Counter(mesh for mesh, _ in keys)
    for (name, mesh), total in counts.totals.items():
        if name == kind.name and listed[mesh] < total:
            place = f" in mesh {mesh}" if mesh else ""
            yield f"it counts {total} {name}{place} but lists {listed[mesh]}"
    if kind.scope == "mesh":
        uncounted = {mesh["name"] for mesh in lists.get("Mesh", ())} - counts.meshes
        yield from (f"it has not counted the resources of mesh {mesh}" for mesh in sorted(uncounted))


@contextmanager
def _recording_denial(inventory: Inventory, kind: ServedKind) -> Iterator[None]:
    try:
        yield
    except CommandError as error:
        if error.status not in _DENIED:
            raise
        inventory.denied[kind.name] = "access denied; use the --token of an administrator"


def _widened_permissions(documents: Sequence[Document]) -> Iterator[Difference]:
    """Yield the permissions that allow more than in Kuma, which ignores `from` at proxies with a MeshIdentity."""
    meshes = {document.get("mesh") for document in documents if document["type"] == "MeshIdentity"}
    for document in documents:
        if document["type"] != "MeshTrafficPermission" or document.get("mesh") not in meshes:
            continue
        elements = at(document, "spec").get("from") or ()
        if any(at(element, "default").get("action") != "Deny" for element in elements):
            text = (
                "allows clients with `from`, which Kuma ignores at proxies with a MeshIdentity, but which is in "
                "force here; replace it with `rules`"
            )
            yield Difference("breaks", f"MeshTrafficPermission {document['mesh']}/{document['name']}", text)


def _self_registered(client: Client, insight_kind: ServedKind) -> set[ResourceKey]:
    """Return the proxies whose insights show that they sent their own resource."""
    kind = _PROXIES[insight_kind.name]
    insights = items_in_all_meshes(client, insight_kind)
    sent = (insight for insight in insights if at(insight, "metadata").get("dataplane.resource"))
    return {ResourceKey(kind, insight.get("mesh", ""), insight["name"]) for insight in sent}


def _not_translated(kind: str) -> str:
    return f"stays in the zones that have it; write {REMOVED[kind].instead} for new zones"


def _egress_requirement(external: Document) -> Difference:
    text = (
        "zones that run Kuma reach its MeshExternalService only through an egress, also by its real host name"
    )
    return Difference(
        "breaks", f"ExternalService {external['mesh']}/{external['name']}", f"{text}; start one in each"
    )


def _identified(client: Client) -> Inventory:
    index = client.call("GET", "/").body
    if not isinstance(index, dict) or not isinstance(index.get("version"), str):
        raise CommandError("--address: not a control plane API; expected e.g. http://kuma:5681")
    config = _config(client)
    zone = at(config, "multizone", "zone")
    return Inventory(
        product=f"{index.get('product') or index.get('tagline') or 'Kuma'} {index['version']}",
        mode="global" if str(config.get("mode", "")).lower() == "global" else "zone",
        zone=str(zone.get("name") or ""),
        federated=bool(zone.get("globalAddress")),
        version=index["version"],
        is_kuma="raftmesh" not in index,
        cluster_id=str(index.get("clusterId") or ""),
        config=config,
    )


def _config(client: Client) -> Mapping[str, Any]:
    """The source's configuration, {} if it does not serve it."""
    try:
        body = client.call("GET", "/config").body
    except CommandError as error:
        if error.status in (*_DENIED, 404):
            return {}
        raise
    return body if isinstance(body, dict) else {}


def at(document: Mapping[str, Any], *path: str) -> Mapping[str, Any]:
    """Return the object at a path, {} if there is none."""
    value: Any = document
    for part in path:
        value = value.get(part) if isinstance(value, Mapping) else None
    return value if isinstance(value, Mapping) else {}


def _served(client: Client) -> list[ServedKind]:
    """Return the kinds that the source serves."""
    listed = served_kinds(client.call("GET", "/_resources", missing_ok=True).body) or ()
    kinds = [
        ServedKind(str(entry["name"]), str(entry["path"]), str(entry.get("scope")).lower())
        for entry in listed
        if entry.get("path")
    ]
    if not any(kind.name == "Mesh" for kind in kinds) or {kind.scope for kind in kinds} - {"mesh", "global"}:
        raise CommandError("/_resources: the response is not a list of kinds; Kuma has one since 2.9")
    return kinds


def _is_computed(kind: str) -> bool:
    """Return whether control planes write a kind themselves.

    Kuma's `readOnly` does not tell: it is also true for kinds that users write elsewhere, such as on Global or with
    kubectl.
    """
    return KINDS[kind].read_only if kind in KINDS else kind.endswith(("Insight", "Overview"))
