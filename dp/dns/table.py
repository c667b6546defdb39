"""The names of the mesh and their addresses, as the control plane sends them to the proxy.

{"records": [{"name": "web.mesh", "ips": ["240.0.0.1", "::ffff:f000:1"]}], "ttl": 30, "extraLabels": {…}}
"""

from ipaddress import ip_address

import msgspec

from dp.dns.message import AAAA, A, record, text, wire

TTL_S_MAX = 86_400
# The first byte of 240.0.0.0/4, from which virtual IPs are taken by default.
_FIRST_RESERVED = 240
_GRPC_CONFIG = b"\x0c_grpc_config"  # a label with its length
# Every runner answers this name, so that a host can test its lookups. The address is reserved for examples (RFC 5737).
PROBE_NAME = "probe.raftmesh.mesh.local"
PROBE_ADDRESS = "192.0.2.53"


class Entry(msgspec.Struct):
    """A name without its final dot, and its addresses."""

    name: str
    ips: list[str] = []


class OnDemand(msgspec.Struct):
    """The state of on-demand name loading.

    Attributes:
        domains: The domains whose records are incomplete.
        asked: The names in them that were already requested, and so have a record if they exist.
    """

    domains: list[str] = []
    asked: list[str] = []


class Document(msgspec.Struct, rename="camel"):
    """The document `/dns`.

    Attributes:
        ttl: The lifetime of answers, in seconds.
        extra_labels: The labels of metrics.
        stopped_services: The virtual IP and port of each service without a ready instance, with its instances.
    """

    records: list[Entry] = []
    ttl: int = 30
    extra_labels: dict[str, str] = {}
    on_demand: OnDemand = msgspec.field(default_factory=OnDemand)
    stopped_services: list[tuple[str, int, list[tuple[str, int]]]] = []


class Table:
    """Encoded DNS records by name and type. Raises ValueError for an invalid name or address.

    Attributes:
        routable_addresses: The virtual IPs outside the reserved ranges, such as the cluster IPs of Kubernetes.
    """

    def __init__(self, document: Document | None = None) -> None:
        document = document or Document()
        self._records: dict[bytes, tuple[bytes, bytes]] = {}
        self.labels = document.extra_labels
        self.stopped_services = document.stopped_services
        self.routable_addresses: list[str] = []
        self._incomplete = tuple(map(wire, document.on_demand.domains))
        self._asked = set(document.on_demand.asked)
        ttl_s = min(max(document.ttl, 0), TTL_S_MAX)
        for entry in document.records:
            packed = {4: b"", 16: b""}
            for ip in entry.ips:
                # `::ffff:f000:1` is an answer for AAAA, though it stands for an IPv4 address.
                address = ip_address(ip).packed
                if address[0] > 0 and (address[0] < _FIRST_RESERVED or len(address) > 4):
                    self.routable_addresses.append(ip)
                packed[len(address)] += record(address, ttl_s)
            self._records[wire(entry.name)] = (packed[4], packed[16])

    def __len__(self) -> int:
        return len(self._records)

    def __contains__(self, name: bytes) -> bool:
        return name in self._records

    def may_lack(self, name: bytes) -> bool:
        """Return whether the control plane may know a name that it has not sent."""
        is_unknown = name.endswith(self._incomplete) and name not in self._records
        return is_unknown and text(name) not in self._asked

    def find(self, name: bytes, kind: bytes) -> bytes | None:
        """Return the encoded address records; empty if the name has none of this type, None to forward the query."""
        records = self._records.get(name)
        if records is None:
            # gRPC libraries look for a service config there, and delay their first call until they have an answer.
            is_service_config = name.startswith(_GRPC_CONFIG) and name[len(_GRPC_CONFIG) :] in self._records
            return b"" if is_service_config else None
        return records[0] if kind == A else records[1] if kind == AAAA else None


def read(body: bytes) -> Table:
    """Return the table in the control plane's document. Raises ValueError."""
    return Table(msgspec.json.decode(body, type=Document))
