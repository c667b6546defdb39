"""A client without a credential, and a proxy with a narrow one, who try to get in or to make a replica spend memory.

The unauthenticated client calls every operation of the API: from another machine, and from loopback, where a relay such
as a zone ingress on the replica's machine puts him. Then both begin large requests on every stream of the port for
proxies, and never finish them.
"""

import asyncio
import contextlib
import itertools
import re
import ssl

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import H2Error

from chaos.harness.api_client import ApiClient
from chaos.harness.clusters import API_PORT, PROXY_PORT, Cluster
from chaos.harness.mesh import MeshHarness
from chaos.hostile.promises import ClientCostsAreBounded, OwnRightsOnly
from chaos.hostile.trial import Examples
from chaos.waiting import eventually
from xds.server import ads_server as ads

# As docs/security/threat-model.md lists them. The others of these paths check a credential in their body.
PUBLIC = re.compile(r"GET (/|/healthy|/ready|/docs|/gui(/.*)?)")
METHODS = (
    f"/{ads.SERVICE}/{ads.DELTA_METHOD}",
    f"/{ads.HEALTH_SERVICE}/{ads.HEALTH_METHOD}",
    f"/{ads.LOAD_SERVICE}/{ads.LOAD_METHOD}",
)
# Of each peer: more than twice its budget in all.
CONNECTIONS, STREAMS, REQUEST_BYTES = 6, 6, 15 << 20
GROWTH_BYTES_MAX = 200 << 20
STALLED_S = 5.0
HTTPS_PORT = 5682


async def attack(harness: MeshHarness, examples: Examples) -> str:
    """Raises OwnRightsOnly or ClientCostsAreBounded."""
    cluster = await harness.cluster(size=1)
    await harness.mesh(cluster)
    (replica,) = cluster.replicas
    requests = await _knock(cluster)
    named = {"mesh": "default", "name": "web-1", "validFor": "1h"}

    async def issued() -> str:
        answer = await cluster.ask("POST", "/tokens/dataplane", named)
        return answer.body if answer.status == 200 else ""

    before = replica.peak_memory_bytes()
    token = await eventually(issued, "the default mesh has a key")
    for who, credential in (("an unauthenticated client", token[:-8]), ("a proxy with one token", token)):
        async with contextlib.AsyncExitStack() as held:
            await asyncio.gather(*(_hoard(cluster, credential, held) for _ in range(CONNECTIONS)))
            growth = replica.peak_memory_bytes() - before
        if growth > GROWTH_BYTES_MAX:
            raise ClientCostsAreBounded(
                f"unfinished requests of {who} made the replica take {growth >> 20} MiB"
            )
    await replica.ready()
    return f"{requests} requests were refused; unfinished requests took {growth >> 20} MiB"


async def _knock(cluster: Cluster) -> int:
    """The number of requests without a credential. Raises OwnRightsOnly if one succeeds."""
    paths = (await cluster.call("GET", "/openapi.json"))["paths"]
    operations = [
        (method.upper(), re.sub(r"\{[^}]*\}", "default", path)) for path in paths for method in paths[path]
    ]
    operations = [
        each for each in operations if each[0] != "PARAMETERS" and not PUBLIC.fullmatch(" ".join(each))
    ]
    (replica,) = cluster.replicas
    requests = await _knock_at(cluster, replica.address, operations)
    with cluster.network.entered(replica.number):
        return requests + await _knock_at(cluster, "127.0.0.1", operations)


async def _knock_at(cluster: Cluster, host: str, operations: list[tuple[str, str]]) -> int:
    bases = [f"http://{host}:{API_PORT}", f"https://{host}:{HTTPS_PORT}"]
    tls = ssl.create_default_context(cafile=cluster.ca_path)
    # The replica's certificate does not name its loopback address.
    tls.check_hostname = False
    async with ApiClient(tls=tls) as client:
        for (method, path), base in itertools.product(operations, bases):
            async with client.open(method, base + path, body=None if method == "GET" else {}) as response:
                if response.status < 300:
                    raise OwnRightsOnly(f"{method} {base}{path} succeeds without a credential")
    return len(operations) * len(bases)


async def _hoard(cluster: Cluster, token: str, held: contextlib.AsyncExitStack) -> None:
    """Send all but the end of a first request on several streams, for as long as the replica reads them."""
    context = ssl.create_default_context(cafile=cluster.ca_path)
    context.set_alpn_protocols(["h2"])
    host = cluster.replicas[0].address
    reader, writer = await asyncio.open_connection(host, PROXY_PORT, ssl=context)
    held.callback(writer.transport.abort)
    h2 = H2Connection(H2Configuration(client_side=True))
    h2.initiate_connection()
    left = dict.fromkeys(range(1, 2 * STREAMS, 2), REQUEST_BYTES - 1)
    for stream, path in zip(left, itertools.cycle([METHODS[0], *METHODS, METHODS[0], METHODS[0]])):
        headers = {":method": "POST", ":scheme": "https", ":authority": host, ":path": path}
        h2.send_headers(
            stream, [*headers.items(), ("content-type", "application/grpc"), ("authorization", token)]
        )
        h2.send_data(stream, b"\0" + REQUEST_BYTES.to_bytes(4))
    with contextlib.suppress(OSError, TimeoutError):
        while left:
            for stream in list(left):
                try:
                    while size := min(
                        left[stream], h2.local_flow_control_window(stream), h2.max_outbound_frame_size
                    ):
                        h2.send_data(stream, bytes(size))
                        left[stream] -= size
                except H2Error:  # the replica has ended it
                    left[stream] = 0
            writer.write(h2.data_to_send())
            left = {stream: size for stream, size in left.items() if size}
            if left:
                async with asyncio.timeout(STALLED_S):
                    received = await reader.read(1 << 16)
                if not received:
                    return
                h2.receive_data(received)
