"""The listener at which kuma-dp 3.0 checks that Envoy has a valid certificate, before it reports that it is ready."""

from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft
from xds.envoy.messages import hcm, sockets
from xds.types import LISTENER, Encoded

# Kuma's name, so that a proxy that moves here keeps the socket.
NAME = "system_identity_readiness"
SOCKET_STEM = "kuma-identity-readiness"


@derivation
def identity_listener(ctx: Context, socket: str, identity_secret: str) -> Encoded:
    """Return the listener on a Unix socket that presents the proxy's certificate, and answers `/ready`."""
    route = {"match": {"path": "/ready"}, "direct_response": {"status": 200}}
    manager = hcm.system_manager(
        NAME, {"virtual_hosts": [{"name": NAME, "domains": ["*"], "routes": [route]}]}
    )
    chain = {
        "filters": [manager],
        "transport_socket": sockets.server_socket((identity_secret,), ("http/1.1",)),
    }
    draft: Draft = {"name": NAME, "address": {"pipe": {"path": socket}}, "filter_chains": [chain]}
    return encode_draft(LISTENER, draft)
