"""`raftmesh cp run --dns-name NAME --secret-file FILE`: find, found or leave the cluster of a name (ADR 242).

cp/membership/formation.py decides. The join itself is that of a token (cp_join.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import secrets
import ssl
import tempfile
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import aiohttp
import msgspec
from aiohttp import web

from cp.membership import files
from cp.membership.admission import is_voter
from cp.membership.formation import Formation, Found, HostState, Join, Wait, is_replaced
from cp.membership.secret import ClusterKey, read_keys, respond
from cp.net.slow_clients import Site
from cp.pki.certificates.server_tls import write_pair
from cp.pki.certificates.x509 import self_signed
from cp.process.client_ports import BACKLOG, client_timeouts, listen
from cp.runtime.settings.member import member_dir
from cp.runtime.settings.schema import Config
from mesh.formats.settings import SettingsError
from raftmesh.cli.processes.cp_join import CannotJoin, Reload, attempt_file, has_other_data, join
from raftmesh_api.cluster import JOIN_BYTES_MAX, JOIN_CHALLENGE, JoinChallenge, JoinChallengeResponse
from raftmesh_api.transport.join_token import JoinToken
from raftstore.errors import StoreError
from raftstore.limits import SEED_ADDRESSES_MAX
from raftstore.log.data_directory import read_meta
from raftstore.net.certificates import CA_CERT, cluster_id
from raftstore.net.sockets import reason_of, resolve
from raftstore.net.throttled_log import ThrottledLog
from raftstore.service.client import SocketStore
from raftstore.settings import host_port

log = logging.getLogger(__name__)

ROUND_S = 1.0
REQUEST_TIMEOUT_S = 3.0
MEMBERSHIP_POLL_S = 3.0
HAND_OVER_S = 15.0


@dataclass
class _Round:
    """The responses of a name's hosts, each by its IP address.

    Attributes:
        keys: The key that decrypted each state.
        refusing: The addresses that claim to be members, but do not prove that they have one of our secrets.
    """

    states: dict[str, HostState] = field(default_factory=dict)
    keys: dict[str, ClusterKey] = field(default_factory=dict)
    failures: dict[str, str] = field(default_factory=dict)
    refusing: list[str] = field(default_factory=list)


async def become_member(config: Config, reload: Reload) -> None:
    """Return once this host has a member's files, however long that takes.

    Raises:
        SettingsError: The secret is missing or weak.
        Unusable: The cluster has another secret, or this host has the data of another cluster.
        StoreError, OSError: The files cannot be written.
    """
    read_keys(config.cluster)
    if read_meta(config.raft.data_dir) is not None and not attempt_file(config).exists():
        await _found_with_data(config)
        return
    formation = Formation(secrets.token_hex(8), has_seen_cluster=attempt_file(config).exists())
    waiting = ThrottledLog(log, time.monotonic)
    while True:
        async with _serving(config, formation):
            token = await _next_step(config, formation, waiting)
        if token is None:
            log.info("all hosts of %s are empty; founding the cluster", config.cluster.dns_name)
            files.found_cluster(config)
            return
        try:
            return await join(config, token, reload)
        except CannotJoin as error:
            waiting.warning(str(error), f"retrying: {error}")
        await asyncio.sleep(MEMBERSHIP_POLL_S)


async def _found_with_data(config: Config) -> None:
    """Make a restored or a single replica the first member, unless the name already has a working cluster."""
    for address, state in (await _ask_name(config)).states.items():
        if state.has_quorum:
            raise CannotJoin(f"{config.cluster.dns_name} has a cluster at {address}", has_other_data(config))
    files.found_cluster(config)


async def _next_step(config: Config, formation: Formation, waiting: ThrottledLog) -> JoinToken | None:
    """Wait until there is a cluster, and return a token for it; None if this host is to found it."""
    name = config.cluster.dns_name
    while True:
        try:
            addresses = formation.addresses(await _resolve(name), time.monotonic())
        except (OSError, ValueError) as error:
            waiting.warning(name, f"waiting for DNS: cannot resolve {name}: {reason_of(error)}")
            await asyncio.sleep(ROUND_S)
            continue
        responses = await _ask(config, addresses)
        has_allies = any(state.host_id != formation.state.host_id for state in responses.states.values())
        if responses.refusing and not has_allies:
            raise CannotJoin(
                f"cluster.secretFile: the replicas of {name} at {', '.join(sorted(responses.refusing))} do not have "
                "this secret and name; copy the file from one of them, and check that the name leads to your cluster"
            )
        match formation.decide(responses.states, responses.failures):
            case Join(address):
                member = responses.states[address]
                credential = responses.keys[address].credential(member.ca_id)
                return JoinToken("replica", (member.url,), member.ca_cert, credential)
            case Found():
                return None
            case Wait(reason):
                waiting.warning(reason, f"waiting for the cluster {name}: {reason}")
        await asyncio.sleep(ROUND_S)


# --- a running member -----------------------------------------------------------------------------


async def wait_until_replaced(config: Config, store: SocketStore) -> None:
    """Return once the cluster has removed this replica in its absence, so that it has to join again."""
    ca_id = cluster_id(member_dir(config) / CA_CERT)
    was_member = False
    while True:
        await asyncio.sleep(MEMBERSHIP_POLL_S)
        # `doctor` reports a store that does not respond, and an unusable secret.
        with contextlib.suppress(StoreError, SettingsError):
            status = await store.status()
            is_removed = any(member.role == "removed" for member in status.members)
            was_member = was_member or not is_removed
            # A replica that an operator has removed while it was running stays out until it is restarted.
            if status.has_quorum or (is_removed and was_member):
                continue
            own = HostState(status.id, ca_id=ca_id, applied_index=status.applied_index)
            if any(is_replaced(own, other) for other in (await _ask_name(config)).states.values()):
                return


async def hand_over_vote(config: Config, store: SocketStore) -> None:
    """Before a voter stops, let a standby replace it. So all old hosts can be shut down at once."""
    with contextlib.suppress(TimeoutError, SettingsError):
        async with asyncio.timeout(HAND_OVER_S):
            while not await _try_hand_over(config, store):
                await asyncio.sleep(ROUND_S * random.uniform(0.1, 0.5))


async def _try_hand_over(config: Config, store: SocketStore) -> bool:
    """Return False if it must be tried again."""
    interface = config.api_server.https.interface
    responses = await _ask(config, [{"": "127.0.0.1", "::": "::1"}.get(interface, interface)])
    standbys = [standby for state in responses.states.values() for standby in state.standbys]
    if not standbys:
        return True
    try:
        members = {member.id: member for member in (await store.status()).members}
        own = members[config.raft.node_id]
        if is_voter(own) and not own.wanted and standbys[0] in members:
            await store.add(standbys[0], members[standbys[0]].address, True, own.id)
            log.info("%s takes over the vote of this replica", standbys[0])
    except StoreError as error:
        log.info("cannot hand over the vote yet: %s", error)
        return False
    return not is_voter(own)


# --- the challenge --------------------------------------------------------------------------------


async def _resolve(name: str) -> list[str]:
    addresses = await resolve(name)
    # With only a part of them, this host could miss a member.
    if len(addresses) > SEED_ADDRESSES_MAX:
        raise ValueError(f"it has {len(addresses)} addresses; the limit is {SEED_ADDRESSES_MAX}")
    return addresses


async def _ask_name(config: Config) -> _Round:
    try:
        return await _ask(config, await _resolve(config.cluster.dns_name))
    except (OSError, ValueError):
        return _Round()


async def _ask(config: Config, addresses: Iterable[str]) -> _Round:
    keys = await asyncio.to_thread(read_keys, config.cluster)
    responses = _Round()

    async def ask(session: aiohttp.ClientSession, address: str) -> None:
        nonce = secrets.token_hex(32)
        url = f"https://{host_port(address, config.api_server.https.port)}{_challenge_path(config)}"
        try:
            response = await _post(session, url, JoinChallenge(nonce))
        except (aiohttp.ClientError, msgspec.DecodeError, EOFError, OSError) as error:
            is_connection_error = isinstance(error, OSError)
            responses.failures[address] = reason_of(error) if is_connection_error else "no valid response"
            return
        if opened := _open(response, keys, nonce):
            responses.keys[address], responses.states[address] = opened
            return
        responses.failures[address] = "it has another cluster.secretFile or cluster.dnsName"
        if response.is_member:
            responses.refusing.append(address)

    timeout = aiohttp.ClientTimeout(REQUEST_TIMEOUT_S)
    async with aiohttp.ClientSession(timeout=timeout, auto_decompress=False) as session:
        await asyncio.gather(*(ask(session, address) for address in addresses))
    return responses


async def _post(session: aiohttp.ClientSession, url: str, challenge: JoinChallenge) -> JoinChallengeResponse:
    # The certificate cannot be verified yet. The request has no secret, and the response authenticates itself.
    async with session.post(
        url, json=msgspec.to_builtins(challenge), ssl=False, allow_redirects=False
    ) as response:
        if response.status != 200 or not 0 < (response.content_length or 0) <= JOIN_BYTES_MAX:
            raise OSError(f"status {response.status}")
        body = await response.content.readexactly(response.content_length or 0)
    return msgspec.json.decode(body, type=JoinChallengeResponse)


def _open(
    response: JoinChallengeResponse, keys: Sequence[ClusterKey], nonce: str
) -> tuple[ClusterKey, HostState] | None:
    for key in keys:
        for sealed in response.states:
            if state := key.unseal(sealed, nonce):
                return key, state
    return None


def _challenge_path(config: Config) -> str:
    return config.api_server.base_path.rstrip("/") + JOIN_CHALLENGE.path()


@contextlib.asynccontextmanager
async def _serving(config: Config, formation: Formation) -> AsyncIterator[None]:
    """In the block, answer challenges at the API's port, as an empty host."""

    async def handle(request: web.Request) -> web.Response:
        try:
            challenge = msgspec.json.decode(await request.read(), type=JoinChallenge)
        except msgspec.DecodeError as error:
            raise web.HTTPBadRequest(text=str(error)) from None
        keys = await asyncio.to_thread(read_keys, config.cluster)
        return web.json_response(body=msgspec.json.encode(respond(keys, formation.state, challenge.nonce)))

    app = web.Application(client_max_size=JOIN_BYTES_MAX)
    app.router.add_post(_challenge_path(config), handle)
    runner = web.AppRunner(app, access_log=None, auto_decompress=False, shutdown_timeout=1.0)
    await runner.setup()
    try:
        https = config.api_server.https
        listener = listen(https.interface, https.port, "apiServer.https.port", is_shared=False)
        timeouts = client_timeouts(config.api_server.limits, "apiServer.limits")
        await Site(
            runner, listener, ssl_context=_temporary_context(), backlog=BACKLOG, timeouts=timeouts
        ).start()
        yield
    finally:
        await runner.cleanup()


def _temporary_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory() as directory:
        certificate, key = Path(directory, "server.pem"), Path(directory, "server.key")
        write_pair(certificate, key, self_signed("raftmesh host without a cluster", [], time.time()))
        context.load_cert_chain(certificate, key)
    return context
