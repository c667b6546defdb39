"""What each release has stored runs with this build: data directories, backups, and a recovered replica.

The files are those of tests/fixtures/make_clusters.py. The clocks of all machines are set to the time of the recording,
so its certificates and tokens never expire.
"""

import asyncio
import base64
import contextlib
import re
import shutil
import tempfile
import time
from pathlib import Path

import pytest

from chaos.harness import kit
from chaos.harness.clusters import POLL_S
from chaos.waiting import eventually
from kds.link_status import permissions_of
from mesh.records import STRICT_PROFILE
from raftstore import build
from raftstore.replica.offline_recovery import read_state, verify
from raftstore.service.backup import read_backup
from tests.support.stored_clusters import (
    BACKUP,
    CONFIG,
    DATA,
    HOME,
    SECRET,
    VERSIONS,
    deployment,
    extract,
    view_of,
)


def prepare():
    kit.prepare()
    with contextlib.suppress(kit.Unavailable):
        kit.build_named("0.5.0")


pytestmark = [pytest.mark.isolated(prepare=prepare), pytest.mark.long]

# The control plane maintains these, and changes them when proxies and zones connect.
MAINTAINED = ("Config", "Dataplane", "MeshService", "Workload", "Insight")
# A zone of the first format gets keys of its own, and keeps only the public part of Global's.
KEYS_OF_ZONES = re.compile("(dataplane|zone)-token-signing|zone-link-cluster-key")
ROLLOUT = "/meshes/default/secrets/identity-transition"


@contextlib.asynccontextmanager
async def stopped(version, machines_directory):
    """The machines with the recorded files, and the manifest."""
    directory = Path(tempfile.mkdtemp(dir=machines_directory))
    manifest = extract(version, directory / "recording")
    async with deployment(directory) as site:
        for machine in site.machines:
            try:
                (await kit.own_clock(machine)).jump(manifest.stopped_s + 60 - time.time())
            except kit.Unavailable as error:
                pytest.skip(str(error))
        for replica in site.replicas:
            shutil.copytree(directory / "recording" / replica.name, replica.home, dirs_exist_ok=True)
        for cluster in site.clusters:
            cluster.log_in(manifest.tokens[cluster.name])
        yield site, manifest


def by_length_of_log(cluster):
    return sorted(cluster.replicas, key=lambda replica: verify(replica.data_dir).last)


async def stored_views(site):
    longest = {cluster: by_length_of_log(cluster)[-1] for cluster in site.clusters}
    return {cluster: await view_of(read_state(each.data_dir), each.home) for cluster, each in longest.items()}


def content_of(view, is_first_zone):
    return {
        resource.key: (resource.spec, resource.labels)
        for resource in view
        if not resource.kind.endswith(MAINTAINED)
        and not (is_first_zone and KEYS_OF_ZONES.search(resource.name))
    }


async def check_is_whole(site, before, version):
    await site.global_.put({"type": "Secret", "mesh": "default", "name": "probe", "data": "AA=="})
    await site.east.until_has("Secret", "probe")
    await site.global_.delete("Secret", "probe")
    await site.east.until_lacks("Secret", "probe")
    for cluster in site.clusters:
        await cluster.raftmesh("backup", "-o", f"{HOME}/opened")
        home = cluster.running.home
        after = await view_of(read_backup(home / "opened").state, home)
        is_first_zone = version == 1 and cluster is site.east
        assert content_of(after, is_first_zone) == content_of(before[cluster], is_first_zone), cluster.name
        assert STRICT_PROFILE.get(after) == STRICT_PROFILE.get(before[cluster])
        assert (await cluster.call("GET", "/cluster"))["version"] == build.OLDEST_VERSION
        assert permissions_of(after, "kuma").without_token == (cluster is site.global_)
        assert "last" in await cluster.display_names("MeshTimeout")
    for cluster in (site.single, site.global_):
        secret = await cluster.call("GET", "/meshes/default/secrets/database")
        assert base64.b64decode(secret["data"]) == SECRET


async def check_meshes_work(site, manifest, *, waits_for_operator):
    """Connect the proxies with their tokens, finish the rollouts, and try the revoked tokens."""
    for cluster in site.proxies:
        assert (await cluster.issuer.ask("GET", ROLLOUT)).status == 200
    await asyncio.gather(
        *(check_mesh_works(site, manifest, each, waits_for_operator) for each in site.proxies)
    )
    for cluster in (site.single, site.east, site.global_):
        assert "is now at version" in await cluster.raftmesh("cluster", "finish-upgrade")
    for replica in site.replicas:
        assert not replica.process.log_path.exists() or "Traceback" not in replica.log()


async def check_mesh_works(site, manifest, cluster, waits_for_operator):
    await site.start_proxies(cluster, manifest)
    issuer = cluster.issuer
    if issuer in waits_for_operator:
        assert "continuing the rollout" in await issuer.raftmesh(
            *manifest.rollouts[issuer.name], "--timeout=1m"
        )

    async def has_finished():
        return (await cluster.ask("GET", ROLLOUT)).status == 404

    await eventually(has_finished, f"the rollout finishes in {cluster.name}", poll_s=POLL_S)
    await site.until_calls_succeed(cluster)

    user_token, proxy_token = manifest.revoked[cluster.name]
    refusal = await cluster.running.ask("GET", "/meshes", headers={"Authorization": f"Bearer {user_token}"})
    assert refusal.status == 401 and "revoked" in str(refusal.body)
    _, backend = site.proxies[cluster]
    await backend.kill()
    shutil.rmtree(backend.private(HOME) / "state", ignore_errors=True)
    backend.token = proxy_token
    await backend.start(wait=False)
    await eventually(lambda: "revoked" in backend.log(), "the revoked token is refused", poll_s=POLL_S)


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_stopped_deployment_starts_with_this_build(machines_directory, version):
    async with stopped(version, machines_directory) as (site, manifest):
        before = await stored_views(site)
        shortest, other, longest = by_length_of_log(site.east)
        assert verify(shortest.data_dir).last < verify(other.data_dir).last
        global_ = site.global_.replicas[0]
        if version < build.OLDEST_VERSION:
            await global_.start(wait=False)
            await eventually(
                lambda: "is migrated once" in global_.log(), "the migration begins", poll_s=0.002
            )
            await global_.kill()
        await asyncio.gather(site.single.start(), global_.start(), shortest.start(), other.start())
        # This one finds that the others have migrated the log.
        await longest.start()
        await check_is_whole(site, before, version)
        # Before version 3, the command wrote each step itself.
        paused = [site.single, site.global_] if version < 3 else [site.single]
        await check_meshes_work(site, manifest, waits_for_operator=paused)


@pytest.mark.parametrize("version", VERSIONS)
async def test_backups_are_restored_and_a_survivor_is_recovered(machines_directory, version):
    async with stopped(version, machines_directory) as (site, manifest):
        before = await stored_views(site)
        survivor = by_length_of_log(site.east)[-1]
        site.east.replicas = [survivor]
        await survivor.raftmesh("cluster", "recover", "--unsafe-new-cluster", f"--data-dir={DATA}")
        for (replica,) in (site.single.replicas, site.global_.replicas):
            shutil.rmtree(replica.data_dir)
            await replica.raftmesh("restore", BACKUP, f"--config={CONFIG}", "--user-token-key=keep")
        await asyncio.gather(*(cluster.start() for cluster in site.clusters))
        # Global cannot tell a recovered zone from a copy of it. The first format bound no name to a cluster.
        if version > 1:
            await eventually(lambda: "confirm zone/east" in site.global_.running.log(), "Global asks", 30)
            await site.global_.raftmesh("confirm", "zone/east", "--yes")
        await check_is_whole(site, before, version)
        await check_meshes_work(site, manifest, waits_for_operator=[site.single, site.global_])


async def test_a_replica_refuses_peers_of_an_old_release_and_can_go_back(machines_directory):
    async with stopped(5, machines_directory) as (site, _):
        upgraded, *others = by_length_of_log(site.east)
        former = await kit.former_build("0.5.0")
        for replica in others:
            replica.program = former
        await asyncio.gather(upgraded.start(wait=False), *(replica.start() for replica in others))
        for replica in site.east.replicas:
            await eventually(lambda: "stop all replicas, and start them all" in replica.log(), "the refusal")  # noqa: B023
        assert await site.east.leader() in others
        assert not await upgraded.status("/ready")

        await upgraded.stop()
        upgraded.program = former
        await upgraded.start()
        await site.east.settled()
        assert (await upgraded.status())["version"] == 5
