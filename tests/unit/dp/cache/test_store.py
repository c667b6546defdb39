"""What is on disk when the power fails, in virtual time: the times of docs/design/guarantees.md."""

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography import x509

from chaos.virtual_time import run
from cp.pki.certificates.x509 import new_ca
from dp.cache.store import Cache, open_cache
from dp.envoy.bootstrap import Bootstrap
from dp.options import Options
from tests.support.cp.pki.certificates.issuer import Opened, World, in_virtual_time
from tests.support.dp.cache.messages import Resource, accept, versions_in
from xds.proto import msg_of_url
from xds.types import CLUSTER, SECRET

SAVED_S = 5
HOUR_S = 3600
BOOTSTRAP = Bootstrap(b"node: {}", "10.0.0.8", [{"port": 1}])


def on_disk(directory: Path, proxy: str = "web") -> Cache:
    cache = Cache(directory / "file", bytes(32), proxy)
    cache.load()
    return cache


@contextlib.contextmanager
def saving(directory: Path) -> Iterator[Cache]:
    cache = on_disk(directory)
    cache.bootstrap = BOOTSTRAP
    cache.initialized()
    task = asyncio.create_task(cache.run())
    yield cache
    task.cancel()


@pytest.mark.slow
def test_the_cache_is_saved_every_five_seconds_under_continuous_changes(tmp_path: Path) -> None:
    async def scenario() -> None:
        saved = []
        with saving(tmp_path) as cache:
            for tenths in range(300):
                accept(cache, CLUSTER, a=str(tenths))
                saved.append(int(versions_in(on_disk(tmp_path).resources).get("a", -1)))
                assert tenths - saved[-1] <= SAVED_S * 10 + 1
                await asyncio.sleep(0.1)
            assert len(set(saved) - {-1}) == 30 / SAVED_S  # writes
            await asyncio.sleep(SAVED_S)
            last = (tmp_path / "file").read_bytes()
            await asyncio.sleep(HOUR_S)
            assert (tmp_path / "file").read_bytes() == last

    run(scenario())


@pytest.mark.slow
def test_the_certificate_cached_on_disk_always_has_about_half_its_lifetime_left(tmp_path: Path) -> None:
    async def scenario(world: World) -> None:
        loop, began_s = asyncio.get_running_loop(), world.now_s
        world.issuer._clock._system = lambda: began_s + loop.time()
        await world.authority(new_ca("default", began_s, 1e8, key_type="ecdsa"))
        opened = Opened(world)

        def left_s() -> float:
            body = Resource.FromString(on_disk(tmp_path).resources[SECRET]["own"]).resource.value
            pem = msg_of_url(SECRET).FromString(body).tls_certificate.certificate_chain.inline_bytes
            return x509.load_pem_x509_certificate(pem).not_valid_after_utc.timestamp() - began_s - loop.time()

        with saving(tmp_path) as cache:
            for renewal in range(5):
                await opened.changed.wait()
                opened.changed.clear()
                accept(cache, SECRET, body=opened.handle.secrets()["own"].body, own=str(renewal))
                for _ in range(2 * SAVED_S):  # the least is left just before the new one is saved
                    assert not renewal or left_s() >= 12 * HOUR_S - SAVED_S
                    await asyncio.sleep(0.5)
                assert left_s() > 23 * HOUR_S

    in_virtual_time(scenario)


def test_an_incomplete_configuration_does_not_replace_the_saved_cache(tmp_path: Path) -> None:
    async def scenario() -> None:
        with saving(tmp_path) as cache:
            accept(cache, CLUSTER, old="1")
            await cache.save()
            cache.stream_opened()
            accept(cache, CLUSTER, new="1")
            await asyncio.sleep(HOUR_S)
            await cache.save()
            assert versions_in(on_disk(tmp_path).resources) == {"old": "1"}
            cache.initialized(is_new=True)
            await asyncio.sleep(SAVED_S)
            assert versions_in(on_disk(tmp_path).resources) == {"new": "1"}

    run(scenario())


def test_a_failed_write_is_reported_once_and_repeated(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    directory = tmp_path / "missing"

    async def scenario() -> None:
        with saving(directory) as cache:
            accept(cache, CLUSTER, **{f"c{number}": "1" for number in range(200)})
            await asyncio.sleep(60)
            directory.mkdir()
            await asyncio.sleep(SAVED_S)
            assert (on_disk(directory).bootstrap, on_disk(directory).resources) == (
                BOOTSTRAP,
                cache.resources,
            )

    run(scenario())
    assert caplog.text.count("is outdated") == 1
    assert on_disk(directory, "another proxy").bootstrap is None
    assert "was written for another Dataplane" in caplog.text


async def test_a_pod_with_a_new_address_does_not_use_its_cache(tmp_path: Path) -> None:
    before = Options(("",), "web.shop", "default", cache_dir=tmp_path, pod_address="10.244.0.3")
    async with open_cache(before) as cache:
        cache.bootstrap = BOOTSTRAP
        cache.initialized(is_new=True)
    async with open_cache(before) as cache:
        assert cache.bootstrap == BOOTSTRAP
    async with open_cache(replace(before, pod_address="10.244.0.4")) as cache:
        assert cache.bootstrap is None
