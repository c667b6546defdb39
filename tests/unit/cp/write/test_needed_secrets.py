"""A mesh owner cannot direct a ZoneEgress, which serves all meshes, to its own host."""

from __future__ import annotations

from typing import Any

import pytest

from cp.auth.roles import Edit
from cp.write.needed_secrets import needed_secrets
from mesh.documents.codec import decode
from tests.support.kubernetes.custom_resources import config_of
from tests.support.mesh.kinds.documents import faults

LOCAL_IPS = ("127.0.0.2", "0.0.0.0", "::", "::1", "::ffff:127.0.0.1", "169.254.0.1", "127.1", "0x7f000001")
LOCAL_NAMES = ("localhost", "LocalHost.", "a.localhost", "localhost.localdomain", "ip6-loopback")
REMOTE = ("192.0.2.1", "2001:db8::1", "localhost.example.com")


def external(address: str, **more: Any) -> dict[str, Any]:
    spec = {"match": {"port": 80}, "endpoints": [{"address": address, "port": 8080}], **more}
    return {"type": "MeshExternalService", "mesh": "default", "name": "ext", "spec": spec}


@pytest.mark.parametrize("address", [*LOCAL_IPS, *LOCAL_NAMES, *REMOTE])
def test_a_local_endpoint_needs_an_administrator(address: str) -> None:
    needed = needed_secrets(Edit(None, decode(external(address))), config_of())
    assert [secret.key.kind for secret in needed] == ([] if address in REMOTE else ["GlobalSecret"])


@pytest.mark.parametrize("address", ["unix:///run/a.sock", "/run/a.sock"])
def test_an_extension_does_not_switch_validation_off(address: str) -> None:
    document = external(address, extension={"type": "custom"})
    assert [fault.field for fault in faults(document)] == ["spec.endpoints[0].address"]
