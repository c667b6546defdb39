"""Certificates and keys that cannot be the authority of a mesh."""

from __future__ import annotations

import base64
from typing import Any

import pytest

from chaos.stored_resources import unvalidated, view_of
from cp.pki.certificates.x509 import Ca, new_ca
from cp.write.provided_cas import ca_errors
from tests.support.cp.worker import Api

NOW_S = 1_700_000_000.0
CA = new_ca("ca", NOW_S, 1e9, key_type="ecdsa")
OTHER = new_ca("other", NOW_S, 1e9, key_type="ecdsa")
LEAF = Ca(CA).issue(NOW_S, 1e6, uris=["spiffe://m/a"]).pair
BACKEND = "mtls.backends[0].conf"


def text(data: bytes) -> dict[str, str]:
    return {"inlineString": data.decode()}


def secret(name: str, data: bytes) -> dict[str, str]:
    return {"type": "Secret", "mesh": "m", "name": name, "data": base64.b64encode(data).decode()}


def mesh(cert: Any, key: Any, **mtls: Any) -> dict[str, Any]:
    backend = {"name": "ca", "type": "provided", "conf": {"cert": cert, "key": key}}
    return {"type": "Mesh", "name": "m", "mtls": {"enabledBackend": "ca", "backends": [backend], **mtls}}


def fields(cert: Any, key: Any, **mtls: Any) -> set[str]:
    view = view_of([{"type": "Mesh", "name": "m"}, secret("cert", CA.certificate), secret("key", CA.key)])
    return {error.field for error in ca_errors(unvalidated(mesh(cert, key, **mtls)), view)}


@pytest.mark.parametrize(
    ("cert", "key"),
    [
        (text(CA.certificate), text(CA.key)),
        ({"secret": "cert"}, {"secret": "key"}),
        ({"inline": base64.b64encode(CA.certificate).decode()}, {"secret": "key"}),
        (text(CA.certificate + OTHER.certificate), text(CA.key)),
        ({"file": "ca.pem"}, text(b"x")),
    ],
)
def test_what_may_sign(cert: Any, key: Any) -> None:
    assert fields(cert, key) == set()


@pytest.mark.parametrize(
    ("cert", "key", "named"),
    [
        (text(CA.certificate), text(OTHER.key), {"cert"}),
        (text(CA.key), text(CA.certificate), {"cert"}),
        (text(b"x"), text(CA.key), {"cert"}),
        (text(CA.certificate), text(b"x"), {"cert"}),
        (text(CA.certificate.replace(b"M", b"N", 1)), text(CA.key), {"cert"}),
        (text(LEAF.certificate), text(LEAF.key), {"cert[0]"}),
        (text(CA.certificate + LEAF.certificate), text(CA.key), {"cert[1]"}),
        ({"secret": "cert"}, {"secret": "absent"}, {"cert", "key"}),
        ({"inline": "%"}, {"secret": "key"}, {"cert", "key"}),
    ],
)
def test_what_may_not(cert: Any, key: Any, named: set[str]) -> None:
    assert fields(cert, key) == {f"{BACKEND}.{part}" for part in named}
    assert fields(cert, key, skipValidation=True) == set()


async def test_the_secrets_may_be_in_the_same_transaction(api: Api) -> None:
    documents = [
        mesh({"secret": "cert"}, {"secret": "key"}),
        secret("cert", CA.certificate),
        secret("key", CA.key),
    ]
    refused = await api.call("POST", "/transactions", documents[:2])
    assert refused.status == 400
    assert {each["field"] for each in refused.json["invalid_parameters"]} == {
        f"{BACKEND}.cert",
        f"{BACKEND}.key",
    }
    assert (await api.call("POST", "/transactions", documents)).status < 300
