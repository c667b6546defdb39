"""Finds the parts of a policy's selectors that decode, but do not narrow it as their author meant."""

from collections.abc import Iterator, Mapping
from typing import Any

from mesh.errors import FieldError
from mesh.policy.binding import PERMISSION
from mesh.resource import K8S_NAMESPACE

IGNORED = "is ignored"
NO_CLIENT = "must name clients; add spiffeID, with the type Prefix for all clients of a trust domain"

_BY_DATAPLANE = "use the kind Dataplane, with labels or sectionName"
# At the top level and in `from`, these kinds are matched by their name alone.
_IGNORED_FIELDS = {
    "MeshService": ("namespace", "labels", "sectionName"),
    "MeshHTTPRoute": ("namespace", "labels"),
}


def idle_selectors(kind: str, spec: Any) -> Iterator[FieldError]:
    """Yield an error for each targetRef field that matching ignores, and each permission entry without a matcher.

    Args:
        spec: A policy's spec before decoding. Values of the wrong type are skipped.
    """
    top = _object(spec, "targetRef")
    if top.get("kind") == "Dataplane" and top.get("namespace") and not (top.get("name") or top.get("labels")):
        remedy = f"add a name, or select the namespace by the label {K8S_NAMESPACE}"
        yield FieldError("spec.targetRef.namespace", f"{IGNORED} without a name; {remedy}")
    for field in _ignored(top):
        yield FieldError(f"spec.targetRef.{field}", f"{IGNORED} here for a {top['kind']}; {_BY_DATAPLANE}")
    for index, entry in _entries(spec, "from"):
        clients = _object(entry, "targetRef")
        # A denial looks up the MeshService, and covers all its proxies.
        is_resolved = kind == PERMISSION and _object(entry, "default").get("action") == "Deny"
        for field in _ignored(clients):
            if field == "sectionName" or not is_resolved:
                reason = f"{IGNORED} for clients; use the kind MeshSubset with tags, or rules"
                yield FieldError(f"spec.from[{index}].targetRef.{field}", reason)
    for index, rule in _entries(spec, "rules") if kind == PERMISSION else ():
        for action in ("deny", "allowWithShadowDeny", "allow"):
            for position, match in _entries(_object(rule, "default"), action):
                if match == {}:
                    yield FieldError(f"spec.rules[{index}].default.{action}[{position}]", NO_CLIENT)


def _ignored(ref: Mapping[str, Any]) -> list[str]:
    return [field for field in _IGNORED_FIELDS.get(str(ref.get("kind")), ()) if ref.get(field)]


def _object(parent: Any, name: str) -> Mapping[str, Any]:
    value = parent.get(name) if isinstance(parent, dict) else None
    return value if isinstance(value, dict) else {}


def _entries(parent: Any, name: str) -> Iterator[tuple[int, Any]]:
    value = parent.get(name) if isinstance(parent, dict) else None
    return enumerate(value if isinstance(value, list) else ())
