"""The CustomResourceDefinitions of `kuma.io/v1alpha1`, generated from the declarations of the kinds.

Names, scopes and fields are Kuma's, so they can replace its definitions while objects exist. The schemas describe, for
`kubectl explain`; they neither prune, default nor constrain what an author writes. So an object stays as it is, and the
webhook reports all of its errors at once, and unknown fields, as `raftmesh apply` does. Values are nullable,
because the API server would otherwise drop a null before the webhook sees it.
"""

from kube.api.objects import ApiKind
from kube.resources.crds import CONTAINER_PATCH, CUSTOM_KINDS
from kube.resources.gateway_instances import GATEWAY_INSTANCE
from mesh.documents.json_schema import schema_of
from mesh.kinds.base import Model
from mesh.registry import KINDS, Kind
from mesh.resource import MESH, POLICY_ROLE
from raftmesh_base.json_types import Json

_ANYTHING = {"x-kubernetes-preserve-unknown-fields": True}
_NULLABLE = {"nullable": True}
_TEXT = {"type": "string"}
_ACCEPTED = '.status.conditions[?(@.type=="Accepted")]'


def definitions() -> list[Json]:
    """Return the manifests of all `kuma.io` CustomResourceDefinitions, sorted by name."""
    made = [_of_kind(KINDS[name], api) for name, api in CUSTOM_KINDS.items()]
    made += (_of_container_patch(), _of_gateway_instance())
    return sorted(made, key=lambda crd: crd["metadata"]["name"])


def _of_kind(kind: Kind, api: ApiKind) -> Json:
    status_type: type[Model] | None = kind.status_type
    status = schema_of(status_type) if status_type is not None else {"properties": {}}
    fields = {
        "spec": _nullable_within(_structural(schema_of(kind.model), is_typed=kind.wrapped)),
        "status": _object(
            "What the control plane has observed. The condition Accepted says whether the resource is in effect.",
            {name: _structural(schema, is_typed=False) for name, schema in status["properties"].items()},
        ),
    }
    # Without it, Flux and Helm take an object for healthy that the control plane has not read yet.
    fields["status"]["default"] = {"observedGeneration": -1}
    if not kind.wrapped and kind.scope == "mesh":
        description = f"The name of its mesh; by default the label {MESH}."
        fields["mesh"] = {**_TEXT, **_NULLABLE, "description": description}
    return _definition(api, kind.description, fields, kind.short, _columns(kind))


def _of_container_patch() -> Json:
    operation = _object(
        "An operation of JSON Patch (RFC 6902) on the container.",
        {"op": _TEXT, "path": _TEXT, "from": _TEXT, "value": {**_TEXT, "description": "A value in JSON."}},
    )
    spec = {name: {"type": "array", "items": operation} for name in ("sidecarPatch", "initPatch")}
    description = "Changes the containers that are injected into pods. It must be in the system namespace."
    return _definition(CONTAINER_PATCH, description, {"spec": _object("", spec)}, "", [])


def _of_gateway_instance() -> Json:
    spec = {
        "replicas": {"type": "integer", "description": "The number of pods. Default: 1."},
        "serviceType": {**_TEXT, "description": "One of: LoadBalancer (default), ClusterIP, NodePort."},
        "tags": _object("Tags of its Dataplanes. Their service is NAME_NAMESPACE_svc.", {}),
        "resources": _object("The requests and limits of the container.", {}),
        "serviceTemplate": _object("Labels and annotations in `metadata`, and `spec.loadBalancerIP`.", {}),
        "podTemplate": _object("Labels and annotations in `metadata`, and `spec.serviceAccountName`.", {}),
    }
    fields = {"spec": _object("", spec), "status": _object("The condition Ready, and the load balancer.", {})}
    ready = '.status.conditions[?(@.type=="Ready")]'
    columns = [_column("Ready", f"{ready}.status"), _column("Reason", f"{ready}.reason")]
    description = "Runs a builtin gateway: a Deployment, and a Service with the ports of its MeshGateway."
    return _definition(GATEWAY_INSTANCE, description, fields, "", columns)


def _definition(api: ApiKind, description: str, fields: Json, short: str, columns: list[Json]) -> Json:
    names = {
        "kind": api.kind,
        "listKind": f"{api.kind}List",
        "plural": api.plural,
        "singular": api.kind.lower(),
    }
    head = {"apiVersion": _TEXT, "kind": _TEXT, "metadata": {"type": "object"}}
    version = {
        "name": api.version,
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "additionalPrinterColumns": [*columns, _column("Age", ".metadata.creationTimestamp", type="date")],
        "schema": {"openAPIV3Schema": _object(description, head | fields)},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": api.full_name},
        "spec": {
            "group": api.group,
            "names": names | {"categories": ["kuma"]} | ({"shortNames": [short]} if short else {}),
            "scope": "Namespaced" if api.namespaced else "Cluster",
            "versions": [version],
        },
    }


def _columns(kind: Kind) -> list[Json]:
    columns = [_column("Mesh", _label(MESH))] if kind.scope == "mesh" else []
    if kind.is_policy:
        columns += [
            _column("Role", _label(POLICY_ROLE)),
            _column("TargetRef Kind", ".spec.targetRef.kind"),
            _column("TargetRef Name", ".spec.targetRef.name", priority=1),
        ]
    if hasattr(kind.status_type, "addresses"):
        columns.append(_column("Hostname", ".status.addresses[0].hostname"))
    return [
        *columns,
        _column("Accepted", f"{_ACCEPTED}.status"),
        _column("Reason", f"{_ACCEPTED}.reason"),
        _column("Message", f"{_ACCEPTED}.message", priority=1),
    ]


def _column(name: str, path: str, **more: object) -> Json:
    return {"name": name, "type": "string", "jsonPath": path, **more}


def _label(name: str) -> str:
    return ".metadata.labels." + name.replace(".", r"\.")


def _object(description: str, properties: Json) -> Json:
    described = {"description": description} if description else {}
    # The API server drops an empty map, which would then differ from the manifest for ever.
    return {**described, "type": "object", **_ANYTHING, **({"properties": properties} if properties else {})}


def _nullable_within(schema: Json) -> Json:
    """Return a structural schema in which every nested value may be null."""
    nested = {
        key: _nullable_within(schema[key]) | _NULLABLE
        for key in ("items", "additionalProperties")
        if key in schema
    }
    fields = {name: _nullable_within(each) | _NULLABLE for name, each in schema.get("properties", {}).items()}
    return schema | nested | ({"properties": fields} if fields else {})


def _structural(schema: Json, *, is_typed: bool) -> Json:
    """Convert a JSON Schema to the structural schema that a CRD requires.

    Args:
        is_typed: Whether scalars have a single JSON type. In legacy kinds, a number may be a string, and an enum name a
            number.
    """
    sentences = [schema.get("description", "")]
    if "enum" in schema:
        sentences.append(f"One of: {', '.join(map(str, schema['enum']))}.")
    if "default" in schema:
        sentences.append(f"Default: {schema['default']!r}.")
    description = " ".join(filter(None, sentences))
    if "properties" in schema:
        fields = {name: _structural(field, is_typed=is_typed) for name, field in schema["properties"].items()}
        return _object(description, fields)
    result: Json = {"description": description} if description else {}
    for nested in ("items", "additionalProperties"):
        if nested in schema:
            return result | {"type": schema["type"], nested: _structural(schema[nested], is_typed=is_typed)}
    return result | ({"type": schema["type"]} if is_typed and "type" in schema else _ANYTHING)
