"""A replica's memory levels off while services come and go under new names.

In virtual time, one service after the other starts, is called by a proxy that loads destinations on demand, and stops
in order. Memory rises until the replica's windows of the past are full. From then on it must not grow, and
nothing may contain the name of an early service.

Add a new table with a distant limit to `_scaled_limits`. The test counts Python's memory blocks, so it does not see
the Raft log, TLS or the fragmentation of the heap; `make bench NAME=churn` does.
"""

import asyncio
import functools
import gc
import math
import re
import resource
import statistics
import sys
from collections import Counter, deque
from collections.abc import Iterator
from random import Random

from chaos.proxies import processes
from chaos.proxies.cluster import WITHOUT_SOCKETS
from chaos.proxies.deployment.clients import Envoy
from chaos.proxies.deployment.documents import CALLER, MESH, port_of
from chaos.proxies.proxy import OURS, Proxy
from chaos.proxies.world import World
from chaos.traffic_reports import received, report_of, sent
from chaos.trials import Patches, RigFailed, apply, returns
from chaos.workloads.dimensions import Case, Credential, Workload
from cp.limits import HISTORY_BYTES_MAX, HISTORY_COMMITS_MAX
from cp.runtime.settings.loader import load_tree
from observe.traffic.service import Traffic
from raftstore import limits
from xds.config_source import NodeInfo
from xds.types import CLUSTER

CASE = Case("none", Workload.ON_DEMAND, Credential.BOUND, frozenset({"MeshTimeout", "MeshTrafficPermission"}))
# Services start at this interval.
INTERVAL_S = 10.0
REACHED_S = 10.0
# With the real limits, all windows are full after half as many services.
NAMES = 8_000
SAMPLES = 20
# The fill level of the windows varies, so a smaller leak is only found if it contains a name.
BLOCKS_PER_NAME_MAX = 10
_PATH_CHARS_MAX = 200
_NAME = re.compile(r"preview(\d+)")


def _scaled_limits(scale: int) -> Patches:
    """Return the patches that divide the replica's limits. Calls and token records last for hours, not weeks."""
    settings = {
        "raft": {"nodeId": "cp-0"},
        "workers": 1,
        "defaults": {"skipMeshCreation": True},
        "monitoringAssignmentServer": {"enabled": False},
        "meshService": {"deletionGracePeriod": f"{3600 // scale}s"},
        "xdsServer": {"onDemand": {"unloadAfter": f"{7200 // scale}s"}},
    }
    history = {"commits_max": HISTORY_COMMITS_MAX // scale, "bytes_max": HISTORY_BYTES_MAX // scale}
    feed = {"age_ms_max": limits.FEED_AGE_MS_MAX // scale, "replay_max": limits.FEED_REPLAY_MAX // scale}
    divided = (
        "cp.enrollment.pruning:LOOK_S",
        "cp.runtime.view.history:DEPARTED_INSIGHTS_MAX",
        "raftstore.limits:REQUESTS_REMEMBERED_MIN",
        "raftstore.limits:REQUESTS_REMEMBERED_MS",
        "observe.traffic.limits:STEPS",
        "observe.traffic.limits:SERIES_CACHED_S",
        "observe.traffic.limits:REPORTER_KEPT_S",
    )
    return {
        "chaos.proxies.cluster:settings": returns(load_tree(settings)),
        "chaos.proxies.processes:CALLBACKS_MAX": lambda _: math.inf,
        "cp.runtime.view.history:History": lambda create: functools.partial(create, **history),
        "raftstore.state.feed:Feed": lambda create: lambda state, **_: create(state, **feed),
        "observe.traffic.limits:CALLS_KEPT_S": lambda _: 14_400 // scale,
        "cp.auth.issued.retention:_retained_until_s": lambda _: (
            lambda token: token.renewed_s + 14_400 // scale
        ),
        # These are emptied in large steps, which would hide a slow growth.
        "cp.auth.tokens:_SIGNED_MAX": lambda _: 4,
        "xds.limits:CPU_ACCOUNTS_MAX": lambda _: 20,
        **dict.fromkeys(divided, lambda limit: limit // scale),
    }


class Churn:
    """One replica, and the services that pass through it."""

    def __init__(self) -> None:
        self._trace: list[str] = []
        self._world = World(CASE, Random(0), 1, 1, Counter(), self._trace)

    async def violations(self, names: int) -> list[str]:
        """Run so many services, and print the memory after each twentieth of them."""
        world = self._world
        await world.start_control_plane()
        per_sample = names // SAMPLES
        blocks = []
        for sample in range(SAMPLES):
            # An Envoy keeps all its on-demand requests, so a replica must too. Their number has a limit of its own.
            caller = world.add(CALLER, runner=OURS)
            # The validator would remember every route.
            caller.on_route = lambda *_: None
            for number in range(sample * per_sample, (sample + 1) * per_sample):
                await self._run_service(f"preview{number}", caller)
            await self._remove(caller)
            blocks.append(_allocated_blocks())
            peak_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
            progress = f"{(sample + 1) * per_sample} names, {world.cluster.newest_view.index} commits"
            print(f"after {progress}: {blocks[-1]} memory blocks, at most {peak_mb:.0f} MB", flush=True)
        last_half = blocks[SAMPLES // 2 :]
        growth = statistics.linear_regression(range(len(last_half)), last_half).slope / per_sample
        print(f"growth in the last half: {growth:.1f} memory blocks for each name")
        holders = Counter(_holders_of_names(world, range(1, names // 4)))
        violations = [f"{count} early names remain in {holder}" for holder, count in holders.most_common(10)]
        if growth > BLOCKS_PER_NAME_MAX:
            violations.append("memory does not level off")
        return violations

    async def _run_service(self, service: str, caller: Proxy) -> None:
        began_at = processes.now()
        server = self._world.add(service, runner=OURS)
        caller.calls = {service: port_of(service)}
        caller.routes.clear()
        while service not in caller.routes or server.address not in caller.routes[service].first:
            if processes.now() > began_at + REACHED_S:
                raise RigFailed(
                    "\n".join([f"{service} was not reached: {self._world.failure}", *self._trace])
                )
            await asyncio.sleep(1.0)
            caller.request_destinations()
        self._report_call(caller, server)
        caller.calls = {}
        await self._remove(server)
        await asyncio.sleep(began_at + INTERVAL_S - processes.now())

    def _report_call(self, caller: Proxy, server: Proxy) -> None:
        assert isinstance(caller.client, Envoy)
        cluster = next(name for name in caller.client.resources[CLUSTER] if f"{server.service}_" in name)
        inbound = received(port_of(server.service), 1, peer=f"spiffe://{MESH}/{CALLER}")
        (worker,) = self._world.cluster.workers
        for proxy, statistic in ((caller, sent(cluster, 1)), (server, inbound)):
            node = NodeInfo(proxy.client.node_id)
            worker.process.call(
                worker.services.get(Traffic).collector.receive, node, INTERVAL_S, report_of(statistic)
            )

    async def _remove(self, proxy: Proxy) -> None:
        """Stop a proxy, and free the simulation's own records of it, which are not the replica's memory."""
        world = self._world
        proxy.stop()
        while not proxy.process.is_dead:
            await asyncio.sleep(1.0)
        proxy.process.release()
        world.proxies.remove(proxy)
        world.network.forget_closed()
        world.cluster.compact()
        world.cluster.workers[0].on_exit.clear()
        self._trace.clear()
        if world.failure.done():
            await world.failure


def _allocated_blocks() -> int:
    """Return the number of memory blocks in use, without the function caches that have a maximum size."""
    # The tests freeze the objects of imported modules, which would hide their caches from `get_objects`.
    gc.unfreeze()
    cache_type = type(functools.lru_cache(int))
    for candidate in gc.get_objects():
        if type(candidate) is cache_type and candidate.cache_info().maxsize is not None:
            candidate.cache_clear()
    gc.collect()
    return sys.getallocatedblocks()


def _holders_of_names(root: object, numbers: range) -> Iterator[str]:
    """Yield the shortest chain of types that leads to each text with the name of one of these services."""
    pending: deque[tuple[object, str]] = deque([(root, ""), (sys.modules, "")])
    visited = {id(pending)}
    while pending:
        holder, path = pending.popleft()
        if type(holder) in (str, bytes):
            if any(int(number) in numbers for number in _NAME.findall(str(holder))):
                yield path
            continue
        path = sys.intern(f"{path}/{type(holder).__name__}"[-_PATH_CHARS_MAX:])
        # The garbage collector does not follow the keys of a dictionary if all are strings.
        keys = list(holder) if type(holder) is dict else []
        for held in (*gc.get_referents(holder), *keys):
            if id(held) not in visited:
                visited.add(id(held))
                pending.append((held, path))


def violations(scale: int) -> list[str]:
    """Run the churn with all limits divided by `scale`."""

    async def run() -> list[str]:
        return await Churn().violations(NAMES // scale)

    with apply({**WITHOUT_SOCKETS, **_scaled_limits(scale)}):
        return processes.run(run())
