"""The settings of a replica. IDs and addresses are validated on creation; errors name the field."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from raftstore import limits
from raftstore.consensus.raft_config import RaftConfig
from raftstore.driver.interface import Address
from raftstore.errors import StoreError
from raftstore.net.certificates import BadCertificate, check_node_id

DEFAULT_PORT = 5683
# All addresses of IPv4 and IPv6.
DEFAULT_LISTEN = f":{DEFAULT_PORT}"
# Entries applied in one event-loop iteration. Each may contain ENTRY_TXNS_MAX transactions of some 30 microseconds.
APPLY_BATCH = 8


class BadConfig(StoreError):
    """A setting is missing or invalid; the message names it."""


@dataclass(frozen=True, slots=True)
class StoreConfig:
    """The settings of one replica.

    Attributes:
        peers: The "host:port" of each initial voter by node ID, with or without this replica; empty for a single
            replica. Later membership changes are in the log, and take precedence.
        seeds: Further "host:port" addresses at which any peer may be found, such as a DNS name for all replicas.
        tls_dir: The directory with ca.pem, <node_id>.pem and <node_id>.key. It is required if there are peers.
        cluster_id: Defaults to the CA's cluster ID (raftstore/net/certificates.py), or to the node ID without TLS.
        join: Whether this replica waits to be added, instead of being an initial voter.
        socket_path: The Unix socket for workers, or "" for none.
        election_timeout_min_s: The shortest election timeout (raftstore/consensus/raft_config.py).
        election_timeout_max_s: The longest election timeout.
        snapshot_entries: The number of applied entries that triggers a snapshot.
        snapshot_bytes: The total size of applied entries that triggers a snapshot.
        keep_entries: How many log entries before a snapshot are kept for lagging followers.
    """

    node_id: str
    data_dir: str
    listen: str = DEFAULT_LISTEN
    peers: Mapping[str, str] = field(default_factory=dict)
    seeds: Sequence[str] = field(default_factory=list)
    tls_dir: str = ""
    cluster_id: str = ""
    join: bool = False
    socket_path: str = ""
    election_timeout_min_s: float = 0.3
    election_timeout_max_s: float = 0.6
    snapshot_entries: int = limits.SNAPSHOT_ENTRIES
    snapshot_bytes: int = limits.SNAPSHOT_BYTES
    keep_entries: int = limits.SNAPSHOT_KEEP_ENTRIES

    def __post_init__(self) -> None:
        try:
            for node_id in (self.node_id, *self.peers):
                check_node_id(node_id)
        except BadCertificate as error:
            raise BadConfig(str(error)) from error
        if not self.data_dir:
            raise BadConfig("data_dir: must name a directory")
        parse_address("listen", self.listen)
        for node_id, address in self.peers.items():
            parse_address(f"peers[{node_id}]", address)
        for seed in self.seeds:
            parse_address("seeds", seed)
        if self.others() and not self.tls_dir:
            raise BadConfig(
                "tls_dir: must be set, because replicas use mutual TLS; create certificates with `raftmesh cert`"
            )

    def raft(self) -> RaftConfig:
        """Return the settings of the Raft core."""
        return RaftConfig(
            election_timeout_min_s=self.election_timeout_min_s,
            election_timeout_max_s=self.election_timeout_max_s,
            heartbeat_s=min(0.05, self.election_timeout_min_s / 4),
            apply_batch=APPLY_BATCH,
        )

    def others(self) -> dict[str, Address]:
        """Return the addresses of the other replicas."""
        return {n: parse_address(n, a) for n, a in self.peers.items() if n != self.node_id}

    def first_voters(self) -> list[str]:
        voters = {*self.peers, self.node_id}
        return sorted(voters - {self.node_id} if self.join else voters)


def parse_address(name: str, text: str) -> Address:
    """Split "host:port" or "[v6]:port" into host and port. Raises BadConfig if it is invalid.

    Args:
        name: The setting's name, for the error message.
    """
    host, colon, port = text.rpartition(":")
    if len(text) > limits.ADDRESS_CHARS_MAX:
        raise BadConfig(f"{name}: {len(text)} characters; the limit is {limits.ADDRESS_CHARS_MAX}")
    if not colon or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise BadConfig(f"{name}: {text!r} is not HOST:PORT")
    return host.strip("[]"), int(port)
