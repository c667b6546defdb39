"""Asks the hosts of a cluster's DNS name for their state, and answers them while this host is empty."""

import asyncio
import contextlib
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

from cp.membership.formation import Formation, HostState
from cp.membership.secret import ClusterKey, read_keys, respond
from cp.net.fetch import FetchError, fetch_json, open_session
from cp.net.slow_clients import Site
from cp.pki.certificates.server_tls import write_pair
from cp.pki.certificates.x509 import self_signed
from cp.process.client_ports import client_timeouts, listen
from cp.runtime.settings.schema import Config
from raftmesh_api.cluster import JOIN_BYTES_MAX, JOIN_CHALLENGE, JoinChallenge, JoinChallengeResponse
from raftstore.limits import SEED_ADDRESSES_MAX
from raftstore.net.sockets import host_port, resolve

REQUEST_TIMEOUT_S = 3.0


@dataclass
class Responses:
    """The responses of a name's hosts, each by its IP address.

    Attributes:
        keys: The key that decrypted each state.
        refusing: The addresses that claim to be members, but do not prove that they have one of our secrets.
    """

    states: dict[str, HostState] = field(default_factory=dict)
    keys: dict[str, ClusterKey] = field(default_factory=dict)
    failures: dict[str, str] = field(default_factory=dict)
    refusing: list[str] = field(default_factory=list)


async def addresses_of(name: str) -> list[str]:
    """Return the IP addresses of a cluster's name. Raises OSError, or ValueError if there are too many."""
    addresses = await resolve(name)
    # With only a part of them, this host could miss a member.
    if len(addresses) > SEED_ADDRESSES_MAX:
        raise ValueError(f"it has {len(addresses)} addresses; the limit is {SEED_ADDRESSES_MAX}")
    return addresses


async def ask_name(config: Config) -> Responses:
    """Ask every address of the name; none if it cannot be resolved. Raises SettingsError for the secret."""
    try:
        return await ask_hosts(config, await addresses_of(config.cluster.dns_name))
    except OSError, ValueError:
        return Responses()


async def ask_hosts(config: Config, addresses: Iterable[str]) -> Responses:
    """Send a challenge to each IP address, all at once. Raises SettingsError for the secret."""
    keys = await asyncio.to_thread(read_keys, config.cluster)
    responses = Responses()

    async def ask(session: aiohttp.ClientSession, address: str) -> None:
        nonce = secrets.token_hex(32)
        url = f"https://{host_port(address, config.api_server.https.port)}{_challenge_path(config)}"
        try:
            _, response = await fetch_json(
                session,
                url,
                JoinChallengeResponse,
                bytes_max=JOIN_BYTES_MAX,
                json=msgspec.to_builtins(JoinChallenge(nonce)),
            )
        except FetchError as error:
            responses.failures[address] = str(error).removeprefix(f"{url}: ")
            return
        if opened := _open(response, keys, nonce):
            responses.keys[address], responses.states[address] = opened
            return
        responses.failures[address] = "it has another cluster.secretFile or cluster.dnsName"
        if response.is_member:
            responses.refusing.append(address)

    # The certificate cannot be verified yet. The request has no secret, and the response authenticates itself.
    async with open_session(timeout_s=REQUEST_TIMEOUT_S, tls=False) as session:
        await asyncio.gather(*(ask(session, address) for address in addresses))
    return responses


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
async def answering(config: Config, formation: Formation) -> AsyncIterator[None]:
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
        await Site(runner, listener, _temporary_context(), timeouts).start()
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
