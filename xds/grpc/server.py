"""The listener of a gRPC server: mTLS, and MeshTrafficPermission as RBAC filters with `rules`."""

from collections.abc import Iterable, Iterator

import msgspec

from mesh.kinds.policy_structs import Match
from mesh.proxies.types import SERVER_LISTENER
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft, named_extension, socket_address
from xds.envoy.messages import hcm
from xds.envoy.policies import permission, revocation
from xds.grpc import tls
from xds.grpc.client import MANAGER, ROUTER
from xds.model.identity import permissions
from xds.model.identity.tls import Security
from xds.model.inbound import Inbound
from xds.types import LISTENER, Encoded

ANY_ADDRESSES = ("0.0.0.0", "::")
_NOBODY: Draft = {"action": "ALLOW"}


def listener_name(address: str, port: int) -> str:
    """Return the name under which a server that binds an address asks for its listener."""
    return SERVER_LISTENER % (f"[{address}]:{port}" if ":" in address else f"{address}:{port}")


@derivation
def server_listener(ctx: Context, inbound: Inbound, address: str) -> Encoded:
    """Return the listener for a server that binds `address`. Without mTLS, any permissions deny all calls."""
    name, security = listener_name(address, inbound.facts.port), inbound.security
    text = dict(inbound.rules).get(permissions.KIND, "")
    # A client that does not know the filter must reject the first listener, or it would keep that one for ever.
    rbac_configs: Iterable[Draft] = [_NOBODY if text else _rules("ALLOW", [{"any": True}])]
    if security is not None:
        rbac_configs = _rbac_configs(text, inbound.mesh, security)
    filters = [
        named_extension(f"{permission.HTTP_FILTER}.{number}", permission.HTTP_RBAC, {"rules": rules})
        for number, rules in enumerate(rbac_configs)
    ]
    host = {
        "name": "all",
        "domains": ["*"],
        "routes": [{"match": {"prefix": "/"}, "non_forwarding_action": {}}],
    }
    manager = {"route_config": {"name": name, "virtual_hosts": [host]}, "http_filters": [*filters, ROUTER]}
    chain: Draft = {"name": "all", "filters": [named_extension(hcm.HCM_FILTER, MANAGER, manager)]}
    if security is not None:
        chain["transport_socket"] = tls.server_socket(security)
    draft = {
        "name": name,
        "address": socket_address(address, inbound.facts.port),
        "traffic_direction": "INBOUND",
        "filter_chains": [chain],
    }
    return encode_draft(LISTENER, draft)


def _rbac_configs(text: str, mesh: str, security: Security) -> Iterator[Draft]:
    """The rules of the RBAC filters, all of which must admit a client.

    The first stands for a sidecar's check of the trust domain. It also refuses all calls to an application that has
    not asked gRPC for xDS credentials, and so serves without TLS.
    """
    yield _rules("ALLOW", [_named("prefix", prefix) for prefix in security.trust_prefixes or ("spiffe://",)])
    if security.revoked:
        yield revocation.denial(security.revoked)
    decided = msgspec.json.decode(text or "{}", type=permissions.Permissions)
    if decided.rules is not None:
        # A server does not see the server name (SNI). So a denial holds for any name, and a permission for none.
        if denied := [_principal(match) for rule in decided.rules for match in rule.deny]:
            yield _rules("DENY", denied)
        allowed = (match for rule in decided.rules for match in rule.allowed)
        yield _rules("ALLOW", [_principal(match) for match in allowed if not match.sni])
    for limit in decided.limits:
        yield _rules("ALLOW", [_principal(match) for match in limit.allowed if not match.sni])
    if decided.by_tags is not None:
        needs_tags = decided.by_tags.denies and security.trusts_spiffe_ids
        yield permission.by_tags(decided.by_tags, mesh, needs_tags=needs_tags)["rules"]
    elif decided.rules is None:
        yield _NOBODY


def _principal(match: Match) -> Draft:
    spiffe = match.spiffe_id
    if not spiffe:
        return {"any": True}
    return _named("prefix" if spiffe.type == "Prefix" else "exact", spiffe.value)


def _named(how: str, value: str) -> Draft:
    return {"authenticated": {"principal_name": {how: value}}}


def _rules(action: str, principals: list[Draft]) -> Draft:
    policy = {"permissions": [{"any": True}], "principals": principals}
    return {"action": action, "policies": {permissions.KIND: policy} if principals else {}}
