"""Schemas say what decoding accepts."""

from __future__ import annotations

from mesh.documents.json_schema import components
from mesh.registry import KINDS


def test_one_component_per_kind() -> None:
    schemas = components()
    assert list(schemas) == list(KINDS)
    for name, schema in schemas.items():
        assert schema["properties"]["type"]["enum"] == [name]
        assert ("mesh" in schema["properties"]) == (KINDS[name].scope == "mesh")
        assert ("spec" in schema["properties"]) == KINDS[name].wrapped


def test_bounds_defaults_and_descriptions() -> None:
    schema = components()["MeshExternalService"]
    match = schema["properties"]["spec"]["properties"]["match"]
    assert match["required"] == ["port"]
    assert match["properties"]["port"] == {
        "type": "integer",
        "minimum": 1,
        "maximum": 65535,
        "description": "what callers use.",
    }
    protocol = match["properties"]["protocol"]
    assert (protocol["enum"], protocol["default"]) == (["grpc", "http", "http2", "tcp"], "tcp")
    assert schema["description"].startswith("A destination outside the mesh")
    assert schema["properties"]["status"]["readOnly"] is True


def test_durations_and_unions() -> None:
    default = components()["MeshTimeout"]["properties"]["spec"]["properties"]["to"]["items"]["properties"][
        "default"
    ]
    assert default["properties"]["idleTimeout"]["format"] == "go-duration"
    port = components()["MeshService"]["properties"]["spec"]["properties"]["ports"]["items"]["properties"]
    assert [option["type"] for option in port["targetPort"]["anyOf"]] == ["integer", "string"]
