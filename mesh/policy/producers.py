"""Producer policies, the only policies of a zone that apply in other zones, and their confinement to its services.

A producer configures how others call the services in its own namespace. Role and namespace are labels that the zone
sets; only the zone label is authenticated. So `confine_spec` rewrites every reference to labels that include that zone.
Such a reference cannot match a service of another zone or a service known by tags, now or later.

Global applies this before it passes a policy on (kds/rules/producers.py). The receiving zone applies it again when it
evaluates one (`mesh.policy.matching.proxy.item_of`), because its Global may run Kuma.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from mesh.kinds.proxies.pods import parse_service_tag
from mesh.policy.metadata import Meta, Role
from mesh.registry import POLICY_KINDS
from mesh.resource import DISPLAY_NAME, K8S_NAMESPACE, ZONE

Json = dict[str, Any]

TARGET_KINDS = ("MeshService", "MeshHTTPRoute")
# A policy that selects a gateway or a route applies to all its traffic, whatever `to` says.
_TOP_KINDS = ("Mesh", "MeshSubset", "MeshService", "MeshServiceSubset", "Dataplane")
_HEADER_FIELDS = ("requestHeaderModifier", "responseHeaderModifier", "requestHeadersToAdd")


class NotConfined(ValueError):
    """A policy could affect more than the calls to its zone's services. The message names the field."""


def confine_spec(policy: Meta, spec: Mapping[str, Any]) -> Json:
    """The spec (JSON values) of a producer policy as other zones may apply it. Applying it twice changes nothing.

    Raises NotConfined.
    """
    if policy.kind not in POLICY_KINDS or not POLICY_KINDS[policy.kind].producer_fields:
        raise NotConfined(f"a {policy.kind} of a zone does not apply in other zones; write it on Global")
    if not policy.namespace or not spec.get("to") or spec.get("from") or spec.get("rules"):
        raise NotConfined("spec: a producer policy must have a namespace and 'to', and no 'from' or 'rules'")
    if (spec.get("targetRef") or {"kind": "Mesh"})["kind"] not in _TOP_KINDS:
        raise NotConfined(f"spec.targetRef.kind: must be one of {', '.join(_TOP_KINDS)}")
    return {**spec, "to": [_entry(policy, each, f"spec.to[{n}]") for n, each in enumerate(spec["to"])]}


def in_own_namespace(policy: Meta, target: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a target of `to`. Labels of a producer select in its namespace only, since it applies to all proxies."""
    labels = target.get("labels")
    if policy.role is not Role.PRODUCER or not policy.namespace or not labels or K8S_NAMESPACE in labels:
        return target
    return {**target, "labels": {**labels, K8S_NAMESPACE: policy.namespace}}


def may_configure_tag(policy: Meta, target: Mapping[str, Any]) -> bool:
    """Return whether a target of `to` may stand for a service known by tags: for a producer, one of its namespace."""
    if policy.role is not Role.PRODUCER or not policy.namespace:
        return True
    tag = parse_service_tag(target.get("name") or "")
    return tag is not None and tag[1] == policy.namespace


def _entry(policy: Meta, entry: Json, path: str) -> Json:
    target = entry["targetRef"]
    if target["kind"] not in TARGET_KINDS:
        raise NotConfined(f"{path}.targetRef.kind: must be one of {', '.join(TARGET_KINDS)}")
    labels, port = _labels(policy, target, f"{path}.targetRef")
    labels.setdefault(K8S_NAMESPACE, policy.namespace)  # a producer of Kuma 3.0 may leave it out
    if not labels.get(DISPLAY_NAME) or labels[K8S_NAMESPACE] != policy.namespace:
        raise NotConfined(f"{path}.targetRef: must name a resource in the namespace {policy.namespace!r}")
    ref = {"kind": target["kind"], "labels": labels}
    if section := target.get("sectionName") or (port and str(port)):
        ref["sectionName"] = section
    rest = {field: value for field, value in entry.items() if field != "targetRef"}
    return {"targetRef": ref, **_value(policy, rest, path)}


def _value(policy: Meta, value: Any, path: str) -> Any:
    """Any part of an element of `to`, with confined backends."""
    if isinstance(value, list):
        return [_value(policy, each, f"{path}[{n}]") for n, each in enumerate(value)]
    if not isinstance(value, dict):
        return value
    return {field: _field(policy, field, each, f"{path}.{field}") for field, each in value.items()}


def _field(policy: Meta, field: str, value: Any, path: str) -> Any:
    if field == "backendRef":
        return _backend(policy, value, path)
    if field == "backendRefs":
        return [_backend(policy, each, f"{path}[{n}]") for n, each in enumerate(value)]
    if field == "default" and (others := sorted(value.keys() - POLICY_KINDS[policy.kind].producer_fields)):
        raise NotConfined(f"{path}.{others[0]}: would affect the hosts of other zones; remove it")
    if field in _HEADER_FIELDS and any("%" in text for text in _header_values(value)):
        raise NotConfined(f"{path}: a value with '%' would send data of the calling proxy; remove it")
    return _value(policy, value, path)


def _header_values(modifier: Json) -> Iterator[str]:
    return (header["value"] for field in ("set", "add") for header in modifier.get(field) or ())


def _backend(policy: Meta, ref: Json, path: str) -> Json:
    if ref["kind"] != "MeshService":
        raise NotConfined(f"{path}.kind: must be MeshService; a {ref['kind']} may be served by other zones")
    labels, port = _labels(policy, ref, path)
    kept: Json = {field: ref[field] for field in ("sectionName", "weight", "port") if field in ref}
    if port:
        kept.setdefault("port", port)
    if not kept.get("port") and not kept.get("sectionName"):
        raise NotConfined(f"{path}.port: must be set; without it, the name is a tag that any zone may have")
    return {"kind": "MeshService", "labels": labels, **kept}


def _labels(policy: Meta, ref: Json, path: str) -> tuple[dict[str, str], int]:
    """The labels of what a reference means in the policy's zone, and the port in a service tag (0 without one)."""
    if labels := ref.get("labels"):
        if labels.get(ZONE, policy.zone) != policy.zone:
            raise NotConfined(f"{path}.labels: select a zone other than {policy.zone!r}")
        return {**labels, ZONE: policy.zone}, 0
    name, namespace, port = ref.get("name") or "", ref.get("namespace") or policy.namespace, 0
    if ref["kind"] == "MeshService" and (tag := parse_service_tag(name)) is not None:
        name, namespace, port = tag
    return {DISPLAY_NAME: name, K8S_NAMESPACE: namespace, ZONE: policy.zone}, port
