"""HTTP/1.0 and HTTP/1.1, feature by feature."""

import asyncio
import contextlib
import hashlib
import json
import os
import re
from typing import Any

from tests.applications.call import Call
from tests.applications.model import (
    GATEWAYS,
    HTTP_AWARE,
    MESHED,
    ROUTED,
    SIDECARS,
    Difference,
    Observation,
    Path,
    scenario,
)
from tests.applications.servers import GUNICORN, NGINX, NODE, NODE_HTTP2, PLAIN_HTTP, UVICORN

AS_TCP = "Declare the port as `tcp`. Permissions and mTLS still apply to it, but no HTTP policy does."
EXTERNAL = frozenset({Path.EXTERNAL, Path.EGRESS})
_AMBIGUOUS = "A gateway's routes decide what is public, so it must not read a request differently than the application."


def statuses(responses: str) -> str:
    """Return the status codes in raw HTTP/1 responses."""
    return " ".join(re.findall(r"HTTP/1\.[01] (\d{3})", responses)) or "no response"


async def echo(call: Call, *arguments: str, path: str = "/echo") -> Any:
    """Return Node's description of a request that curl sends."""
    return json.loads(await call.fetch("--path-as-is", *arguments, call.url(path)))


def _gateway_patch(setting: str) -> str:
    return f"If no route depends on it, set `{setting}` in the HTTP connection manager with a MeshProxyPatch."


# --- versions and connections ----------------------------------------------------------------------


@scenario(NODE, GUNICORN, UVICORN, saw="200 200", executed=2)
async def http_1_0(call: Call) -> str:
    """HTTP/1.0 with and without a Host header."""
    line = f"GET {call.target('/ok')} HTTP/1.0\r\n"
    return statuses(await call.exchange(f"{line}Host: app\r\n\r\n") + await call.exchange(f"{line}\r\n"))


@scenario(NODE, saw="3 events", executed=1)
async def body_until_close(call: Call) -> str:
    """A response to HTTP/1.0 has no length, and ends with its connection."""
    response = await call.exchange(f"GET {call.target('/events', count=3, pause=0.1)} HTTP/1.0\r\n\r\n")
    return f"{response.count('data:')} events"


@scenario(NGINX, saw="1 0 0")
async def keep_alive(call: Call) -> str:
    """Three requests share a connection."""
    return (await call.fetch(*[call.url("/ok")] * 3, show="%{num_connects} ")).replace("ok", "")


@scenario(NGINX, saw="200")
async def preconnect(call: Call) -> str:
    """A client connects some seconds before its first request, as browsers and some connection pools do."""
    async with call.connection() as (reader, writer):
        await asyncio.sleep(5)
        writer.write(f"GET {call.target('/ok')} HTTP/1.1\r\nHost: app\r\nConnection: close\r\n\r\n".encode())
        return statuses((await reader.read()).decode())


@scenario(NODE, saw="201 202", executed=2)
async def pipelining(call: Call) -> str:
    """A client sends its second request before the first response."""
    first = f"GET {call.target('/ok', status=201, after=0.2)} HTTP/1.1\r\nHost: app\r\n\r\n"
    second = f"GET {call.target('/ok', status=202)} HTTP/1.1\r\nHost: app\r\nConnection: close\r\n\r\n"
    return statuses(await call.exchange(first + second))


@scenario(
    GUNICORN,
    saw="200",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("no response"),
            "Envoy takes the end of an HTTP client's stream for a cancellation, as nginx and Node do.",
            "Keep the connection open until the response has arrived.",
        )
    ],
)
async def half_close(call: Call) -> str:
    """A client closes its sending side after the request, as `nc -N` does."""
    async with call.connection() as (reader, writer):
        writer.write(f"GET {call.target('/ok', after=3)} HTTP/1.1\r\nHost: app\r\n\r\n".encode())
        writer.write_eof()
        with contextlib.suppress(ConnectionResetError):
            return statuses((await reader.read()).decode())
    return "no response"


# --- methods and targets ---------------------------------------------------------------------------


@scenario(GUNICORN, UVICORN, saw="refused: []", executed=10)
async def methods(call: Call) -> str:
    """The methods of REST, WebDAV, caches and Vault."""
    names = ("PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "PROPFIND", "MKCOL", "PURGE", "QUERY", "LIST")
    refused = [
        name
        for name in names
        if await call.curl("--request", name, "-HContent-Type: text/plain", call.url("/ok")) != "200"
    ]
    return f"refused: {refused}"


@scenario(
    GUNICORN,
    saw="200",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("400"),
            "The method's specification requires a content type, and Envoy enforces that.",
            "Send `Content-Type`.",
        )
    ],
)
async def query_without_a_content_type(call: Call) -> str:
    """A QUERY request has no content type."""
    return await call.curl("--request", "QUERY", call.url("/ok"))


@scenario(
    NODE,
    saw="200 200",
    differences=[
        Difference(
            HTTP_AWARE, Observation("404 404"), "Routes match paths, and these requests have none.", AS_TCP
        )
    ],
)
async def targets_without_a_path(call: Call) -> str:
    """`CONNECT host:port` to a forward proxy, and `OPTIONS *`."""
    lines = ("CONNECT app:443", "OPTIONS *")
    rest = " HTTP/1.1\r\nHost: app:443\r\nConnection: close\r\n\r\n"
    return " ".join([statuses(await call.exchange(line + rest)) for line in lines])


@scenario(GUNICORN, saw="200", executed=1)
async def absolute_target(call: Call) -> str:
    """The request target is a whole URL."""
    return await call.curl("--request-target", call.url("/ok"), call.url("/ok"))


@scenario(NODE, NODE_HTTP2, saw="unchanged")
async def escaped_target(call: Call) -> str:
    """A long target has escapes, matrix parameters and brackets."""
    target = "/echo/a%20b;v=1/%C3%A4@:+?filter[a]=x|y&empty=&%2F=" + "q" * 7000
    seen = (await echo(call, "--request-target", target))["url"]
    return "unchanged" if seen == target else seen[:80]


@scenario(
    GUNICORN,
    saw="200 200",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("400 400"),
            "Such a target is not valid HTTP, although many servers accept it.",
            "Percent-encode it, or declare the port as `tcp`.",
        )
    ],
)
async def unescaped_target(call: Call) -> str:
    """A request target has a character outside ASCII, or a `#`."""
    return " ".join(
        [await call.curl("--request-target", target, call.url("/")) for target in ("/?q=é", "/#top")]
    )


@scenario(
    NODE,
    saw="/echo/a/../b",
    differences=[
        Difference(
            ROUTED,
            Observation("/echo/b"),
            "The calling proxy normalizes paths (RFC 3986), so that a route cannot be evaded.",
            "Normalize the path before you sign a request, or declare the port as `tcp`.",
        )
    ],
)
async def dot_segments(call: Call) -> str:
    """A path has a `..` segment."""
    return (await echo(call, path="/echo/a/../b"))["url"].partition("?")[0]


@scenario(
    NODE,
    saw="/echo/%7Eann/a%2Eb",
    differences=[
        Difference(
            ROUTED,
            Observation("/echo/~ann/a.b"),
            "The calling proxy normalizes paths (RFC 3986), so that a route cannot be evaded.",
            "Do not escape letters, digits and `-._~` in a URL that you sign, or declare the port as `tcp`.",
        )
    ],
)
async def needless_escapes(call: Call) -> str:
    """A path escapes characters that need no escape."""
    return (await echo(call, path="/echo/%7Eann/a%2Eb"))["url"].partition("?")[0]


@scenario(
    NODE,
    saw="/echo/a//b",
    differences=[
        Difference(GATEWAYS, Observation("/echo/a/b"), _AMBIGUOUS, _gateway_patch("mergeSlashes: false"))
    ],
)
async def double_slash(call: Call) -> str:
    """A path has an empty segment."""
    return (await echo(call, path="/echo/a//b"))["url"].partition("?")[0]


@scenario(
    NODE,
    saw="200",
    differences=[
        Difference(
            GATEWAYS,
            Observation("307"),
            _AMBIGUOUS,
            _gateway_patch("pathWithEscapedSlashesAction: KEEP_UNCHANGED"),
        )
    ],
)
async def escaped_slash(call: Call) -> str:
    """A path has `%2F`, as in the APIs of GitLab and RabbitMQ."""
    return await call.curl(call.url("/ok/group%2Fproject"))


# --- headers ---------------------------------------------------------------------------------------


@scenario(NODE, saw="64000 bytes")
async def large_request_header(call: Call) -> str:
    """A request has a header of 64,000 bytes, such as a Kerberos ticket."""
    return f"{len((await echo(call, '--header', 'Ticket: ' + 'a' * 64_000))['headers']['ticket'])} bytes"


@scenario(
    NODE,
    saw="200",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("431"),
            "The headers of a request or response may have 64 KiB and 2,000 fields. HTTP/2 libraries do not support "
            "larger fields, and proxies speak HTTP/2 with each other.",
            AS_TCP,
        )
    ],
)
async def huge_request_headers(call: Call) -> str:
    """A request has 70,000 bytes of headers."""
    headers = [argument for number in range(7) for argument in ("--header", f"x-h{number}: {'a' * 10_000}")]
    return await call.curl(*headers, call.url("/ok"))


@scenario(NODE, saw="500 headers")
async def many_request_headers(call: Call) -> str:
    """A request has 500 headers."""
    seen = await echo(
        call, *(argument for number in range(500) for argument in ("--header", f"x-h{number}: a"))
    )
    return f"{sum(name.startswith('x-h') for name in seen['headers'])} headers"


@scenario(NODE, saw="500 headers, 2 cookies")
async def large_response_headers(call: Call) -> str:
    """A response has 500 headers with 63,000 bytes, and two cookies."""
    response = (await call.fetch("--include", call.url("/headers", count=500, bytes=120))).lower()
    return f"{response.count('x-h')} headers, {response.count('set-cookie:')} cookies"


@scenario(NODE, NODE_HTTP2, saw="['1, 2', '', 'a=1; b=2']")
async def repeated_and_empty_headers(call: Call) -> str:
    """A request has a repeated header, an empty one, and two cookies."""
    headers = (await echo(call, "-HTwice: 1", "-HTwice: 2", "-HEmpty;", "-HCookie: a=1; b=2"))["headers"]
    return str([headers["twice"], headers["empty"], headers["cookie"]])


@scenario(
    NODE,
    saw="200",
    differences=[
        Difference(
            GATEWAYS,
            Observation("400"),
            "Some servers read `_` as `-`, so a client could imitate a header that the gateway sets.",
            _gateway_patch("commonHttpProtocolOptions.headersWithUnderscoresAction: ALLOW"),
        )
    ],
)
async def underscore_in_a_header(call: Call) -> str:
    """A header name has an underscore."""
    return await call.curl("--header", "api_key: 1", call.url("/ok"))


@scenario(
    NODE,
    saw="SOAPAction",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("soapaction"),
            "Header names are not case-sensitive, and HTTP/2 carries them in lower case.",
            AS_TCP,
        )
    ],
)
async def case_of_header_names(call: Call) -> str:
    """An application looks for a header by its exact spelling."""
    names = (await echo(call, "--header", "SOAPAction: a"))["rawHeaders"]
    return next(name for name in names if name.lower() == "soapaction")


@scenario(
    NODE,
    saw="400 Unknown Customer",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("400 Bad Request"),
            "HTTP/2 has no reason phrase, so Envoy writes the standard one.",
            "Put the reason into the body, or declare the port as `tcp`.",
        )
    ],
)
async def reason_phrase(call: Call) -> str:
    """A server has its own reason phrase."""
    return (await call.fetch("--include", call.url("/reason"))).splitlines()[0].removeprefix("HTTP/1.1 ")


@scenario(GUNICORN, saw="gunicorn")
async def server_header(call: Call) -> str:
    """The response names its server."""
    return await call.curl(call.url("/ok"), show="%header{server}")


@scenario(
    NODE,
    saw="http://app/#/cart",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("removed"),
            "RFC 9110 forbids a fragment there, and Envoy removes the header before it chooses a route. If the mesh "
            "put it back, the application would see a header that no route has seen.",
            "Omit the fragment, as browsers do, or send it in a header of your own.",
        )
    ],
)
async def referer_with_a_fragment(call: Call) -> str:
    """A `Referer` has a fragment."""
    return (await echo(call, "--referer", "http://app/#/cart"))["headers"].get("referer", "removed")


@scenario(NODE, saw="shop.example")
async def host_header(call: Call) -> str:
    """A request names a virtual host."""
    return (await echo(call, "--header", "Host: shop.example"))["headers"]["host"]


@scenario(NODE, saw="203.0.113.7 https", paths=SIDECARS | EXTERNAL | {Path.PASSTHROUGH, Path.MATCHED})
async def forwarded_headers(call: Call) -> str:
    """A reverse proxy in front of the mesh has set `X-Forwarded-For` and `X-Forwarded-Proto`."""
    headers = (await echo(call, "-HX-Forwarded-For: 203.0.113.7", "-HX-Forwarded-Proto: https"))["headers"]
    return f"{headers['x-forwarded-for']} {headers['x-forwarded-proto']}"


@scenario(
    NODE,
    saw="none added",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("some added"),
            "Proxies add headers that begin with `x-forwarded-`, `x-envoy-` or `x-kuma-`. Gateways and egresses "
            "always add `x-request-id`, and a sidecar with Envoy 1.40 does so if a policy reads it. These headers "
            "carry the caller's identity, and connect logs with traces.",
            "Sign a list of headers, not all that arrive.",
        )
    ],
)
async def added_headers(call: Call) -> str:
    """An application compares the headers of a request with those that were sent."""
    added = set((await echo(call))["headers"]) - {"host", "user-agent", "accept"}
    undocumented = [name for name in added if not re.match("x-(request-id|forwarded-|envoy-|kuma-)", name)]
    return " ".join(undocumented) or ("some added" if added else "none added")


# --- bodies ----------------------------------------------------------------------------------------


@scenario(NODE, saw="intact intact intact", executed=3)
async def uploads(call: Call) -> str:
    """A body of 5 MB is sent with a length, in chunks, and with GET."""
    file = call.client.directory / call.id
    file.write_bytes(os.urandom(5_000_000))
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    ways = ("-XPOST", "-HTransfer-Encoding: chunked", "-XGET")
    seen = [await echo(call, "--data-binary", f"@{file}", way) for way in ways]
    return " ".join("intact" if request["sha256"] == digest else "damaged" for request in seen)


@scenario(NODE, saw="307 after 0 bytes")
async def expect_100_continue(call: Call) -> str:
    """A server redirects an upload instead of answering `100 Continue`."""
    upload = ("--header", "Expect: 100-continue", "--expect100-timeout", "60", "--data", "a" * 5000)
    return await call.curl(*upload, call.url("/moved"), show="%{http_code} after %{size_upload} bytes")


@scenario(NGINX, saw="413")
async def early_response(call: Call) -> str:
    """A server refuses an upload after its first bytes, while the client waits."""
    async with call.connection() as (reader, writer):
        writer.write(b"POST /ok HTTP/1.1\r\nHost: app\r\nContent-Length: 50000000\r\n\r\nfirst bytes")
        return statuses((await reader.readline()).decode())


@scenario(NGINX, PLAIN_HTTP, saw="413")
async def refused_upload(call: Call) -> str:
    """A server refuses an upload of 5 MB that is under way, and discards the rest before it closes the connection."""
    file = call.client.directory / call.id
    file.write_bytes(bytes(5_000_000))
    upload = ("--header", "Expect:", "--data-binary", f"@{file}", call.url("/refuse_and_linger"))
    return " ".join(sorted({await call.curl(*upload) for _ in range(20)}))


@scenario(PLAIN_HTTP, saw="413")
async def refused_before_continue(call: Call) -> str:
    """A server refuses an upload that waits for `100 Continue`, and closes the connection at once."""
    upload = ("--header", "Expect: 100-continue", "--expect100-timeout", "60", "--data", "a" * 5000)
    return " ".join(sorted({await call.curl(*upload, call.url("/refuse")) for _ in range(20)}))


@scenario(NODE, saw="3 echoes", executed=1)
async def full_duplex(call: Call) -> str:
    """A response is streamed while its request still is."""
    async with call.connection() as (reader, writer):
        writer.write(
            f"POST {call.target('/duplex')} HTTP/1.1\r\nHost: app\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
        )
        for _ in range(3):
            writer.write(b"4\r\nping\r\n")
            await reader.readuntil(b"ping")
    return "3 echoes"


@scenario(NODE, saw="in the request: True, in the response: True")
async def trailers(call: Call) -> str:
    """Chunked bodies end with a checksum in a trailer, as uploads to S3 do."""
    head = " HTTP/1.1\r\nHost: app\r\nConnection: close\r\n"
    echoed = await call.exchange(
        f"POST /echo{head}Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nchecksum: 1234\r\n\r\n"
    )
    response = await call.exchange(f"GET /trailers{head}TE: trailers\r\n\r\n")
    return f"in the request: {'checksum' in echoed}, in the response: {'checksum: 1234' in response}"


@scenario(NODE, saw="103 200")
async def early_hints(call: Call) -> str:
    """A server sends `103 Early Hints`."""
    return statuses(await call.fetch("--include", call.url("/hints")))


@scenario(
    PLAIN_HTTP,
    saw="103 102 200",
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("103 200"),
            "Envoy forwards only the first informational response to a request.",
            "Put all hints into one response, or declare the port as `tcp`.",
        )
    ],
)
async def informational_responses(call: Call) -> str:
    """A server sends more than one 1xx response."""
    return statuses(await call.fetch("--include", call.url("/progress")))


@scenario(
    PLAIN_HTTP,
    saw="204",
    executed=1,
    differences=[
        Difference(
            HTTP_AWARE,
            Observation("502", 1),
            "A 204 has no body. Envoy refuses one that announces a body, because the next response could be misread.",
            "Send no `Content-Length` with a 204, or declare the port as `tcp`.",
        )
    ],
)
async def no_content_with_a_length(call: Call) -> str:
    """A server answers a DELETE with 204 and `Content-Length: 2`."""
    return await call.curl("--request", "DELETE", call.url("/no_content"))


@scenario(
    PLAIN_HTTP,
    saw="200 (curl: 56)",
    differences=[
        Difference(
            MESHED,
            Observation("200"),
            "Such a response ends with its connection, and proxies take a reset for that end. So it looks complete.",
            "Send `Content-Length`, or use chunks.",
        )
    ],
)
async def reset_response_without_a_length(call: Call) -> str:
    """A reset cuts off a response that has neither a length nor chunks."""
    return await call.curl(call.url("/abort"))


@scenario(NGINX, saw="200 0, 206 10, 304 0")
async def static_file(call: Call) -> str:
    """HEAD, a range and a conditional request for a file."""
    url = call.url("/web.py")
    etag = await call.curl(url, show="%header{etag}")
    ways = ("--head", "-r0-9", f"-HIf-None-Match: {etag}")
    return ", ".join([await call.curl(way, url, show="%{http_code} %{size_download}") for way in ways])


@scenario(NODE, NODE_HTTP2, saw="204 301 418 429 599", executed=5)
async def status_codes(call: Call) -> str:
    """Responses without a body, redirects, and unusual statuses."""
    return " ".join([await call.curl(call.url("/ok", status=status)) for status in (204, 301, 418, 429, 599)])


@scenario(NODE, saw="200 (curl: 18)", executed=1)
async def truncated_response(call: Call) -> str:
    """A server dies within its chunked response, which must not look complete."""
    return await call.curl(call.url("/truncated"))


@scenario(
    NODE,
    saw="not compressed",
    differences=[
        Difference(
            GATEWAYS,
            Observation("gzip"),
            "A builtin gateway compresses text for clients that accept it.",
            "Send `Cache-Control: no-transform` or an `ETag` with the response.",
        )
    ],
)
async def compression(call: Call) -> str:
    """A client accepts gzip, and the server does not compress."""
    return (
        await call.curl("--compressed", call.url("/text"), show="%header{content-encoding}")
        or "not compressed"
    )


@scenario(NODE, saw="400", executed=0)
async def two_lengths(call: Call) -> str:
    """A request with two different lengths is refused."""
    lengths = "Content-Length: 1\r\nContent-Length: 2\r\n"
    return statuses(
        await call.exchange(f"POST {call.target('/ok')} HTTP/1.1\r\nHost: app\r\n{lengths}\r\nab")
    )
