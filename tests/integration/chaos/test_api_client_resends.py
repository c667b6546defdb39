"""The history checker needs to tell a write that was never sent from one whose replica died before it responded."""

import asyncio

import aiohttp
import pytest

from chaos.harness.api_client import ApiClient


@pytest.mark.parametrize(
    ("resends", "error"), [(True, aiohttp.ClientConnectorError), (False, aiohttp.ServerDisconnectedError)]
)
async def test_only_a_client_without_resends_reports_that_a_dying_server_got_its_request(
    resends: bool, error: type[Exception]
) -> None:
    async def die(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        server.close()
        writer.close()

    server = await asyncio.start_server(die, "127.0.0.1", 0)
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
    async with ApiClient(resends=resends) as client:
        with pytest.raises(error):
            await client.ask("DELETE", url)
