"""Which values of a resource an export takes for credentials."""

import base64

import pytest

from raftmesh.cli.resources.inline_credentials import hidden_paths, without_credentials

CERTIFICATE = "-----BEGIN CERTIFICATE-----\nabc\n-----END CERTIFICATE-----"


def patch(value: str) -> dict:
    return {
        "type": "MeshProxyPatch",
        "spec": {"default": {"appendModifications": [{"cluster": {"value": value}}]}},
    }


def trace(url: str) -> dict:
    return {
        "type": "MeshTrace",
        "spec": {"default": {"backends": [{"type": "Zipkin", "zipkin": {"url": url}}]}},
    }


def check(name: str, value: str) -> dict:
    http = {"requestHeadersToAdd": {"set": [{"name": name, "value": value}]}}
    return {"type": "MeshHealthCheck", "spec": {"to": [{"default": {"http": http}}]}}


def external(field: str, text: str) -> dict:
    source = {"inline": base64.b64encode(text.encode()).decode()}
    return {"type": "MeshExternalService", "spec": {"tls": {"verification": {field: source}}}}


@pytest.mark.parametrize(
    "document",
    [
        patch("headers: [{key: Authorization, value: abc}]"),
        trace("https://jane:abc@zipkin/spans"),
        trace("https://zipkin/spans?key=abc"),
        check("x-api-key", "abc"),
        check("x-probe", "Bearer abc"),
        external("clientKey", "abc"),
    ],
)
def test_a_credential_is_hidden(document: dict) -> None:
    shown = without_credentials(document)
    assert len(list(hidden_paths(shown))) == 1 and "abc" not in str(shown)


@pytest.mark.parametrize(
    "document",
    [
        patch("token_bucket: {max_tokens: 5}"),
        trace("https://zipkin/spans?format=json"),
        check("x-probe", "deep"),
        external("caCert", CERTIFICATE),
    ],
)
def test_an_ordinary_value_is_kept(document: dict) -> None:
    assert without_credentials(document) == document
