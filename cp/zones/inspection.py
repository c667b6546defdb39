"""Forwards Envoy admin requests (config dump, stats, clusters) from any replica of Global to a proxy in a zone.

    replica --POST /proxy-requests--> replica that holds the zone's stream --KDS--> zone --> Envoy

ZoneInsight names that replica for each of the three streams. Its host is that of its Raft address; each replica records
its port for zones. Requests between replicas are signed with a key that never leaves the log of this cluster.
"""

import hashlib
import hmac
import ssl
import time
from collections.abc import Mapping

import msgspec
from aiohttp import web

from cp.http_errors import Problem
from cp.net.fetch import FetchError, fetch, open_session
from cp.pki.certificates.server_tls import server_files, trust_anchors
from cp.proxies.server.envoy_admin import RESPONSE_BYTES_MAX
from cp.runtime.settings.schema import Config
from cp.runtime.view.live import LiveView
from cp.zones.connection import STREAM_FIELDS
from cp.zones.global_side import GlobalSide
from cp.zones.subscriptions import holder
from kds.kuma.proxy_requests import ASPECTS, RESPONSE_TIMEOUT_S, CannotInspect
from kds.link_status import REQUEST_KEY
from mesh.kinds.proxies.pods import name_in_zone
from mesh.kinds.security.secrets import GLOBAL_SECRET
from mesh.kinds.zone import ZONE_INSIGHT
from mesh.reader import Reader
from mesh.records import REPLICA_PORT
from mesh.resource import Resource, ResourceKey
from raftmesh_api.transport.tls import verifying_context
from raftstore.errors import StoreError
from raftstore.port import Store

PATH = "/proxy-requests"
SIGNATURE = "X-Raftmesh-Signature"
# The signature of an empty body. It is checked before the body is read, and raises its limit to QUERY_BYTES_MAX.
PERMIT = "X-Raftmesh-Permit"
SIGNED_S = 30.0  # the lifetime of a signature, and the tolerated clock skew
CONNECT_TIMEOUT_S = 3.0
REQUEST_BYTES_MAX = 16 << 10
QUERY_BYTES_MAX = 1 << 20
TITLE = "Could not reach the proxy through its zone"


class ProxyRequest(msgspec.Struct, frozen=True):
    """An Envoy admin request for a proxy in a zone.

    Attributes:
        aspect: "xds", "stats" or "clusters".
        kind, mesh, name: The proxy's key in its zone.
    """

    zone: str
    aspect: str
    kind: str
    mesh: str
    name: str
    options: dict[str, str]


# --- the replica that is asked by a user ---------------------------------------------------


async def inspect(
    config: Config, store: Store, reader: Reader, proxy: Resource, aspect: str, options: Mapping[str, str]
) -> bytes:
    """Return the response of the Envoy of a proxy in a zone. Raises Problem."""
    request = ProxyRequest(proxy.zone, aspect, proxy.kind, proxy.mesh, name_in_zone(proxy), dict(options))
    return await send_to_zone(config, store, reader, request, RESPONSE_BYTES_MAX)


async def send_to_zone(
    config: Config, store: Store, reader: Reader, request: ProxyRequest, bytes_max: int
) -> bytes:
    """Return a zone's response, through the replica that holds its stream. Raises Problem."""
    url = await _url(config, store, *_served_by(reader, request.zone, request.aspect))
    body = msgspec.json.encode(request)
    if len(body) > QUERY_BYTES_MAX:
        raise Problem(413, TITLE, f"the request exceeds {QUERY_BYTES_MAX} bytes")
    headers = {SIGNATURE: _signed(reader, body), PERMIT: _signed(reader, b"")}
    try:
        async with open_session(
            timeout_s=RESPONSE_TIMEOUT_S + SIGNED_S, connect_timeout_s=CONNECT_TIMEOUT_S, tls=_context(config)
        ) as session:
            response = await fetch(session, url, bytes_max=bytes_max, data=body, headers=headers)
    except (FetchError, OSError) as error:  # the latter for this replica's certificate
        raise Problem(502, TITLE, str(error)) from error
    if response.status != 200:
        raise Problem(502, TITLE, response.body[:1000].decode(errors="replace"))
    return response.body


def _served_by(reader: Reader, zone: str, aspect: str) -> tuple[str, str]:
    """The node id and the port of the replica that holds the stream. Raises Problem."""
    insight = ZONE_INSIGHT.get(reader, "", zone)
    if insight is None or holder(reader, zone) is None:
        raise Problem(502, TITLE, f"zone {zone!r} is offline")
    streams = insight.spec.kds_streams
    stream = getattr(streams, STREAM_FIELDS[ASPECTS[aspect].method][0]) if streams is not None else None
    port = REPLICA_PORT.get(reader, stream.global_instance_id) if stream is not None else None
    if stream is None or port is None:
        raise Problem(
            502, TITLE, f"zone {zone!r} is connected, but has not opened its stream for {aspect} yet"
        )
    return stream.global_instance_id, str(port)


async def _url(config: Config, store: Store, node_id: str, port: str) -> str:
    """Return the URL at which a replica accepts forwarded proxy requests. Raises Problem."""
    kds = config.multizone.global_.kds
    scheme = "https" if kds.tls_enabled else "http"
    if node_id == config.raft.node_id:
        host = kds.interface if kds.interface not in ("", "0.0.0.0", "::") else "127.0.0.1"
        return f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}{PATH}"
    try:
        addresses = {member.id: member.address for member in (await store.status()).members}
    except StoreError as error:
        raise Problem(503, TITLE, str(error)) from error
    if node_id not in addresses:
        raise Problem(502, TITLE, f"replica {node_id}, which served the zone, no longer exists")
    return f"{scheme}://{addresses[node_id].rpartition(':')[0]}:{port}{PATH}"


def _context(config: Config) -> ssl.SSLContext | bool:
    """Return a TLS context with this replica's trust anchors, which all replicas share; False without TLS."""
    kds = config.multizone.global_.kds
    if not kds.tls_enabled:
        return False
    certificate, _ = server_files(config, kds.tls_cert_file, kds.tls_key_file)
    context = verifying_context(ca_pem=trust_anchors(config, certificate).decode())
    context.check_hostname = False
    return context


# --- signatures ----------------------------------------------------------------------------


def _signed(reader: Reader, body: bytes, at: str = "") -> str:
    key = GLOBAL_SECRET.get(reader, "", REQUEST_KEY)
    if key is None:
        raise Problem(503, TITLE, f"GlobalSecret {REQUEST_KEY}: does not exist yet; try again")
    at = at or str(int(time.time()))
    return f"{at}:{hmac.new(key.spec.value(), f'{at}:'.encode() + body, hashlib.sha256).hexdigest()}"


def _is_signed(reader: Reader, body: bytes, signature: str) -> bool:
    at = signature.partition(":")[0]
    if not at.isdecimal() or len(at) > 12 or abs(time.time() - int(at)) > SIGNED_S:
        return False
    return hmac.compare_digest(_signed(reader, body, at).encode(), signature.encode())


# --- the replica that holds the stream -----------------------------------------------------


def routes(live: LiveView, side: GlobalSide) -> list[web.RouteDef]:
    """Return the route on the KDS port that accepts proxy requests from other replicas."""

    async def respond(request: web.Request) -> web.Response:
        if _is_signed(live.view, b"", request.headers.get(PERMIT, "")):
            request = request.clone(client_max_size=QUERY_BYTES_MAX + 1)
        body = await request.read()
        if not _is_signed(live.view, body, request.headers.get(SIGNATURE, "")):
            return web.Response(status=401, text="only replicas of this cluster may send such requests\n")
        asked = msgspec.json.decode(body, type=ProxyRequest)
        stream = side.inspections.get((asked.zone, ASPECTS[asked.aspect].method))
        if stream is None:
            return web.Response(status=502, text=f"the connection with zone {asked.zone!r} has just ended")
        try:
            key = ResourceKey(asked.kind, asked.mesh, asked.name)
            return web.Response(body=await stream.ask(key, asked.options))
        except CannotInspect as error:
            return web.Response(status=502, text=f"zone {asked.zone}: {error}"[:1000])

    return [web.post(PATH, respond)]
