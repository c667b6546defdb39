"""The control planes and meshes that all deployments share. Policies and intervals are the default ones."""

import asyncio
import contextlib
import os
import time
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from chaos.commands import run
from chaos.harness.clusters import START_S, Cluster
from chaos.harness.isolation import use_absent_resolver
from chaos.harness.machines import PRIORITY, Machine, prioritize_session
from chaos.harness.mesh import MESH, MeshHarness
from chaos.harness.namespaces import Network
from chaos.waiting import eventually
from mesh.resource import PROXYLESS
from raftmesh.demo.launcher import THIS_BUILD
from raftmesh_api.problems import Diagnosis, Diagnostic
from tests.generated_outages.certificates import Authority
from tests.generated_outages.clients import SLOW_S

PROXYLESS_MESH = "grpc"
POLL_S = 3.0
_STARTS_MAX = 8
_SETUPS_MAX = 5


class Site:
    """A running control plane.

    Attributes:
        home: The cluster to which proxies connect. Its `issuer` is Global, or itself if the site is not federated.
        internet: The machine of the clients outside the mesh.
        authority: The CA that these clients trust.
        starting: Limits how many processes start at once, because that would delay the calls of others.
        setups: Limits how many outages are set up at once, so that the first ones need not wait for the last.
        stalled_at: When this process last paused for so long that its clients took healthy calls for slow ones.
    """

    def __init__(self, harness: MeshHarness, home: Cluster, internet: Machine) -> None:
        self.harness = harness
        self.home = home
        self.internet = internet
        self.authority = Authority()
        self.starting = asyncio.Semaphore(_STARTS_MAX)
        self.setups = asyncio.Semaphore(_SETUPS_MAX)
        self.stalled_at = 0.0
        self._polls: dict[Cluster, tuple[float, asyncio.Task[list[Diagnostic]]]] = {}

    async def add_mesh(self, name: str, **options: Any) -> None:
        """Create a mesh with the default policies, and with the options of `MeshHarness.mesh`."""
        await self.harness.mesh(self.home.issuer, name, skipCreatingInitialPolicies=[], **options)
        await until_exists(self.home, f"/meshes/{name}")

    async def watch_for_stalls(self) -> None:
        while True:
            due_at = time.monotonic() + 0.25
            await asyncio.sleep(0.25)
            if time.monotonic() > due_at + SLOW_S:
                self.stalled_at = time.monotonic()
                print(
                    f"{time.strftime('%X')} overload: the clients paused for {self.stalled_at - due_at:.0f} s"
                )

    async def problems(self, cluster: Cluster) -> list[Diagnostic]:
        """Return the problems that a cluster lists. All readers share one request every POLL_S."""
        now = time.monotonic()
        if cluster not in self._polls or now - self._polls[cluster][0] >= POLL_S:
            self._polls[cluster] = now, asyncio.create_task(_read_problems(cluster))
        return await asyncio.shield(self._polls[cluster][1])


async def _read_problems(cluster: Cluster) -> list[Diagnostic]:
    return msgspec.convert(await cluster.call("GET", "/problems?size=1000"), Diagnosis).items


async def until_exists(cluster: Cluster, path: str) -> None:
    """Wait until a cluster has a resource. Raises RigFailed."""

    async def exists() -> bool:
        return (await cluster.ask("GET", path)).status == 200

    await eventually(exists, f"{cluster.name} has {path}", START_S, poll_s=0.5)


@contextlib.asynccontextmanager
async def running(
    directory: Path,
    *,
    is_federated: bool = False,
    replicas: int = 1,
    environ: Mapping[str, str] | None = None,
    build: Sequence[str] = THIS_BUILD,
) -> AsyncIterator[Site]:
    """Run a site in the block. The process must be isolated, and root."""
    directory.chmod(0o755)  # redirected proxies do not run as root
    # This process runs all clients and applications. It and the shared control planes take precedence over the proxies,
    # because a busy machine would otherwise give each of them no more CPU than one proxy of a hundred.
    lowered = build
    if os.getsid(0) != os.getpid():
        os.setsid()
    prioritize_session(os.getpid())
    with contextlib.suppress(PermissionError):
        os.nice(-PRIORITY)
        lowered = ["nice", f"--adjustment={PRIORITY}", *build]
    async with Network(0) as network, contextlib.AsyncExitStack() as exits:
        await use_absent_resolver(directory, network)
        # The mount of a later site would cover this one, whose file could then not be deleted.
        exits.push_async_callback(run, "umount", "--lazy", "/etc/resolv.conf")
        harness = MeshHarness(directory, network, environ, build)
        harness.calling_zones = ["home"]
        try:
            if is_federated:
                home = await harness.zone("home", await harness.cluster("global", 1, {"mode": "global"}))
            else:
                home = await harness.cluster("home", replicas)
            for cluster in (home, home.issuer):
                prioritize_session(cluster.replicas[0].process.pid)
            harness.build = lowered
            harness.environ = {}  # with a broken build, each runner would import the whole control plane
            site = Site(harness, home, await harness.machine(Machine, "internet"))
            await site.add_mesh(MESH)
            await site.add_mesh(PROXYLESS_MESH, labels={PROXYLESS: "true"})
            exits.callback(asyncio.create_task(site.watch_for_stalls()).cancel)
            yield site
        finally:
            await harness.close()
