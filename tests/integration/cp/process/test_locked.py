"""A worker that cannot read the log answers with 503."""

import contextlib

from cp.process.locked import _serve_locked
from cp.process.worker import Worker
from cp.runtime.settings.loader import load
from dp.http.client import Address, request_async
from tests.support.cp.worker import ENVIRON, Api


async def test_a_worker_that_cannot_decrypt_the_store_returns_503_on_the_default_interface(api: Api) -> None:
    environ = {name: value for name, value in ENVIRON.items() if "HTTP_INTERFACE" not in name}
    worker = Worker(load(None, environ).config, api.store, number=1)
    async with contextlib.AsyncExitStack() as stack:
        await _serve_locked(worker, stack)
        address = Address(port=worker.ports["apiServer.http.port"])
        assert (await request_async(address, "GET", "/meshes", timeout_s=30)).status == 503
