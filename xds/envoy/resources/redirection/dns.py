"""The DNS listener: Envoy resolves the host names of destinations if the runner does not."""

from xds.engine import Context, derivation
from xds.envoy.draft import Draft, encode_draft, named_extension, seconds, wrap_value
from xds.envoy.resources.backends import Item
from xds.envoy.resources.dynamic_config import DNS_TTL_S
from xds.model.inputs.addresses.names import Names, addresses_by_name
from xds.model.inputs.client import Client
from xds.types import LISTENER, Encoded

FILTER = "envoy.extensions.filters.udp.dns_filter.v3.DnsFilterConfig"
LOOPBACK = "127.0.0.1"


def dns_name(*, unified: bool) -> str:
    """Return the DNS listener's name in the unified or the legacy naming scheme."""
    return "system_dns" if unified else "kuma:dns"


def dns_item(names: Names, client: Client) -> Item:
    """Return the DNS listener of a proxy."""
    query = dns_listener.query(
        names, client.dns_port, client.capabilities.unified, client.capabilities.reuse_port
    )
    return Item(LISTENER, dns_name(unified=client.capabilities.unified), query)


@derivation
def dns_listener(ctx: Context, names: Names, port: int, unified: bool, reuse_port: bool) -> Encoded:
    """Return the listener that answers the DNS queries that the runner forwards."""
    name = dns_name(unified=unified)
    domains: list[Draft] = [
        {
            "name": host,
            "endpoint": {"address_list": {"address": list(addresses)}},
            "answer_ttl": seconds(DNS_TTL_S),
        }
        for host, addresses in addresses_by_name(ctx, names)
    ]
    table = {"inline_dns_table": {"virtual_domains": domains}}
    config = {"stat_prefix": "kuma_dns", "server_config": table}
    draft: Draft = {
        "name": name,
        "address": {"socket_address": {"address": LOOPBACK, "port_value": port, "protocol": "UDP"}},
        "traffic_direction": "INBOUND",
        "enable_reuse_port": wrap_value(reuse_port),
        "listener_filters": [named_extension("envoy.filters.udp.dns_filter", FILTER, config)],
    }
    return encode_draft(LISTENER, draft)
