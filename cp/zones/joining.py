"""What a zone that was started alone must bring to Global before it joins. Pure.

A zone under a global control plane gets its meshes, and the Secrets with their CAs and signing keys, from
there. If Global lacks one that the zone uses, or has another one of that name, then the zone's proxies would lose their
mesh, their certificates would not be valid in other zones, or tokens that Global issues would not be valid here. So
both sides are compared first, as documents of their APIs:

    missing     Global lacks it: it is copied there
    differing   Global has another one: the operator decides which of them counts

Everything else stays where it is: the zone remains the origin of its policies, and Global gets copies of them. Only
what it kept when it left the same Global returns there (ADR 135).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from cp.auth.tokens import of_dataplanes
from kds.apply.batch import CopyChange
from mesh.admission import labels
from mesh.admission.labels import ControlPlane
from mesh.documents.codec import decode
from mesh.documents.ownership import without_source
from mesh.kinds.base import Kds
from mesh.naming import hashed_name
from mesh.records import CLUSTER_ID, LINK_POSITION, RETIRED_STATES
from mesh.redaction import secret_references
from mesh.registry import KINDS
from mesh.resource import DISPLAY_NAME, ENV, ORIGIN, ZONE
from mesh.signing_secrets import TOKEN_KEY
from mesh.view import View

Document = Mapping[str, Any]

KINDS_TO_COPY = tuple(
    kind.name
    for kind in KINDS.values()
    if kind.in_federation and (not kind.writable_on_zone or kind.name == "Secret")
)
"""The kinds that only Global decides about once the zone has joined, and the Secrets that belong to its meshes."""

KINDS_TO_RETURN = tuple(
    kind.name
    for kind in KINDS.values()
    if kind.writable_on_zone and kind.path and not kind.read_only and not kind.name.endswith("Secret")
    if Kds.GLOBAL_TO_ZONES in kind.kds
)
"""The kinds that both sides may write. Not Secrets: a Global that was restored meanwhile would undo revocations."""

KEPT_FROM = "raftmesh.io/kept-from"
# The reasons of the writes in the history.
JOINING, LEAVING = "the zone joins Global", "the zone has left Global"

_RENAMED = tuple(name for name in KINDS_TO_COPY if KINDS[name].hashed_name)
_KEYS = (TOKEN_KEY, "dataplane-token-revocations")
_CAS = (".ca-builtin-", ".ca-external-")
# Fields that differ between control planes for the same resource. Kuma does not know `compatibility`.
_IRRELEVANT = frozenset({"creationTime", "modificationTime", "kri", "labels", "compatibility", "status"})
_ONLY_AT_CREATION = frozenset({"skipCreatingInitialPolicies"})
# Versions of Kuma, as (major, minor), whose global control planes can have zones of raftmesh.
_OLDEST = (2, 14)


class Difference(NamedTuple):
    """A resource that differs between the zone and Global. effect: of joining without a decision."""

    kind: str
    mesh: str
    name: str
    effect: str


@dataclass(frozen=True, slots=True)
class Comparison:
    """missing: documents to create on Global, meshes first. differing: see the module; `replacing` has the zone's
    documents for these, in case that the zone's count."""

    missing: tuple[Document, ...] = ()
    differing: tuple[Difference, ...] = ()
    replacing: tuple[Document, ...] = ()


def compare(zone: Iterable[Document], global_: Iterable[Document], version: str = "") -> Comparison:
    """Compare the resources of KINDS_TO_COPY on both sides. Secrets that no mesh needs stay in the zone.

    version: of Kuma on Global. A Mesh of 3.0 has no settings, and the zone keeps its own.
    """
    has_settings = _numbers(version) < (3,)
    there = {_key(document): document for document in global_}
    own = sorted(map(_named_as_written, zone), key=lambda each: (each["type"] != "Mesh", _key(each)))
    referred = {
        (each["name"], name)
        for each in own
        if each["type"] == "Mesh"
        for _, name in secret_references(decode(each))
    }
    missing, differing, replacing = [], [], []
    for document in own:
        kind, mesh, name = _key(document)
        if kind not in KINDS_TO_COPY or (
            kind == "Secret" and name.startswith(of_dataplanes(mesh).local.prefix)
        ):
            continue
        if (
            kind == "Secret"
            and (mesh, name) not in referred
            and not name.startswith((*_KEYS, *(mesh + each for each in _CAS)))
        ):
            continue
        other = there.get(_key(document))
        if other is None:
            missing.append(_copied(document))
        elif _content(document) != _content(other) and (kind != "Mesh" or has_settings):
            differing.append(Difference(kind, mesh, name, _effect(kind, name)))
            replacing.append(_copied(document))
    return Comparison(tuple(missing), tuple(differing), tuple(replacing))


def kept_on_leaving(view: View, control_plane: ControlPlane) -> list[CopyChange]:
    """What changes in the log when a zone has left Global: its copies of Global's resources become its own, so that it
    can change them, and that another Global does not delete them. Copies from other zones stay what they are."""
    changes, mark = [], kept_from(CLUSTER_ID.get(view) or "")
    for stored in view.unordered():
        if RETIRED_STATES.matches(stored.key) or stored.key == LINK_POSITION.key(control_plane.zone):
            changes.append(
                CopyChange(stored.key, None, stored.version)
            )  # the next Global is not behind this one
        if stored.origin != "global" or stored.zone not in ("", control_plane.zone):
            continue
        new = None
        if (
            stored.name != CLUSTER_ID.name and not KINDS[stored.kind].read_only
        ):  # those are computed here, too
            own = {label: value for label, value in without_source(stored.labels).items() if label != ORIGIN}
            if stored.kind in KINDS_TO_RETURN:
                own |= mark
            new = replace(stored, labels=labels.compute_labels(replace(stored, labels=own), control_plane))
        changes.append(CopyChange(stored.key, new, stored.version))
    return sorted(
        changes, key=lambda each: CLUSTER_ID.matches(each.key)
    )  # a repeated request still needs the id


def kept_from(cluster: str) -> dict[str, str]:
    """Return the label of what a zone has kept from the Global with this id."""
    return {KEPT_FROM: hashlib.sha256(cluster.encode()).hexdigest()[:16]}


def returned_on_joining(view: View, cluster: str) -> list[CopyChange]:
    """What changes in the log before a zone joins the Global with this id again: what it has kept from there becomes a
    copy again, which the link then updates or deletes."""
    changes, mark = [], kept_from(cluster).items()
    for stored in (each for kind in KINDS_TO_RETURN if cluster for each in view.list(kind)):
        if stored.origin == "zone" and mark <= stored.labels.items():
            sent = {
                label: value for label, value in stored.labels.items() if label not in (KEPT_FROM, ZONE, ENV)
            }
            changes.append(
                CopyChange(stored.key, replace(stored, labels=sent | {ORIGIN: "global"}), stored.version)
            )
    return changes


def named_as_by_global(view: View) -> list[CopyChange]:
    """What changes in the log before a zone joins: resources that Global decides about from then on, and that were
    copied there, get the names of Global's copies. They keep their addresses, so proxies do not notice."""
    changes = []
    for stored in (each for kind in _RENAMED for each in view.list(kind) if each.origin != "global"):
        name = hashed_name(stored.mesh, stored.display_name)
        own_labels = {DISPLAY_NAME: stored.display_name, **stored.labels, ORIGIN: "global"}
        new = replace(stored, name=name, labels=own_labels)
        if new.key == stored.key:
            changes.append(CopyChange(stored.key, new, stored.version))
        elif view.get(*new.key) is None:
            changes += [CopyChange(stored.key, None, stored.version), CopyChange(new.key, new, 0)]
    return changes


def join_errors(index: Document, config: Document, zone: str, insight: Document | None) -> list[str]:
    """Return why a zone cannot join: sentences for the operator.

    index, config: what Global responds at `/` and `/config`. insight: at `/zones+insights/{zone}`, None if Global does
    not know the zone.
    """
    errors = []
    if config.get("mode") != "global":
        errors.append(
            f"this control plane is not a global one (mode: {config.get('mode')}); use the address of Global"
        )
    version = str(index.get("version", ""))
    if _numbers(version) < _OLDEST:
        errors.append(f"Global has version {version}; upgrade it to {_OLDEST[0]}.{_OLDEST[1]} or newer first")
    subscriptions = ((insight or {}).get("zoneInsight") or {}).get("subscriptions") or ()
    if any(each.get("connectTime") and not each.get("disconnectTime") for each in subscriptions):
        errors.append(
            f"Global already has a connected zone named {zone}: two zones with the same name delete each other's "
            "resources; start this zone with another multizone.zone.name"
        )
    return errors


def _named_as_written(document: Document) -> Document:
    """A resource that the zone kept when it left another Global still has the name of a copy."""
    if document["type"] not in _RENAMED:
        return document
    return {**document, "name": document.get("labels", {}).get(DISPLAY_NAME, document["name"])}


def _key(document: Document) -> tuple[str, str, str]:
    return str(document["type"]), str(document.get("mesh", "")), str(document["name"])


def _content(document: Document) -> dict[str, Any]:
    left_out = _IRRELEVANT | _ONLY_AT_CREATION
    return {
        name: value
        for name, value in document.items()
        if name not in left_out and value not in (None, {}, [])
    }


def _copied(document: Document) -> dict[str, Any]:
    """The document as it is created on Global, whose policies are already in the zone."""
    copied = {name: value for name, value in document.items() if name not in _IRRELEVANT}
    return copied | ({"skipCreatingInitialPolicies": ["*"]} if document["type"] == "Mesh" else {})


def _effect(kind: str, name: str) -> str:
    if kind == "Mesh":
        return "the zone's proxies get the settings that the mesh has on Global"
    if name.startswith(TOKEN_KEY):
        return "dataplane tokens are valid only where they were issued: on Global, or in this zone"
    if any(each in name for each in _CAS):
        return "proxies of this zone and of others do not trust each other's certificates"
    return "the zone keeps its own"


def _numbers(version: str) -> tuple[int, ...]:
    numbers = []
    for part in version.split("-")[0].split(".")[:2]:
        if not part.isdecimal():
            return _OLDEST  # a development build
        numbers.append(int(part))
    return tuple(numbers)
