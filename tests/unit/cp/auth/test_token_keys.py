"""Unit tests of cp/auth/token_keys.py."""

from __future__ import annotations

import time

import jwt
import pytest
from cryptography.hazmat.primitives import serialization

from chaos.stored_resources import view_of
from cp.auth.token_keys import verifier
from cp.auth.tokens import USER, InvalidToken, key_document, new_key
from cp.runtime.settings.api_server import PublicKey, Validator
from cp.runtime.settings.ports import Unusable
from mesh.view import View

PEM = new_key()
PUBLIC = (
    serialization.load_pem_private_key(PEM, password=None)
    .public_key()
    .public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
)


def signed(kid: str) -> str:
    now = int(time.time())
    return jwt.encode({"Name": "a", "exp": now + 60}, PEM, algorithm="RS256", headers={"kid": kid})


def test_a_public_key_verifies_what_was_signed_elsewhere() -> None:
    nothing = View.empty()
    key = PublicKey(kid="ci", key=PUBLIC.decode())
    assert (
        verifier(Validator(public_keys=(key,)), "v").verify(nothing, USER, signed("ci"), time.time())["Name"]
        == "a"
    )
    other_mesh = verifier(Validator(public_keys=(PublicKey(kid="ci", mesh="m", key=PUBLIC.decode()),)), "v")
    with pytest.raises(InvalidToken, match="no signing key"):
        other_mesh.verify(nothing, USER, signed("ci"), time.time())


def test_keys_of_the_log_can_be_switched_off() -> None:
    reader = view_of([key_document(USER, PEM)])
    assert verifier(Validator(), "v").verify(reader, USER, signed("1"), time.time())
    with pytest.raises(InvalidToken, match="no key"):
        verifier(Validator(use_secrets=False), "v").verify(reader, USER, signed("1"), time.time())


@pytest.mark.parametrize(
    ("key", "reason"),
    [
        (PublicKey(key="x"), r"v\.publicKeys\[0\]\.kid"),
        (PublicKey(kid="a", key="x"), r"v\.publicKeys\[0\]: .*RSA public key"),
        (PublicKey(kid="a"), "key and keyFile"),
        (PublicKey(kid="a", key_file="/absent"), "/absent: No such file"),
    ],
)
def test_keys_that_are_none(key: PublicKey, reason: str) -> None:
    with pytest.raises(Unusable, match=reason):
        verifier(Validator(public_keys=(key,)), "v")
