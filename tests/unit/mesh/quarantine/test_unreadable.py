"""What proxies get in place of a stored resource that cannot be decoded."""

import orjson
import pytest

from mesh.documents.json_form import plain
from mesh.quarantine.unreadable import strictest_reading
from mesh.resource import BINDING, ResourceKey

DB = {"kind": "Dataplane", "labels": {"app": "db"}}


def reading(kind, value):
    value = value if isinstance(value, bytes) else orjson.dumps(value)
    resource = strictest_reading(ResourceKey(kind, "default", "p"), value)
    return resource and plain(resource.spec)


@pytest.mark.parametrize("value", [b"\xff", {"spec": {"targetRef": 5, "to": [], "deny": 1}}])
@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("MeshTrafficPermission", "'deny': [{'spiffeID'"),
        ("MeshTLS", "Strict"),
        ("MeshJWT", "'allow': []"),
        ("MeshOPA", "allow := false"),
        ("MeshPassthrough", "'None'"),
        ("MeshIdentity", "provider"),
    ],
)
def test_a_security_policy_without_a_readable_target_closes_its_mesh(kind, text, value):
    spec = reading(kind, value)
    assert text in str(spec) and "targetRef" not in spec


def test_a_permission_without_denials_only_allows_nobody_unless_it_is_binding():
    stored = {"spec": {"targetRef": DB, "rules": [{"default": {"allow": "later"}}]}}
    assert reading("MeshTrafficPermission", stored) == {"targetRef": DB, "rules": [{"default": {}}]}
    assert "deny" in str(reading("MeshTrafficPermission", stored | {"labels": {BINDING: "true"}}))


def test_other_resources_have_no_effect():
    assert reading("MeshTimeout", b"\xff") is None
    assert (
        reading("MeshTLS", {"spec": {"rules": [{"default": {"mode": "Permissive", "tlsVersion": 1}}]}})
        is None
    )
