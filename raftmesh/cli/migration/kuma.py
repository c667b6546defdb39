"""Read all resources of a running Kuma through its HTTP API, and record what cannot be read.

An older Kuma does not serve every path, a proxy in front of it may respond with HTML, a token may lack the
right to read secrets. What is missing is recorded with its reason, for the plan to show; what would make the
rest useless raises CommandError.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from mesh.kinds.removed import REMOVED
from mesh.proxies.types import INSIGHT_OF_KIND
from mesh.registry import KINDS
from mesh.resource import ResourceKey
from raftmesh.cli.common import served_kinds
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.legacy.mesh import Difference
from raftmesh.cli.migration.legacy.translation import translate
from raftmesh.client.client import Client

Document = dict[str, Any]
UNKNOWN = "this control plane does not have the kind"
COMPUTED = "computed by the control plane itself"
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
    report: Callable[[str], None],
    also: Callable[[str], bool] = lambda kind: False,
    *,
    translates: bool = True,
) -> Inventory:
    """Read all resources of the source. Raises CommandError if the address is not a control plane's.

    Args:
        report: Receives progress messages.
        also: Selects the read-only kinds to include.
        translates: Whether to add translations of legacy policies.
    """
    inventory = _identified(client)
    legacy: list[Document] = []
    for name, path, read_only in _served(client):
        inventory.kinds.add(name)
        report(f"reading {path} ({len(inventory.documents)} resources so far)")
        if name in _PROXIES and inventory.mode == "zone":
            inventory.self_registered |= _self_registered(client, _PROXIES[name], path)
        if (read_only and not also(name)) or name not in KINDS.keys() | REMOVED.keys():
            inventory.left[name] = (_count(client, path), COMPUTED if read_only else UNKNOWN)
            continue
        try:
            items = client.items(f"/{path}")
        except CommandError as error:
            if error.status in _DENIED:
                inventory.denied[name] = "access denied; use the --token of an administrator"
            elif error.status == 404:
                continue  # an older one that does not serve it has none
            else:
                raise CommandError(f"--address: cannot read the source: {error}") from None
            continue
        (inventory.documents if name in KINDS else legacy).extend(dict(item) for item in items)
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


def _self_registered(client: Client, kind: str, path: str) -> set[ResourceKey]:
    """The proxies of a kind whose insights, at `path`, show that they sent their own resource."""
    try:
        insights = client.items(f"/{path}")
    except CommandError:
        return set()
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


def _served(client: Client) -> list[tuple[str, str, bool]]:
    """Return (kind, path, is computed) for each kind that the source serves.

    Kuma before 2.9 does not list its kinds, so raftmesh's own are assumed.
    """
    response = client.call("GET", "/_resources", missing_ok=True)
    listed = served_kinds(response.body)
    if response.status == 404 or listed is None:
        return [(kind.name, kind.path, kind.read_only) for kind in KINDS.values() if kind.path]
    # On Kubernetes, and in a zone with a Global, Kuma calls every kind read-only, also those that users write.
    is_flag_useful = not all(entry.get("readOnly") for entry in listed)

    def is_computed(served: Mapping[str, Any]) -> bool:
        name = str(served["name"])
        if is_flag_useful:
            return bool(served.get("readOnly"))
        return KINDS[name].read_only if name in KINDS else name.endswith(("Insight", "Overview"))

    return [
        (str(entry["name"]), str(entry["path"]), is_computed(entry)) for entry in listed if entry.get("path")
    ]


def _count(client: Client, path: str) -> int:
    """The number of resources at a path; 0 if unknown."""
    try:
        body = client.call("GET", f"/{path}", params={"size": "1"}).body
    except CommandError:
        return 0
    total = body.get("total") if isinstance(body, dict) else 0
    return total if isinstance(total, int) else 0
