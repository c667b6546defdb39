"""Unit tests of cp/proxies/server/token_renewal.py."""

from cp.proxies.lifecycle.presence import credential_replaced
from cp.proxies.server.token_renewal import _with_expiry
from mesh.documents.codec import decode_value
from mesh.kinds.observability.insights import DataplaneInsight
from mesh.proxies.credential import credential_in
from mesh.proxies.insights import THIS_VERSION, belongs_to_proxy
from mesh.resource import Resource
from raftstore.types import Put


def test_a_newly_registered_dataplane_is_still_owned_by_its_proxy_after_a_token_renewal() -> None:
    metadata = {"credential": {"id": "t", "expires": 100, "renewedFor": 60}}
    spec = DataplaneInsight(metadata=metadata, registered_version=THIS_VERSION)
    insight = Resource("DataplaneInsight", "default", "web-1", spec=spec, version=7)
    txn = credential_replaced(
        insight, _with_expiry(160, credential_in(insight)), "token renewed"
    ).transaction()
    (put,) = txn.writes
    assert isinstance(put, Put)
    renewed = decode_value(insight.key, put.value, 8, 0, 0)
    assert belongs_to_proxy(Resource("Dataplane", "default", "web-1", version=7), renewed)
    assert credential_in(renewed).expires == 160
