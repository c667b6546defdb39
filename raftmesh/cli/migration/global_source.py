"""Read a running Kuma global control plane: its own resources, and those that each zone has synced to it.

A global control plane on Kubernetes names its resources `<name>.<namespace>` in its API. The zones know them without
the namespace of the system, and compute the names of their copies from the labels. So the names are changed to what
the zones know, and the labels stay, `k8s.kuma.io/namespace` included.

A standalone zone acts as its own Global: its meshes, secrets and keys are taken over in the same way.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from mesh.documents.federation import KINDS_TO_COPY
from mesh.documents.kubernetes import SYSTEM_NAMESPACE
from mesh.kinds.base import Kds
from mesh.records import CLUSTER_ID
from mesh.registry import KINDS
from mesh.resource import DISPLAY_NAME, ENV, ORIGIN, ZONE
from mesh.signing_secrets import KNOWN_TO_ZONE, ZONE_TOKEN_KEY
from raftmesh.cli.errors import CommandError
from raftmesh.cli.migration.kuma import Document, Inventory, at, take_inventory
from raftmesh.cli.migration.selection import key_of
from raftmesh.cli.names import label_of
from raftmesh.client.client import Client


class ZoneThere(NamedTuple):
    """A zone's connection state, as its global control plane reports it.

    Attributes:
        since: The start time of the newest connection; "" if the zone has never connected.
    """

    name: str
    connected: bool = False
    since: str = ""
    version: str = ""
    is_kuma: bool = True


@dataclass
class GlobalInventory:
    """The resources and zones of the Kuma global control plane that is being taken over.

    Attributes:
        own: The resources that originate on Global.
        cluster_id: The ID that Global shares with its zones; "" if unknown.
        copies: The resources that each zone has synced, by zone.
        namespace: The system namespace on Kubernetes, where the API is read-only; "" elsewhere.
        is_alone: Whether the source is a standalone zone. `own` then holds the resources that its Global will need.
        own_secrets: The secrets that a standalone zone keeps as its own (mesh/records/permissions.py).
        requires_tokens: Whether zones need a token to connect.
    """

    own: Inventory
    cluster_id: str = ""
    copies: dict[str, list[Document]] = field(default_factory=dict)
    zones: dict[str, ZoneThere] = field(default_factory=dict)
    namespace: str = ""
    is_alone: bool = False
    own_secrets: tuple[str, ...] = ()

    @property
    def requires_tokens(self) -> bool:
        auth = at(self.own.config, "multizone", "global", "kds", "auth")
        return auth.get("type", "none") not in ("", "none") and not self.is_alone

    def add(self, document: Document) -> None:
        """Add a resource of Global or of a zone."""
        labels = document.get("labels") or {}
        if labels.get(ORIGIN) == "zone" and document["type"] != "Zone":
            self.copies.setdefault(str(labels.get(ZONE, "")), []).append(document)
        else:
            self.own.documents.append(document)


def read_global(client: Client, *, translates: bool = False) -> GlobalInventory:
    """Read the source's resources and zones through its API. Raises CommandError if it is a federated zone.

    Args:
        translates: Also add translations of legacy policies. They are synced to the zones, and take precedence there.
    """
    own = take_inventory(client, also=_sent_by_zones, translates=translates)
    is_alone = bool(own.config) and own.mode != "global"
    # A zone that was pointed at this Global too early is rejected by it. It has no resource from any Global, and so
    # still counts as standalone.
    if (
        is_alone
        and own.federated
        and any(label_of(resource, ORIGIN) == "global" for resource in own.documents)
    ):
        raise CommandError(
            "--address: the source is a zone that has a Global; give the address of that Global"
        )
    own.mode, own.is_taken_over = "global", True  # assumed if the settings cannot be read
    namespace = _system_namespace(own)
    if namespace:
        own.documents = [_as_zones_know_it(document, namespace) for document in own.documents]
    if is_alone:
        secrets = [
            key_of(resource) for resource in own.documents if resource["type"] in ("Secret", "GlobalSecret")
        ]
        # Of a key for zone tokens, Global sends the public part under another name, and the zone needs that.
        kept = tuple("/".join(key) for key in secrets if not key.name.startswith(ZONE_TOKEN_KEY))
        kept += ("/".join(CLUSTER_ID.key()),)
        own.documents = [_of_global(resource, own.zone) for resource in own.documents if _is_needed(resource)]
        own.translated, own.differences = Counter(), []  # its policies stay its own
        own.documents.append({"type": "Zone", "name": own.zone, "enabled": True})
        zones = {
            own.zone: ZoneThere(
                own.zone, version=own.version, is_kuma=at(own.config, "store").get("type") != "raft"
            )
        }
        return GlobalInventory(own, zones=zones, namespace=namespace, is_alone=True, own_secrets=kept)
    inventory = GlobalInventory(own, own.cluster_id, namespace=namespace)
    documents, own.documents = own.documents, []
    for document in documents:
        inventory.add(document)
    inventory.zones = {zone.name: zone for zone in _zones(client)}
    if own.is_kuma and any(
        zone.version.startswith("2.") for zone in inventory.zones.values() if zone.is_kuma
    ):
        own.documents = [_as_in_2_14(document) for document in own.documents]
    return inventory


def _as_in_2_14(document: Document) -> Document:
    """Keep a Mesh without `meshServices` in the mode Disabled, as zones of Kuma 2.14 read it also under Kuma 3.0."""
    is_ambiguous = document["type"] == "Mesh" and "meshServices" not in document
    return document | {"compatibility": "2.14"} if is_ambiguous else document


def _is_needed(document: Document) -> bool:
    """Return whether Global needs this resource of a standalone zone. Policies, services and proxies stay there."""
    if document["type"] == "GlobalSecret":
        return str(document["name"]).startswith(("zone-token-", "dataplane-token-"))
    return document["type"] in KINDS_TO_COPY


def _of_global(document: Document, zone: str) -> Document:
    labels = document.get("labels") or {}
    if document["type"] == "GlobalSecret" and document["name"].startswith(ZONE_TOKEN_KEY):
        labels = labels | {KNOWN_TO_ZONE: zone}
    return document | {"labels": {name: labels[name] for name in labels if name not in (ORIGIN, ZONE, ENV)}}


def _sent_by_zones(kind: str) -> bool:
    """Return whether zones sync a kind to Global, even if only control planes write it."""
    return kind in KINDS and Kds.ZONE_TO_GLOBAL in KINDS[kind].kds


def _system_namespace(own: Inventory) -> str:
    """Return the Kubernetes system namespace, which is the suffix of resource names; "" on virtual machines."""
    store = at(own.config, "store")
    namespace = str(at(store, "kubernetes").get("systemNamespace") or SYSTEM_NAMESPACE)
    if store:
        return namespace if store.get("type") == "kubernetes" else ""
    # The configuration was denied. On Kubernetes, every resource has its display name as a label.
    is_suffixed = any(
        label_of(document, DISPLAY_NAME) + f".{namespace}" == document["name"] for document in own.documents
    )
    return namespace if is_suffixed else ""


def _as_zones_know_it(document: Document, namespace: str) -> Document:
    return document | {"name": document["name"].removesuffix(f".{namespace}")}


def _zones(client: Client) -> Iterator[ZoneThere]:
    for overview in client.items("/zones/_overview"):
        subscriptions = at(overview, "zoneInsight").get("subscriptions") or []
        newest: Document = max(
            subscriptions, key=lambda stream: str(stream.get("connectTime", "")), default={}
        )
        yield ZoneThere(
            str(overview.get("name", "")),
            any(stream.get("connectTime") and not stream.get("disconnectTime") for stream in subscriptions),
            str(newest.get("connectTime", "")),
            str(at(newest, "version", "kumaCp").get("version", "")),
            is_kuma='"type": "raft"' not in str(newest.get("config", "")),  # the store of raftmesh
        )
