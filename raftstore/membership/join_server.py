"""The server of join_protocol.py on a replica: it creates tokens, and answers requests to join."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from raftstore.consensus.node import Node
from raftstore.driver.interface import Driver, Lane
from raftstore.driver.procedures import Procedures
from raftstore.errors import Unavailable
from raftstore.membership import join_protocol
from raftstore.membership.addresses import Addresses, is_anywhere
from raftstore.membership.controller import Membership
from raftstore.membership.join_protocol import Grant
from raftstore.net.certificates import BadCertificate, check_node_id
from raftstore.requests.reads_and_writes import Requests
from raftstore.state.cluster_version import version_of
from raftstore.state.machine import StateMachine
from raftstore.state.membership_record import OWN_KIND, Refused
from raftstore.types import Delete, Put, Scope, Txn, VersionIs, Write

# Tokens are deleted this long after they have expired; until then a retry gets its certificate again.
KEPT_MS = 24 * 3600 * 1000
TOKENS_MAX = 100


# (ca.pem, certificate) for a request of a replica; blocks. Raises Refused, Unavailable. See join.sign.
Sign = Callable[[Mapping[str, Any], str], tuple[str, str]]


class Joining:
    """Joining through one replica. sign: None without a CA. settings: text for the new replicas."""

    def __init__(
        self,
        cluster_id: str,
        node: Node,
        machine: StateMachine,
        requests: Requests,
        addresses: Addresses,
        membership: Membership,
        driver: Driver,
        procedures: Procedures,
        sign: Sign | None,
        settings: str = "",
    ) -> None:
        self._cluster_id = cluster_id
        self._node = node
        self._machine = machine
        self._requests = requests
        self._addresses = addresses
        self._membership = membership
        self._driver = driver
        self._procedures = procedures
        self._sign = sign
        self._settings = settings

    async def token(self, voter: bool, node_id: str, valid_s: float, replaces: str = "") -> str:
        """A token for one new replica: `node_id`, or any if "". Raises Refused, Unavailable.

        voter: whether the replica becomes a voter once it has caught up, or stays an observer.
        replaces: a member that the new replica replaces, as a voter.
        """
        if self._sign is None:
            raise Refused("this replica runs without raft.tlsDir, so it has no CA to issue certificates")
        if not 0 < valid_s <= join_protocol.VALID_S_MAX:
            raise Refused(f"join token: valid for at most {join_protocol.VALID_S_MAX // 3600} hours")
        if node_id:
            try:
                check_node_id(node_id)
            except BadCertificate as error:
                raise Refused(str(error)) from error
        await self._requests.up_to_date()
        if replaces and replaces not in self._node.voters:
            raise Refused(f"{replaces} is not a voter; the voters are {', '.join(self._node.voters)}")
        now_ms = self._driver.wall_ms()
        stale = self._stale(now_ms)
        token = join_protocol.new_token(self._cluster_id, self._driver.secret)
        grant = Grant(token.key, now_ms + int(valid_s * 1000), voter, node_id, replaces=replaces)
        writes: tuple[Write, ...] = (Put(join_protocol.grant_key(token.id), grant.encode()), *stale)
        await self._requests.submitted(Txn(writes, cause="join token"))
        return token.text()

    async def join(self, request: str) -> str:
        """Register the replica that sent `request`, and return its certificate. Both are JSON. Raises Refused."""
        asked = _object(request)
        await self._requests.up_to_date()
        record = self._machine.state.get(join_protocol.grant_key(str(asked.get("token", ""))))
        grant = Grant.decode(record.value) if record else None
        node_id, address, mark = join_protocol.check_request(asked, grant, self._driver.wall_ms())
        join_protocol.check_version(asked, version_of(self._machine.state))
        assert grant is not None
        assert record is not None
        if not grant.used_by:
            self._refuse_known(node_id)
        voters = self._voters()
        if self._sign is None:
            raise Unavailable(
                "this replica runs without raft.tlsDir, so it cannot issue certificates: ask another"
            )
        signing = self._procedures.blocking(Lane.SIGNING, partial(self._sign, asked, node_id))
        ca, certificate = await signing
        if not grant.used_by:
            spent = Put(record.key, join_protocol.used(grant, mark).encode())
            others = Txn((spent,), preconditions=(VersionIs(record.key, record.version),))
            await self._membership.add(
                node_id, address, voter=grant.voter, replaces=grant.replaces, others=others, wait=False
            )
        return json.dumps(join_protocol.make_response(grant, ca, certificate, voters, self._settings))

    def _refuse_known(self, node_id: str) -> None:
        """A token admits a new replica; it must not create a second one with the name of an existing member."""
        if node_id in self._addresses.known or node_id in self._node.voters:
            raise Refused(
                f"{node_id} is already a member: choose another raft.nodeId, or remove that replica first"
            )

    def _voters(self) -> dict[str, str]:
        """The addresses of the voters, for the new replica."""
        known = {voter: self._addresses.known.get(voter) for voter in self._node.voters}
        lost = [voter for voter, address in known.items() if is_anywhere(address)]
        if lost:
            raise Unavailable(
                f"the address of {', '.join(lost)} is unknown: set its raft.advertise to HOST:PORT"
            )
        return {voter: address for voter, address in known.items() if address}

    def _stale(self, now_ms: int) -> list[Delete]:
        """Deletions of tokens that can no longer be used. Raises Refused when there are too many others."""
        stale, fresh = [], 0
        for record in self._machine.state.scan(Scope(OWN_KIND)):
            if record.key.name.startswith("join-token-"):
                if Grant.decode(record.value).expires_ms + KEPT_MS < now_ms:
                    stale.append(Delete(record.key))
                else:
                    fresh += 1
        if fresh >= TOKENS_MAX:
            raise Refused(f"there are already {fresh} join tokens; they are deleted a day after they expire")
        return stale


def _object(text: str) -> dict[str, Any]:
    try:
        document = json.loads(text) if len(text) <= join_protocol.MESSAGE_BYTES_MAX else None
    except (ValueError, RecursionError):  # RecursionError: deeply nested brackets
        document = None
    if not isinstance(document, dict):
        raise Refused("the request to join must be a JSON object of limited size")
    return document
