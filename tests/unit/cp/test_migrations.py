"""The records of former formats keep their meaning, however often a migration is interrupted or repeated."""

import asyncio

import pytest

from chaos.memory.store import MemoryStore
from chaos.virtual_time import run
from cp.migrations.startup import CHANGES_PER_TXN, migrate, needs_migration, next_txn
from cp.runtime.metrics import Metrics
from cp.runtime.view.live import LiveView
from kds.link_status import permissions_of
from mesh.documents.codec import decode
from mesh.features import OLDEST, Feature, cluster_version, version_record
from mesh.records import LINK_POSITION
from mesh.records.links import Position
from mesh.resource import BINDING, is_binding
from mesh.transactions import put_of
from raftstore.state.cluster_version import version_of
from raftstore.types import Txn

MANY = 3 * CHANGES_PER_TXN


def record(name, text):
    return decode({"type": "Config", "name": name, "config": text})


def former_records(version):
    tls = {"type": "MeshTLS", "mesh": "default", "name": "lax", "labels": {BINDING: "true"}, "spec": {}}
    zones = ("open-0", "kuma", "kuma-taken-over", "kuma-new", "east")
    return [
        *([version_record(version)] if version > 1 else []),
        *(record(f"zone-link-without-token.open-{number}", "true") for number in range(MANY)),
        *(decode({"type": "ZoneInsight", "name": zone}) for zone in zones),
        record("zone-link-permissions.open-1", '{"meshes":["shop"]}'),
        record("zone-link-takeover.kuma-taken-over", '{"state":"confirmed","earlier_release":true}'),
        record("zone-link-takeover.kuma-new", '{"state":"confirmed"}'),
        LINK_POSITION.resource(Position("log", 7), "east"),
        decode(tls),
    ]


def migrated(version, *, mode="global", workers=1, interrupted_after=0):
    """Return the view, and the cluster version of the store, after several workers have started at once."""

    async def work():
        store = MemoryStore()
        await store.submit(Txn(tuple(map(put_of, former_records(version)))))
        views = [LiveView(store, Metrics()) for _ in range(workers)]
        feeds = [asyncio.create_task(live.run()) for live in views]
        for live in views:
            await live.become_current()
        for _ in range(interrupted_after):
            if needs_migration(views[0].view):
                await store.submit(next_txn(views[0].view, mode))
                await views[0].become_current()
        await asyncio.gather(*(migrate(store, live, mode) for live in views))
        for feed in feeds:
            feed.cancel()
        return views[0].view, version_of(store.state)

    return run(work())


def content_of(view):
    return {resource.key: (resource.spec, resource.labels) for resource in view}


@pytest.mark.parametrize("version", [1, 2])
def test_zones_keep_their_admission_and_their_keys(version):
    view, _ = migrated(version)
    assert all(permissions_of(view, f"open-{number}").without_token for number in range(MANY))
    assert permissions_of(view, "open-1").meshes == ("shop",)
    assert not any("without-token" in resource.name for resource in view)
    keys = {zone.name for zone in view.list("ZoneInsight") if permissions_of(view, zone.name).signing_keys}
    assert keys == {"open-0", "kuma", "kuma-taken-over"}


def test_a_label_that_nobody_checked_does_not_make_a_policy_binding():
    view, _ = migrated(2, mode="zone")
    assert not is_binding(view.get("MeshTLS", "default", "lax").labels)


@pytest.mark.parametrize("version", [3, 4, 5])
def test_records_that_a_later_release_has_ignored_grant_nothing(version):
    view, _ = migrated(version)
    assert not permissions_of(view, "open-0").without_token and not permissions_of(view, "kuma").signing_keys
    assert is_binding(view.get("MeshTLS", "default", "lax").labels)


@pytest.mark.parametrize("version", range(1, OLDEST))
def test_a_migration_leaves_the_features_of_this_release_off(version):
    view, stored_version = migrated(version)
    assert cluster_version(view) == stored_version == OLDEST
    assert not any(feature.is_enabled(view) for feature in Feature)


@pytest.mark.parametrize("transactions", range(7))
def test_several_workers_complete_an_interrupted_migration_with_the_same_result(transactions):
    view, _ = migrated(1, workers=3, interrupted_after=transactions)
    assert content_of(view) == content_of(migrated(1)[0])
