"""How TCP connections end."""

from __future__ import annotations

from tests.applications.call import Call
from tests.applications.model import scenario
from tests.applications.servers import GUNICORN, NODE


@scenario(GUNICORN.dedicated("tcp", protocol="tcp"), saw="ok", executed=1)
async def half_close(call: Call) -> str:
    """A TCP client closes its sending side, and still gets the answer."""
    async with call.connection() as (reader, writer):
        writer.write(f"GET {call.target('/ok', after=3)} HTTP/1.0\r\n\r\n".encode())
        await call.until_logged()
        writer.write_eof()
        return (await reader.read()).decode()[-2:]


@scenario(NODE.dedicated("closing", protocol="tcp"), saw="10 MB", executed=1)
async def server_closes_after_sending(call: Call) -> str:
    """A TCP server closes its connection right after the last of 10 MB."""
    response = await call.exchange(f"GET {call.target('/download', megabytes=10)} HTTP/1.0\r\n\r\n")
    return f"{response.count(chr(0)) / 2**20:g} MB"
