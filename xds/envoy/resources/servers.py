"""The clusters of the servers that the HTTP filters of policies call, such as an issuer of tokens."""

from collections.abc import Iterator

from mesh.formats.pem import certificates_in
from mesh.kinds.checks import is_ip
from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft, named_extension
from xds.envoy.messages import cluster, outside
from xds.envoy.messages.collectors import Server
from xds.envoy.messages.sockets import SOCKET, TLS
from xds.envoy.policies import hooks
from xds.envoy.resources.backends import Item
from xds.envoy.resources.external_service import SYSTEM_CAS
from xds.model.inputs.client import Client
from xds.model.inputs.policy_config import KindConfigs
from xds.types import CLUSTER, Encoded


def servers_of(configs: KindConfigs) -> tuple[Server, ...]:
    """Return the servers that these policies' HTTP filters call, such as JWKS endpoints and rate limit services."""
    servers: list[Server] = []
    hooks.SERVERS.apply(servers, configs)
    return tuple(dict.fromkeys(servers))


def server_items(servers: tuple[Server, ...], client: Client) -> Iterator[Item]:
    """Yield a plan item for the cluster of each server that an HTTP filter calls."""
    for server in servers:
        yield Item(CLUSTER, server.cluster, server_cluster.query(server, client.system_ca_path, client.ipv6))


@derivation
def server_cluster(ctx: Context, server: Server, system_ca: str, ipv6: bool) -> Encoded:
    """Return the cluster for a server that an HTTP filter calls.

    Args:
        system_ca: The path of the CA bundle on the proxy's host; "" if the proxy has not reported one.
    """
    draft = cluster.static(server.cluster, server.host, server.port)
    if not is_ip(server.host):
        outside.resolve_names(draft, ipv6=ipv6)
    if server.grpc:
        cluster.set_http_version(draft, http2=True)
    if server.tls:
        draft["transport_socket"] = _verifying_socket(server, system_ca or SYSTEM_CAS)
    return encode_draft(CLUSTER, draft)


def _verifying_socket(server: Server, system_ca: str) -> Draft:
    host = server.host.removesuffix(".")
    name = {"san_type": "IP_ADDRESS" if is_ip(host) else "DNS", "matcher": {"exact": host}}
    trusted = (
        {"inline_bytes": b"".join(certificates_in(server.ca.encode()))}
        if server.ca
        else {"filename": system_ca}
    )
    context: Draft = {
        "validation_context": {"trusted_ca": trusted, "match_typed_subject_alt_names": [name]},
        "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
        "alpn_protocols": ["h2"] if server.grpc else [],
    }
    fields = {"common_tls_context": context, "sni": "" if is_ip(host) else host}
    return named_extension(SOCKET, TLS + "UpstreamTlsContext", fields)
