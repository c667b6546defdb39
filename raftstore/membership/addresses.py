"""The addresses of the other replicas.

Consensus knows members only by id. Their addresses come from the membership record in the log
(raftstore/state/membership_record.py), or else from the configuration. Replicas exchange all addresses that they
know whenever a connection is made, and store them in the data directory.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping

from raftstore.driver.interface import Links
from raftstore.net.certificates import check_node_id
from raftstore.net.frames import Value
from raftstore.settings import StoreConfig, parse_address
from raftstore.state.membership_record import MEMBERS_MAX
from raftstore.state.storage import Directory

log = logging.getLogger(__name__)


class Addresses:
    """The addresses that one replica knows. `known`: id -> "host:port", including its own.

    former: addresses of removed members, as far as this replica knows; its information may be outdated, and such a
    replica may be a member again and even lead. retried: those of them to connect to nevertheless.
    """

    def __init__(self, config: StoreConfig, directory: Directory, links: Links) -> None:
        self._directory = directory
        self._links = links
        self.known: dict[str, str] = directory.addresses() | dict(config.peers)
        self.known.setdefault(config.node_id, config.listen)
        self.former: dict[str, str] = {}
        self.retried: tuple[str, ...] = ()

    def received(self, known: Mapping[str, Value], is_gone: Callable[[str], bool]) -> None:
        """Add the addresses that a peer knows. Raises BadCertificate, BadConfig for an invalid id or address."""
        for node_id, address in known.items():
            if is_gone(node_id):
                parse_address(check_node_id(node_id), str(address))
                self.former[node_id] = str(address)
            elif is_anywhere(self.known.get(node_id)):
                self.learn(check_node_id(node_id), str(address))

    def learn(self, node_id: str, address: str) -> None:
        """Raises BadConfig for an invalid address."""
        parse_address(node_id, address)
        if self.known.get(node_id) == address or len(self.known) >= MEMBERS_MAX:
            return
        self.known[node_id] = address
        self.former.pop(node_id, None)
        log.info("address of %s: %s", node_id, address)
        self._directory.remember_addresses(self.known)
        self.dial()

    def forget(self, gone: Iterable[str]) -> None:
        for node_id in gone:
            self.former[node_id] = self.known.pop(node_id)
        self._directory.remember_addresses(self.known)

    def to_share(self) -> dict[str, str]:
        """Return the addresses that are useful to other replicas."""
        return {node_id: where for node_id, where in self.known.items() if not is_anywhere(where)}

    def dial(self) -> None:
        """Connect to all known replicas, and to the `retried` ones."""
        retried = {node_id: self.former[node_id] for node_id in self.retried if node_id in self.former}
        addresses = {**retried, **self.known}
        self._links.set_peers(
            {node_id: parse_address(node_id, where) for node_id, where in addresses.items()}
        )


def is_anywhere(address: str | None) -> bool:
    """Return whether the address is only a listening address such as "0.0.0.0:5683", which others cannot use."""
    return address is None or address.startswith(("0.0.0.0:", "[::]:", ":"))
