"""Determine which resources a standalone zone must copy to Global before it joins. Pure.

A zone under a global control plane gets its meshes, and the Secrets with their CAs and signing keys, from
there. If Global lacks one that the zone uses, or has another one of that name, then the zone's proxies would lose their
mesh, their certificates would not be valid in other zones, or tokens that Global issues would not be valid here. So
both sides are compared first, as documents of their APIs:

    missing     Global lacks it: it is copied there
    differing   Global has another one: the operator decides which of them counts

Everything else stays where it is: the zone remains the origin of its policies, and Global gets copies of them. Only
what it kept when it left the same Global returns there.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

from mesh.documents.codec import decode
from mesh.documents.federation import KINDS_TO_COPY, KINDS_TO_RENAME
from mesh.redaction import secret_references
from mesh.resource import DISPLAY_NAME, INITIAL_IDENTITY
from mesh.signing_secrets import LOCAL, TOKEN_KEY, token_key_prefix
from raftmesh.cli.resources.prune import key_of
from raftmesh_api.endpoint import Document

_KEYS = (TOKEN_KEY, "dataplane-token-revocations")
_CAS = (".ca-builtin-", ".ca-external-")
# Fields that differ between control planes for the same resource. Kuma does not know `compatibility`.
_IRRELEVANT = frozenset({"creationTime", "modificationTime", "kri", "labels", "compatibility", "status"})
_ONLY_AT_CREATION = frozenset({"skipCreatingInitialPolicies"})
# Versions of Kuma, as (major, minor), whose global control planes can have zones of raftmesh.
_OLDEST = (2, 14)


class Difference(NamedTuple):
    """A resource that differs between the zone and Global.

    Attributes:
        effect: The consequence of joining without resolving the difference.
    """

    kind: str
    mesh: str
    name: str
    effect: str


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of comparing a standalone zone with Global.

    Attributes:
        missing: The documents to create on Global, meshes first.
        differing: The resources that both sides have, with different contents.
        replacing: The zone's documents for those, which are written if the operator prefers the zone.
    """

    missing: tuple[Document, ...] = ()
    differing: tuple[Difference, ...] = ()
    replacing: tuple[Document, ...] = ()


def compare(zone: Iterable[Document], global_: Iterable[Document], version: str = "") -> Comparison:
    """Compare the resources of KINDS_TO_COPY on both sides. Secrets that no mesh needs stay in the zone.

    Args:
        version: Global's Kuma version. A 3.0 Mesh has no settings, and the zone keeps its own.
    """
    has_settings = _numbers(version) < (3,)
    there = {key_of(document): document for document in global_}
    own = sorted(map(_named_as_written, zone), key=lambda item: (item["type"] != "Mesh", key_of(item)))
    referred = {
        (item["name"], name)
        for item in own
        if item["type"] == "Mesh"
        for _, name in secret_references(decode(item))
    }
    missing, differing, replacing = [], [], []
    for document in own:
        kind, mesh, name = key_of(document)
        if kind not in KINDS_TO_COPY or (
            kind == "Secret" and name.startswith(f"{token_key_prefix(mesh)}-{LOCAL}")
        ):
            continue
        if (
            kind == "Secret"
            and (mesh, name) not in referred
            and not name.startswith((*_KEYS, *(mesh + infix for infix in _CAS)))
        ):
            continue
        other = there.get(key_of(document))
        if other is None:
            missing.append(_copied(document))
        elif _differs(document, other) and (kind != "Mesh" or has_settings):
            differing.append(Difference(kind, mesh, name, _effect(kind, name)))
            replacing.append(_copied(document))
    return Comparison(tuple(missing), tuple(differing), tuple(replacing))


def join_errors(index: Document, config: Document, zone: str, insight: Document | None) -> list[str]:
    """Return the reasons why a zone cannot join, as messages for the operator.

    Args:
        index: Global's response at `/`.
        config: Its response at `/config`.
        insight: Its response at `/zones+insights/{zone}`; None if it does not know the zone.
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
    if any(stream.get("connectTime") and not stream.get("disconnectTime") for stream in subscriptions):
        errors.append(
            f"Global already has a connected zone named {zone}: two zones with the same name delete each other's "
            "resources; give this cluster another name with `raftmesh zone name`"
        )
    return errors


def _named_as_written(document: Document) -> Document:
    """Restore the original name of a synced copy that the zone kept when it left another Global."""
    if document["type"] not in KINDS_TO_RENAME:
        return document
    return {**document, "name": document.get("labels", {}).get(DISPLAY_NAME, document["name"])}


def _differs(own: Document, of_global: Document) -> bool:
    # The initial identity of Global would give running proxies mTLS, or another CA.
    brings_identity = INITIAL_IDENTITY in of_global.get("labels", ()) and INITIAL_IDENTITY not in own.get(
        "labels", ()
    )
    return brings_identity or _content(own) != _content(of_global)


def _content(document: Document) -> dict[str, Any]:
    left_out = _IRRELEVANT | _ONLY_AT_CREATION
    return {
        name: value
        for name, value in document.items()
        if name not in left_out and value not in (None, {}, [])
    }


def _copied(document: Document) -> dict[str, Any]:
    """Return the document to create on Global. A Mesh skips default policies, since the zone has its policies."""
    copied = {name: value for name, value in document.items() if name not in _IRRELEVANT}
    # Without this label, the Mesh would return to the zone as a request for plaintext.
    if supplier := document.get("labels", {}).get(INITIAL_IDENTITY):
        copied["labels"] = {INITIAL_IDENTITY: supplier}
    return copied | ({"skipCreatingInitialPolicies": ["*"]} if document["type"] == "Mesh" else {})


def _effect(kind: str, name: str) -> str:
    if kind == "Mesh":
        return "the zone's proxies get the settings that the mesh has on Global"
    if name.startswith(TOKEN_KEY):
        return "dataplane tokens are valid only where they were issued: on Global, or in this zone"
    if any(infix in name for infix in _CAS):
        return "proxies of this zone and of others do not trust each other's certificates"
    return "the zone keeps its own"


def _numbers(version: str) -> tuple[int, ...]:
    numbers = []
    for part in version.split("-")[0].split(".")[:2]:
        if not part.isdecimal():
            return _OLDEST  # a development build
        numbers.append(int(part))
    return tuple(numbers)
