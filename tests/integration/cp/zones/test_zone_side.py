"""A zone under a Global that speaks Kuma's protocol."""

import asyncio
import base64
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from chaos import builders
from chaos.memory.store import MemoryStore
from chaos.waiting import REACTION_S, eventually
from cp.write.operations import DeleteOp, PutOp
from cp.write.writer import Origin, ResourceWriter
from cp.zones.joining import LEAVING
from kds.takeover import CONFIRMED
from mesh.records import CLUSTER_ID, GLOBAL_LINK, LINK_STATUS, ZONE_TAKEOVER
from mesh.records.links import LinkStatus
from raftstore.types import Outcome, Txn
from tests.support.cp.confirmations import confirm
from tests.support.cp.worker import Api, ApiFactory
from tests.support.cp.zones.local_global import ENVIRON as OF_GLOBAL
from tests.support.cp.zones.local_global import LocalGlobal, local_global
from tests.support.cp.zones.zone_side import names, permission

ZONE = "east"
ENVIRON = {"KUMA_MULTIZONE_ZONE_NAME": ZONE}
MESH = {"type": "Mesh", "name": "default", "skipCreatingInitialPolicies": ["*"]}
KEY = "dataplane-token-signing-key-default-1"


def secret(data: str = "AA==") -> dict[str, Any]:
    return builders.secret(KEY, data)


def timeout(name: str, **labels: str) -> dict[str, Any]:
    return builders.mesh_timeout(name, "1s", labels=labels)


class LateStore(MemoryStore):
    """Delays some transactions until `resumed` is set, and shows them to the test."""

    def __init__(self, is_late: Callable[[Txn], bool]) -> None:
        super().__init__(node_id="cp-1")
        self._is_late, self.resumed = is_late, asyncio.Event()
        self.delayed = asyncio.Queue[Txn]()

    async def submit(self, txn: Txn, **options: Any) -> Outcome:
        if self._is_late(txn):
            self.delayed.put_nowait(txn)
            await self.resumed.wait()
        return await super().submit(txn, **options)


@contextlib.asynccontextmanager
async def any_global(make_api: ApiFactory, protocol: str) -> AsyncIterator[tuple[str, ResourceWriter]]:
    """Yield the address and the writer of a Global that speaks "kds" or "events"."""
    if protocol == "events":
        worker = (await make_api(MemoryStore(node_id="cp-1", cluster_id="global"), **OF_GLOBAL)).worker
        await worker.resources.write([PutOp(ZONE_TAKEOVER.document(CONFIRMED, ZONE))], Origin("test"))
        yield f"grpc://127.0.0.1:{worker.ports['multizone.global.kds.grpcPort']}", worker.resources
    else:
        async with local_global() as central:
            yield central.url, central.resources


async def has(side: Api | LocalGlobal, *wanted: str, kind: str = "MeshTimeout") -> None:
    async def there() -> bool:
        return names(side, kind) == set(wanted)

    await eventually(there, f"{kind} {wanted}", 15.0)


async def link(zone: Api, **wanted: Any) -> LinkStatus:
    """The state of the link, once it has these values."""
    found = LinkStatus(ZONE)

    async def there() -> bool:
        nonlocal found
        found = LINK_STATUS.get(zone.worker.live.view, ZONE) or found
        return all(getattr(found, name) == value for name, value in wanted.items())

    await eventually(there, f"link {wanted}", 30.0)
    return found


async def holds(zone: Api, *kinds: str) -> None:
    async def held() -> bool:
        found = LINK_STATUS.get(zone.worker.live.view, ZONE)
        return found is not None and tuple(each.kind for each in found.held) == kinds

    await eventually(held, f"the zone holds {kinds}", 15.0)


async def test_a_zone_has_the_resources_of_global_and_global_those_of_the_zone(make_api: ApiFactory) -> None:
    async with local_global() as central:
        await central.put(MESH, secret(), timeout("of-global"))
        zone = await make_api(**ENVIRON, KUMA_MULTIZONE_ZONE_GLOBAL_ADDRESS=central.url)
        await has(zone, "of-global")
        await has(zone, KEY, kind="Secret")
        await zone.put("/meshes/default/meshtimeouts/own", timeout("own", **{"kuma.io/origin": "zone"}))
        await has(central, "of-global", "own")
        await central.delete(("MeshTimeout", "default", "of-global"))
        await has(zone, "own")
        status = await link(zone, connected=True)
        assert (status.protocol, status.peer, status.peer_version) == ("kds", central.url, "2.14.3")
        insight = zone.worker.live.view.get("ZoneInsight", "", ZONE)
        assert insight is not None and insight.spec.is_online


@pytest.mark.slow
async def test_a_zone_keeps_its_resources_while_global_is_down_and_fails_over_to_another_address(
    make_api: ApiFactory,
) -> None:
    async with local_global() as central:
        await central.put(MESH, timeout("a"))
        addresses = f"grpc://127.0.0.1:1,{central.url}"
        zone = await make_api(**ENVIRON, KUMA_MULTIZONE_ZONE_GLOBAL_ADDRESS=addresses)
        await has(zone, "a")
        await link(zone, connected=True)
    status = await link(zone, connected=False)
    assert status.last_error
    assert names(zone) == {"a"} and names(zone, "Mesh") == {"default"}
    insight = zone.worker.live.view.get("ZoneInsight", "", ZONE)
    assert insight is not None and not insight.spec.is_online


@pytest.mark.slow
async def test_a_zone_keeps_its_resources_when_global_loses_its_state(make_api: ApiFactory) -> None:
    """Kuma's zones delete their resources then."""
    mtls = {"enabledBackend": "ca-1", "backends": [{"name": "ca-1", "type": "builtin"}]}
    async with local_global("before") as central:
        await central.put({**MESH, "mtls": mtls}, secret(), timeout("a"))
        zone = await make_api(**ENVIRON, KUMA_MULTIZONE_ZONE_GLOBAL_ADDRESS=central.url)
        await has(zone, "a")
        # Each kind arrives by itself.
        await has(zone, KEY, kind="Secret")
        await eventually(
            lambda: CLUSTER_ID.get(zone.worker.live.view) == "before",
            "Global's ID arrives",
            within_s=REACTION_S,
        )
        await link(zone, connected=True, held=())
    async with local_global("after", central.port) as central:
        await central.put(MESH, secret("AQ=="), timeout("new"))
        await has(zone, "a", "new")
        await holds(zone, "Config", "Mesh", "MeshTimeout", "Secret")
        view = zone.worker.live.view
        assert view.get("Mesh", "", "default").spec.enabled_ca is not None  # type: ignore[union-attr]
        assert view.get("Secret", "default", KEY).spec.data == "AA=="  # type: ignore[union-attr]
        await confirm(zone, "zone")
        await has(zone, "new")
        status = await link(zone, connected=True, held=(), refused=0)
        assert not status.problems
        assert zone.worker.live.view.get("Secret", "default", KEY).spec.data == "AQ=="  # type: ignore[union-attr]


@pytest.mark.slow
async def test_a_restored_global_reverts_nothing_in_a_zone_until_confirmed(make_api: ApiFactory) -> None:
    """It has the same identity, and the protocol tells no age."""
    kind, backup = "MeshTrafficPermission", (MESH, secret(), permission("open", "Allow"))
    async with local_global() as central:
        await central.put(*backup)
        zone = await make_api(**ENVIRON, KUMA_MULTIZONE_ZONE_GLOBAL_ADDRESS=central.url)
        await has(zone, "open", kind=kind)
        await has(zone, KEY, kind="Secret")
        await central.put(secret("AQ=="), permission("closed", "Deny"))
        await central.delete((kind, "default", "open"))
        await has(zone, "closed", kind=kind)
        # Each kind arrives by itself.
        await eventually(
            lambda: zone.worker.live.view.get("Secret", "default", KEY).spec.data == "AQ==",
            "the changed Secret arrives",
            within_s=REACTION_S,
        )
    async with local_global(port=central.port) as central:
        await central.put(*backup, timeout("anew"))
        await has(zone, "anew")
        await holds(zone, kind, "Secret")
        assert names(zone, kind) == {"closed"}
        assert zone.worker.live.view.get("Secret", "default", KEY).spec.data == "AQ=="  # type: ignore[union-attr]
        await confirm(zone, "zone")
        await has(zone, "open", kind=kind)
        await link(zone, connected=True, held=())


@pytest.mark.slow
async def test_a_running_zone_connects_to_global_through_the_api_without_a_restart(
    make_api: ApiFactory,
) -> None:
    zone = await make_api(**ENVIRON)
    await zone.put("/meshes/default", MESH)
    await zone.put(f"/meshes/default/secrets/{KEY}", secret())
    await zone.put("/meshes/default/meshtimeouts/own", timeout("own"))
    async with local_global() as central:
        await central.put(MESH, secret(), timeout("of-global"))  # as `raftmesh zone join` does
        version = zone.worker.live.view.get("Secret", "default", KEY).version  # type: ignore[union-attr]
        joined = await zone.put("/global-link", {"addresses": [central.url], "cluster": "c1"})
        assert joined.status == 200
        await has(zone, "own", "of-global")
        await has(central, "own", "of-global")
        assert version and not (await link(zone, connected=True)).problems
        assert (await zone.delete("/global-link")).status == 200
        await link(zone, connected=False)
        assert names(zone) == {"own", "of-global"}

    async def is_independent() -> bool:
        return not any(each.origin == "global" for each in zone.worker.live.view)

    await eventually(is_independent, "everything is the zone's own, also for the next Global", 15.0)
    assert (await zone.put("/meshes/default", MESH)).status == 200
    copy = next(
        each for each in zone.worker.live.view.list("MeshTimeout") if each.display_name == "of-global"
    )
    assert (await zone.put(f"/meshes/default/meshtimeouts/{copy.name}", timeout(copy.name))).status == 200
    assert (await zone.delete(f"/meshes/default/meshtimeouts/{copy.name}")).status == 200


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["kds", "events"])
async def test_an_in_flight_sync_write_is_rejected_once_the_zone_has_left_global(
    make_api: ApiFactory, protocol: str
) -> None:
    store = LateStore(lambda txn: any(each.key.name.startswith("late") for each in txn.writes))
    zone = await make_api(store, **ENVIRON)
    async with any_global(make_api, protocol) as (url, resources):
        await resources.write([PutOp(MESH), PutOp(timeout("early"))], Origin("test"))
        assert (await zone.put("/global-link", {"addresses": [url]})).status == 200
        await has(zone, "early")
        await link(zone, connected=True, protocol=protocol)
        await resources.write([PutOp(timeout("late"))], Origin("test"))
        late = await asyncio.wait_for(store.delayed.get(), 15.0)

        # The worst moment: the link is deleted, and nothing else has changed yet.
        await zone.worker.resources.write([DeleteOp(GLOBAL_LINK.key())], Origin("test"))
        assert (await MemoryStore.submit(store, late)).failed_precondition is not None
        assert (await zone.delete("/global-link")).status == 200
        assert names(zone) == {"early"}
        assert not any(each.origin == "global" for each in zone.worker.live.view)


@pytest.mark.slow
async def test_a_stalled_leave_request_fails_with_409_after_the_zone_has_rejoined(
    make_api: ApiFactory,
) -> None:
    store = LateStore(lambda txn: txn.cause == LEAVING)
    zone = await make_api(store, **ENVIRON)
    async with local_global() as central:
        await central.put(MESH, timeout("a"))
        await zone.put("/global-link", {"addresses": [central.url]})
        await has(zone, "a")
        leaving = asyncio.ensure_future(zone.delete("/global-link"))
        await asyncio.wait_for(store.delayed.get(), 15.0)
        assert (await zone.put("/global-link", {"addresses": [central.url]})).status == 200
        store.resumed.set()
        assert (await leaving).status == 409
        assert [each.origin for each in zone.worker.live.view.list("MeshTimeout")] == ["global"]


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [pytest.param("kds", marks=pytest.mark.long), "events"])
async def test_secrets_that_both_sides_have(make_api: ApiFactory, protocol: str) -> None:
    zone, revoked = await make_api(**ENVIRON), "dataplane-token-revocations-default"

    def put(name: str, value: bytes) -> PutOp:
        return PutOp(secret(base64.b64encode(value).decode()) | {"name": name})

    def stored(name: str) -> Any:
        return (each := zone.worker.live.view.get("Secret", "default", name)) and (
            each.origin,
            each.spec.value(),
        )

    await zone.worker.resources.write([PutOp(MESH), put("pw", b"old"), put(revoked, b"a")], Origin("test"))
    async with any_global(make_api, protocol) as (url, resources):
        await resources.write([PutOp(MESH), put("pw", b"new"), put(revoked, b"b")], Origin("test"))
        for address in (
            url,
            url.replace("127.0.0.1", "localhost"),
        ):  # the next connection knows the conflict, too
            await zone.put("/global-link", {"addresses": [address]})
            await link(zone, connected=True, peer=address, refused=1)
        assert (stored("pw"), stored(revoked)) == (("zone", b"old"), ("zone", b"a,b"))

        assert (await zone.delete("/meshes/default/secrets/pw")).status == 200
        await resources.write([put(revoked, b"a,b,c")], Origin("test"))
        await eventually(
            lambda: (stored("pw"), stored(revoked)) == (("global", b"new"), ("global", b"a,b,c")),
            within_s=REACTION_S,
        )
        await link(zone, connected=True, refused=0)


@pytest.mark.slow
async def test_a_zone_that_switches_globals_keeps_its_resources_and_syncs_them_to_the_new_one(
    make_api: ApiFactory,
) -> None:
    """What it had from the first one stays, and becomes visible on the second."""
    zone = await make_api(**ENVIRON)
    async with local_global("first") as central:
        await central.put(MESH, timeout("a"))
        assert (
            await zone.put("/global-link", {"addresses": [central.url], "cluster": "first"})
        ).status == 200
        await has(zone, "a")
        assert (await zone.delete("/global-link")).status == 200
    async with local_global("second") as central:
        await central.put(MESH, timeout("b"))
        assert (
            await zone.put("/global-link", {"addresses": [central.url], "cluster": "second"})
        ).status == 200
        await has(zone, "a", "b")
        await has(central, "a", "b")
        assert not (await link(zone, connected=True)).held
