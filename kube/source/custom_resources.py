"""The translators of Kuma's custom resources and Secrets, and the `status` that they get (ADR 107). Pure.

What is read is validated again, since the webhook may not have seen it. While an object is invalid, its last valid
version stays in force.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import chain
from typing import Any, NamedTuple

from cp.write.checks import control_plane_of
from kube.api.objects import SECRET, ApiKind, Event, Json, Watch
from kube.api.reference_grants import GRANTS
from kube.resources.conversion import Admitted, admit, author_of, is_left_by_kuma
from kube.resources.crds import CUSTOM_KINDS
from kube.source.effects import EFFECTIVE, EFFECTS, ref_of
from kube.source.grants import grant_refusal
from kube.source.translation import Condition, Inputs, Patch, Translation, Translator, with_conditions
from mesh.admission.admit import complete
from mesh.admission.custom_resources import key_of, kind_of, labels_of
from mesh.admission.defaults import default_policies
from mesh.analysis.status.statuses import KINDS as KINDS_WITH_EFFECT
from mesh.documents.json_form import plain
from mesh.documents.kubernetes import SECRET_TYPES
from mesh.documents.ownership import MIRROR
from mesh.kinds.base import required
from mesh.kinds.mesh import MESH
from mesh.registry import ROUTE_KINDS
from mesh.resource import ResourceKey

ACCEPTED = "Accepted"
# Kuma has created the default policies of this Mesh, as custom resources.
_HAS_DEFAULTS = "k8s.kuma.io/mesh-defaults-generated"
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


class Custom(NamedTuple):
    """An object without the metadata that is large, or changes with every write."""

    document: Json
    author: str


def kept_of(document: Json) -> Custom:
    """Return what is kept of an object."""
    author, metadata = author_of(document), document["metadata"]
    for name in ("managedFields", "resourceVersion"):
        metadata.pop(name, None)
    (metadata.get("annotations") or {}).pop(_LAST_APPLIED, None)
    return Custom(document, author)


def translate(obj: Custom, inputs: Inputs) -> Translation:
    """Return the resource that an object stands for."""
    document, config, reader = obj.document, inputs.config, inputs.reader
    if is_left_by_kuma(document, config, reader):
        return Translation()
    if document["kind"] == SECRET.kind and MIRROR in labels_of(document):
        return Translation(kept=(key_of(document, required(kind_of(document))),), hands_over=True)
    admitted = admit(document, config, reader)
    if admitted.resource is not None and (refusal := grant_refusal(admitted.resource, inputs)):
        admitted = Admitted(admitted.key, None, "Refused", refusal)
    if (resource := admitted.resource) is None:
        # Objects and their Mesh arrive in any order, and a Secret has no condition to say so.
        is_usual = admitted.reason == "MeshNotFound" and document["kind"] != SECRET.kind
        events = () if is_usual else (Event(admitted.reason, admitted.message),)
        # The last valid version of a route must not outlast its grants.
        stored = reader.get(*admitted.key)
        kept = () if stored is not None and grant_refusal(stored, inputs) else (admitted.key,)
        return Translation(kept=kept, events=events, refusal=admitted.message, detail=admitted)
    has_defaults = _HAS_DEFAULTS in (document["metadata"].get("annotations") or {})
    defaults = default_policies(resource) if MESH.owns(resource) and not has_defaults else []
    return Translation(
        (resource,),
        author=obj.author,
        initial=[complete(each, control_plane_of(config, reader)) for each in defaults],
        detail=admitted._replace(resource=None),
    )


def report(obj: Custom, refusals: Mapping[ResourceKey, str], inputs: Inputs) -> Patch | None:
    """Return the change of `status`, if it has one: conditions, and what the control plane has computed."""
    admitted: Admitted | None = inputs.translation.detail
    if admitted is None:
        return None
    key, generation = admitted.key, obj.document["metadata"].get("generation", 0)
    before = status if isinstance(status := obj.document.get("status"), dict) else {}
    if key in refusals:
        admitted = Admitted(key, None, "Refused", refusals[key])
    is_accepted = admitted.reason == ACCEPTED
    conditions = [
        Condition(ACCEPTED, is_accepted, admitted.reason, admitted.message or " ".join(admitted.warnings))
    ]
    if not is_accepted:
        conditions.append(_for_kstatus(conditions[0]))
    wanted: Json = {}
    if is_accepted and (stored := inputs.reader.get(*key)) is not None:
        wanted = _without_empty(plain(stored.status)) if stored.status is not None else {}
        conditions += _conditions_in(wanted)
        if key.kind in KINDS_WITH_EFFECT:
            version, effect = inputs.get(EFFECTS, *ref_of(key)) or (0, None)
            is_current = before.get("observedGeneration") == generation
            if effect is not None and version == stored.version:
                conditions.append(effect)
            elif is_current:  # a new leader has not computed it yet
                conditions += (each for each in _conditions_in(before) if each.type == EFFECTIVE)
    wanted["conditions"] = with_conditions(before.get("conditions"), conditions, generation)
    wanted["observedGeneration"] = generation
    return None if wanted == before else Patch({"status": _difference(before, wanted)})


def _for_kstatus(accepted: Condition) -> Condition:
    """Flux and Helm take an object for healthy unless it has one of these two conditions."""
    type_ = "Reconciling" if accepted.reason == "MeshNotFound" else "Stalled"
    return Condition(type_, True, accepted.reason, accepted.message)


def _conditions_in(status: Json) -> Iterator[Condition]:
    listed = status.get("conditions")
    for item in listed if isinstance(listed, list) else ():
        if isinstance(item, dict):
            is_true = {"True": True, "False": False}.get(str(item.get("status")))
            yield Condition(
                str(item.get("type")), is_true, str(item.get("reason", "")), str(item.get("message", ""))
            )


def _without_empty(value: Any) -> Any:
    """A value without the nulls, which a merge patch cannot write."""
    if not isinstance(value, dict):
        return value
    return {name: _without_empty(each) for name, each in value.items() if each is not None}


def _difference(before: Any, wanted: Any) -> Any:
    """The merge patch (RFC 7386) that leads to `wanted`."""
    if not isinstance(before, dict) or not isinstance(wanted, dict):
        return wanted
    changed = {
        name: _difference(before.get(name), each) for name, each in wanted.items() if each != before.get(name)
    }
    return dict.fromkeys(before.keys() - wanted.keys()) | changed


def _of_kind(kind: ApiKind) -> tuple[Translator[Custom], ...]:
    watch: Watch[Custom] = Watch(kind, dict, keep=kept_of)
    translator = Translator(watch=watch, translate=translate, report=report, mode="any", holds_deletions=True)
    if kind.kind not in ROUTE_KINDS:
        return (translator,)
    # Global has no tenants, and no right to read grants.
    return replace(translator, mode="global"), replace(translator, mode="zone", reads=(GRANTS,))


def _kept_secret(document: Json) -> Custom | None:
    return kept_of(document) if document.get("type") in SECRET_TYPES.values() else None


SECRETS: Watch[Custom] = Watch(SECRET, dict, system_only=True, keep=_kept_secret)
OF_USERS: tuple[Translator[Custom], ...] = (
    *chain.from_iterable(map(_of_kind, CUSTOM_KINDS.values())),
    Translator(watch=SECRETS, translate=translate, mode="any", holds_deletions=True),
)
