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


def payload(text: str) -> dict:
    return {"type": "MeshHealthCheck", "spec": {"to": [{"default": {"tcp": {"send": text}}}]}}


def log(text: str) -> dict:
    backend = {"type": "File", "file": {"path": "/dev/stdout", "format": {"type": "Plain", "plain": text}}}
    return {"type": "MeshAccessLog", "spec": {"to": [{"default": {"backends": [backend]}}]}}


def lua(statement: str) -> dict:
    return patch(
        "name: envoy.filters.http.lua\ntypedConfig:\n"
        "  '@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua\n"
        f"  inlineCode: |\n    function envoy_on_request(handle)\n      {statement}\n    end\n"
    )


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
        check("x-jwt", "abc"),
        check("x-pass", "abc"),
        check("x-honeycomb-team", "abcQ7x9Lm2Pz"),
        check("x-team", "abc-horse-battery-staple"),
        check("user-agent", "probe abc9f8e7d6c"),
        trace("https://zipkin/spans?team=abc9f8e7d6c"),
        payload("AUTH abc\r\n"),
        payload(base64.b64encode(b"*2\r\n$4\r\nAUTH\r\n$3\r\nabc\r\n").decode()),
        payload("HELO abc"),
        log("abc9f8e7d6c %START_TIME%"),
        lua('handle:headers():add("x-team", "abc9f8e7d6c")'),
        lua('local key = "abc"'),
        external("clientKey", "abc"),
        external("caCert", f"{CERTIFICATE}\nabc"),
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
        check("x-canary", "1"),
        check("x-region", "eu-west-1"),
        check("x-version", "v2"),
        check("x-client", "%DOWNSTREAM_REMOTE_ADDRESS%"),
        check("strict-transport-security", "max-age=31536000; includeSubDomains"),
        check("access-control-allow-headers", "authorization, content-type"),
        payload("PING\r\n"),
        payload(base64.b64encode(b"*1\r\n$4\r\nPING\r\n").decode()),
        log('[%START_TIME(%Y/%m/%d)%] "%REQ(:METHOD)%" status=%RESPONSE_CODE%'),
        patch("connectTimeout: 5s\nper_connection_buffer_limit_bytes: 1048576"),
        patch("request_headers_to_add: [{header: {key: x-track, value: canary}}]"),
        lua('handle:headers():add("x-track", "canary")'),
        external("caCert", CERTIFICATE),
    ],
)
def test_an_ordinary_value_is_kept(document: dict) -> None:
    assert without_credentials(document) == document
