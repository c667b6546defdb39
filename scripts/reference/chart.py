"""The generated files of the Helm chart, and the page of its values (raftmesh/cli/chart/values.py)."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import yaml
from msgspec import inspect as mi

from cp.pki.encryption.envelope import is_sensitive_kind
from kube.resources.crds import CUSTOM_KINDS
from mesh.documents.json_schema import meanings
from mesh.registry import POLICY_KINDS
from raftmesh.cli.chart.values import Values, default_values
from raftmesh_base import yaml_loader
from scripts.reference.crds import definitions
from scripts.reference.markdown import code, prose, struct_in, table, type_text

FOLDER = Path(__file__).parents[2] / "deploy/raftmesh"
ALERTS = Path(__file__).parents[2] / "raftmesh/cli/observability/alerts.yaml"
# Deleting a CRD deletes all its resources, so neither Helm, Argo CD nor Flux may do it.
_KEPT = {
    "helm.sh/resource-policy": "keep",
    "argocd.argoproj.io/sync-options": "Delete=false,Prune=false,ServerSideApply=true",
    "kustomize.toolkit.fluxcd.io/prune": "disabled",
}
_HEAD = """\
# Values of the Helm chart

They are given with `--set` or `--values`, to `helm` or to `raftmesh install control-plane`. An unknown value is an
error, and null empties a map or a list. Names are those of Kuma's chart where they mean the same.
[Operating on Kubernetes](../kubernetes/operations.md) explains their use."""


def files(command: str) -> dict[Path, str]:
    """The text of each file."""
    note = f"# Made from the declarations by `{command}`. Do not edit.\n"
    crds = definitions()
    for crd in crds:
        crd["metadata"]["annotations"] = crd["metadata"].get("annotations", {}) | _KEPT
    resources = {
        scope + name: [
            each["spec"]["names"]["plural"] + end for each in crds if each["spec"]["scope"].lower() == scope
        ]
        for scope in ("cluster", "namespaced")
        for name, end in (("", ""), ("Status", "/status"))
    }
    values = yaml.safe_dump(default_values(), sort_keys=False)
    return {
        FOLDER / "values.yaml": f"{note}# Their meanings: docs/reference/chart-values.md\n{values}",
        FOLDER / "values.schema.json": json.dumps(_schema(), indent=2) + "\n",
        FOLDER / "files/crds.yaml": note + "".join(f"---\n{_yaml(each)}" for each in crds),
        FOLDER / "files/kinds.yaml": note + _yaml(resources | _of_team_roles(resources["namespaced"])),
        FOLDER / "files/alerts.yaml": note + _yaml(yaml_loader.load(ALERTS.read_text())),
    }


def _of_team_roles(namespaced: list[str]) -> dict[str, list[str]]:
    """The resources that viewers may read, and those that teams may write."""
    sensitive = {api.plural for kind, api in CUSTOM_KINDS.items() if is_sensitive_kind(kind)}
    # A MeshProxyPatch can rewrite all of a proxy's configuration.
    policies = [kind for kind in POLICY_KINDS if kind != "MeshProxyPatch"]
    return {
        "ofViewers": [plural for plural in namespaced if plural not in sensitive],
        "ofTeams": sorted(CUSTOM_KINDS[kind].plural for kind in policies),
    }


def _yaml(document: Any) -> str:
    """Without aliases, which JSON lacks."""
    dumper = getattr(yaml, "CSafeDumper", yaml.SafeDumper)
    return yaml.dump(json.loads(json.dumps(document)), Dumper=dumper, sort_keys=False, width=120)


def _schema() -> dict[str, Any]:
    """Helm removes a value that is set to null. Templates expect that of maps and lists; the others are required."""
    (root,), sections = msgspec.json.schema_components([Values], ref_template="#/definitions/{name}")
    for section in sections.values():
        section.pop("description", None)
        section["required"] = []
        for name, value in section["properties"].items():
            value.pop("default", None)
            if value.get("type") in ("object", "array"):
                # Helm leaves some nulls of a parent chart in place.
                value["type"] = [value["type"], "null"]
            elif name != "config":
                section["required"].append(name)
    # Helm copies the global values of a parent chart into ours.
    del sections["Global"]["additionalProperties"]
    values = sections.pop(root["$ref"].rpartition("/")[2])
    # `global.image` may be a parent chart's own image, in any form. So the template `raftmesh.check` checks it.
    of_global = sections["Global"]["properties"]
    of_global["image"] = {}
    del sections["Image"]
    sections["Global"]["required"].remove("imageRegistry")  # other charts accept a null for it
    of_global["imageRegistry"]["type"] = ["string", "null"]
    return {"$schema": "http://json-schema.org/draft-07/schema#", **values, "definitions": sections}


def page() -> list[str]:
    """Its paragraphs."""
    return [_HEAD, *_sections(mi.type_info(Values), "", default_values())]


def _sections(info: mi.Type, path: str, defaults: dict[str, Any]) -> Iterator[str]:
    assert isinstance(info, mi.StructType)
    said, rows, inner = meanings(info), [], list[str]()
    for field in info.fields:
        name, default = f"{path}.{field.encode_name}".removeprefix("."), defaults.get(field.encode_name)
        if nested := struct_in(field.type, name):
            inner += _sections(*nested, default if isinstance(default, dict) else {})
        if not isinstance(field.type, mi.StructType):
            shown = code(default) if field.encode_name in defaults else ""
            rows.append((code(name), type_text(field.type), shown, said.get(field.encode_name, "")))
    if path:
        yield f"{'###' if '.' in path else '##'} {path}"
    yield from (prose(said[""]), table(("value", "type", "default", "meaning"), rows), *inner)
