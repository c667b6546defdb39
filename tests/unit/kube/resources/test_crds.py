"""The generated CRDs. tests/kubernetes/test_admission.py gives them to an API server."""

import json
from collections.abc import Iterator
from typing import Any

from mesh.registry import POLICY_KINDS
from scripts.reference.crds import definitions

SPECS = {each["spec"]["names"]["kind"]: each["spec"] for each in definitions()}


def schemas(schema: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield schema
    inner = [schema[name] for name in ("items", "additionalProperties") if name in schema]
    for each in (*inner, *schema.get("properties", {}).values()):
        yield from schemas(each)


def test_policies_have_crds_and_log_only_kinds_do_not() -> None:
    assert SPECS.keys() >= {*POLICY_KINDS, "Mesh", "ContainerPatch"}
    assert not SPECS.keys() & {"Dataplane", "ZoneIngress", "DataplaneInsight", "Secret", "Config"}


def test_crd_plural_names_and_cluster_scoped_kinds_match_the_pinned_values() -> None:
    of_cluster = {kind for kind, spec in SPECS.items() if spec["scope"] == "Cluster"}
    assert of_cluster == {"AccessRole", "AccessRoleBinding", "Mesh", "MeshGateway", "Zone"}
    plurals = [SPECS[kind]["names"]["plural"] for kind in ("Mesh", "MeshTLS", "MeshRetry", "AccessRole")]
    assert plurals == ["meshes", "meshtlses", "meshretries", "accessroles"]


def test_crd_schemas_preserve_unknown_fields_and_set_no_spec_defaults() -> None:
    for spec in SPECS.values():
        for schema in schemas(spec["versions"][0]["schema"]["openAPIV3Schema"]):
            assert schema.get("default") in (None, {"observedGeneration": -1})  # that of `status`
            assert schema.get("properties") != {}, "it would be dropped, and Argo CD would report that"
            assert "properties" not in schema or schema["x-kubernetes-preserve-unknown-fields"]


def test_each_crd_fits_into_the_last_applied_configuration_annotation() -> None:
    assert max(len(json.dumps(spec)) for spec in SPECS.values()) < 128 << 10
