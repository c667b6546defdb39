"""Requests to the admin interface of a proxy's Envoy, from any replica.

    control plane --mutual TLS--> admin listener of the proxy --> Envoy's admin port or socket

The listener is part of every proxy's configuration (xds/envoy/observability/admin.py). It presents a certificate of the
CA in `envoy-admin-ca` with the name of its proxy, so that no proxy can pass the address of another for its own. It
accepts clients with a certificate of that CA for the control plane. The secret is replicated, so every replica can
issue itself a certificate, and needs no stream from the proxy.

The proxy reported the address of the listener when it connected and was admitted
(cp/proxy_lifecycle/reported_admin.py; kuma-dp uses port 9901, our runner a free port, so that many proxies can share a
machine). The stored Dataplane is not used for this: a user who may write Dataplanes could otherwise make a replica
send requests to any address in its network, and read the responses.

An Envoy whose admin port is on the proxy's own address (127.0.0.1, on a developer's machine) has no such listener. It
is reached without TLS, on loopback only, after it has named its node; a response that is not from Envoy is discarded.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import ssl
import tempfile
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import orjson

from cp.certificates.provisioned_authorities import admin_client
from cp.problems import Problem
from cp.proxy_lifecycle import reported_admin
from cp.proxy_lifecycle.node_identity import key_of
from cp.proxy_lifecycle.reported_admin import is_loopback
from mesh.resource import Resource, ResourceKey
from mesh.view import View
from xds.config_source import NodeInfo, StreamRefused
from xds.envoy.identity.admin_tls import ADMIN_CA, admin_name
from xds.envoy.inputs.secret_material import split_pem
from xds.envoy.proxies.node_metadata import client_of

# A configuration dump of a large mesh has tens of megabytes; Envoy creates it in its main thread.
CONNECT_TIMEOUT_S = 3.0
READ_TIMEOUT_S = 15.0
RESPONSE_TIMEOUT_S = 60.0
RESPONSE_BYTES_MAX = 512 << 20
SERVER_INFO_BYTES_MAX = 4 << 20  # it contains the proxy's Dataplane
# More than the longest token (cp/auth/tokens.py) and the field around it.
CREDENTIAL_BYTES_MAX = 64 << 10
# Envoy writes the fields of a message in the order of their numbers: the key of a header before its value.
# Bytes of a data source come from Secrets of the mesh. Envoy itself hides private keys, but no other data that a Secret
# may contain instead of a CA certificate. Certificates are shown (the pattern is their beginning in base64).
_CREDENTIAL = re.compile(
    rb'("key":\s*"authorization",\s*"(?:raw_)?value":\s*"'
    rb'|"inline_bytes":\s*"(?!LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS|"))(?:[^"\\]|\\.)*(?=")',
    re.IGNORECASE,
)


@dataclass(frozen=True, slots=True)
class AdminTarget:
    """The address of an admin interface. tls: it is reached through the proxy's admin listener.
    proxy: whose interface it must be."""

    host: str
    port: int
    tls: bool
    proxy: ResourceKey

    @property
    def url(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'https' if self.tls else 'http'}://{host}:{self.port}"


class CredentialFilter:
    """Removes credentials from a configuration dump while it is streamed.

    The bootstrap in the dump contains the proxy's token, as metadata of its streams. A user who may inspect a proxy
    must not be able to impersonate it.
    """

    def __init__(self) -> None:
        self._kept = b""

    def feed(self, chunk: bytes) -> bytes:
        """Filter a chunk. The end of the text is held back, because it may contain an incomplete credential."""
        text = _CREDENTIAL.sub(rb"\1[redacted]", self._kept + chunk)
        cut = max(len(text) - CREDENTIAL_BYTES_MAX, 0)
        self._kept = text[cut:]
        return text[:cut]

    def end(self) -> bytes:
        """The text held back, after the last chunk."""
        return self._kept


def target_of(proxy: Resource, insight: Resource | None) -> AdminTarget:
    """The address of the admin interface of a Dataplane, ZoneIngress or ZoneEgress. Raises Problem (404)."""
    metadata = (insight.spec.metadata if insight is not None else None) or {}
    client = client_of(NodeInfo(f"{proxy.mesh}.{proxy.name}", metadata=metadata))
    address = str(metadata.get(reported_admin.ADDRESS) or "")
    if not address or not client.admin_port:
        raise Problem(
            404,
            "No admin interface",
            f"{proxy.kind} {proxy.name!r}: reported no admin {'port' if address else 'address'} when it connected; "
            "restart the proxy without --admin-port 0",
        )
    admin = proxy.spec.networking.admin
    if client.listens_for_admin(address, admin.port if admin is not None else 0):
        return AdminTarget(address, client.admin_port, tls=True, proxy=proxy.key)
    if client.admin_socket:
        raise Problem(
            404,
            "No admin interface",
            f"{proxy.kind} {proxy.name!r}: Envoy's admin interface is {client.admin_socket} on its host; to reach it "
            "from elsewhere, set networking.admin.port to a port that no other proxy of that host has",
        )
    if not is_loopback(address):
        raise Problem(
            404,
            "No admin interface",
            f"{proxy.kind} {proxy.name!r}: Envoy's admin interface listens on {address} without mutual TLS, open to "
            "every client; bind it to 127.0.0.1",
        )
    return AdminTarget(address, client.admin_port, tls=False, proxy=proxy.key)


class EnvoyAdmin:
    """Sends requests to admin interfaces, with a client certificate that it issues once per CA."""

    def __init__(self) -> None:
        self._made: tuple[bytes, ssl.SSLContext] | None = None
        self._making = asyncio.Lock()

    @contextlib.asynccontextmanager
    async def get(
        self, view: View, target: AdminTarget, path: str, query: dict[str, str]
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Envoy's response, whose body is not read yet. Raises Problem (502) if there is none."""
        context = await self._context(view) if target.tls else False
        timeout = aiohttp.ClientTimeout(
            total=RESPONSE_TIMEOUT_S, sock_connect=CONNECT_TIMEOUT_S, sock_read=READ_TIMEOUT_S
        )
        connector = aiohttp.TCPConnector(ssl=context)
        # Uncompressed: a malicious proxy could send a few bytes that expand without limit.
        headers = {"Accept-Encoding": "identity"}
        try:
            async with aiohttp.ClientSession(
                connector=connector, timeout=timeout, headers=headers, auto_decompress=False
            ) as session:
                if not target.tls:
                    await _expect_node(session, target)
                name = admin_name(target.proxy) if target.tls else None
                async with session.get(
                    target.url + path, params=query, allow_redirects=False, server_hostname=name
                ) as response:
                    _expect_envoy(response, target)
                    yield response
        except aiohttp.ClientConnectorCertificateError as error:
            raise _not_its_own(target) from error
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise Problem(
                502,
                "Could not reach the admin interface of the proxy",
                f"{target.host}:{target.port}: {error or type(error).__name__}",
            ) from error

    async def _context(self, view: View) -> ssl.SSLContext:
        secret = view.get("GlobalSecret", "", ADMIN_CA)
        if secret is None:
            raise Problem(
                503,
                "Service unavailable",
                f"GlobalSecret {ADMIN_CA}: does not exist yet; it is created for the first proxy",
            )
        bundle: bytes = secret.spec.value()
        async with self._making:
            if self._made is None or self._made[0] != bundle:
                self._made = (bundle, await asyncio.to_thread(client_context, bundle))
            return self._made[1]


async def _expect_node(session: aiohttp.ClientSession, target: AdminTarget) -> None:
    """Refuse the Envoy of another proxy, where there is no certificate to tell. Raises Problem (502)."""
    async with session.get(target.url + "/server_info", allow_redirects=False) as response:
        _expect_envoy(response, target)
        body = bytearray()
        while len(body) <= SERVER_INFO_BYTES_MAX and (chunk := await response.content.readany()):
            body += chunk
    try:
        node = orjson.loads(body)["node"]
        found = key_of(NodeInfo(node["id"], metadata=node.get("metadata", {})))
    except (ValueError, LookupError, TypeError, AttributeError, StreamRefused):
        found = None
    if found != target.proxy:
        raise _not_its_own(target)


def _not_its_own(target: AdminTarget) -> Problem:
    return Problem(
        502,
        "Not the admin interface of this proxy",
        f"{target.host}:{target.port}: did not prove that it is {target.proxy.kind} {target.proxy.name!r}; "
        "check the address and the admin port of that proxy",
    )


def _expect_envoy(response: aiohttp.ClientResponse, target: AdminTarget) -> None:
    """Refuse the response of another service, whose port the proxy may have reported. Raises Problem (502)."""
    if 300 <= response.status < 400 or response.headers.get("Server") != "envoy":
        raise Problem(
            502,
            "Not the admin interface of a proxy",
            f"{target.host}:{target.port}: the response (status {response.status}) is not from an Envoy",
        )


def client_context(bundle: bytes) -> ssl.SSLContext:
    """The TLS context with which a control plane connects to admin listeners. bundle: content of `envoy-admin-ca`."""
    pair = admin_client(bundle, time.time())
    authority = split_pem(bundle).certificates[0]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=authority.decode())
    with tempfile.NamedTemporaryFile(prefix="raftmesh-", suffix=".pem") as file:  # mode 0600
        Path(file.name).write_bytes(pair.certificate + pair.key)
        context.load_cert_chain(file.name)
    return context
