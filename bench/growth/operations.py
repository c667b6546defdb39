"""Runs every operation against one replica, and measures its CPU time.

Commands run inside this process, because their imports cost the same at every size, and would hide their growth.
"""

import contextlib
import io
import math
import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from unittest import mock
from urllib.parse import parse_qsl

from bench.growth import commands, requests
from bench.growth.sites import Site
from bench.growth.targets import LOAD
from bench.harness import cpu_s
from chaos import builders
from raftmesh import cli
from raftmesh.client.client import Client, connect
from raftmesh_base.json_types import Json

type Costs = dict[str, float]
"""The CPU seconds of each operation, in the client and the replica together."""

# These commands report their findings in the exit status.
_REPORTING = ("doctor", "status", "guard wait", "guard status", "mesh status")
_QUIET_S = 0.15
# The request that lists each kind of id. The first item is used.
_LISTS = {"guard": "/guards", "problem": "/problems", "silence": "/silences"}


class _Ids(dict[str, str]):
    """The values of the variables in commands and paths. It asks the replica for the ids that it has assigned."""

    def __init__(self, client: Client, **values: str) -> None:
        super().__init__(values)
        self._client = client

    def __missing__(self, name: str) -> str:
        return str(self._client.call("GET", _LISTS[name]).body["items"][0]["id"])


@contextlib.contextmanager
def measuring(site: Site, documents: list[Json]) -> Iterator[Iterator[Costs]]:
    """Write a mesh, and provide the costs after each further turn of all operations.

    Each cost is the least so far, because the replica's work in the background only ever adds to it. Each turn ends
    with writes, so no turn finds the results of the previous one.
    """
    site.write("mesh/all.yaml", documents)
    site.write("proxy.yaml", [builders.dataplane("spare", 8080, service="s0", protocol="http")])
    with contextlib.chdir(site.build.home), mock.patch.dict(os.environ, site.build.environment(), clear=True):
        client = connect(config_file="config", timeout_s=600, discover=False)
        yield _turns(site, client)


def _turns(site: Site, client: Client) -> Iterator[Costs]:
    ids = _Ids(client, index=str(client.index()))
    before = site.idle_cpu_s(_QUIET_S)
    costs = {"the first `apply` of the mesh": site.run(LOAD) + site.idle_cpu_s() - before}
    for turn in count():
        ids["turn"] = str(turn)
        site.write("wide.yaml", [builders.mesh_timeout("a-wide-change", f"{70 + turn}s")])
        for name, operation in _operations(site, client, ids):
            costs[name] = min(costs.get(name, math.inf), _cost_s(site, client, operation))
        yield costs


def _cost_s(site: Site, client: Client, operation: Callable[[], object]) -> float:
    """Return the CPU time of an operation. That of a write includes the work of the controllers."""
    index = client.index()
    replica_s, own_s = cpu_s(site.pid), time.process_time()
    operation()
    own_s, ended_s = time.process_time() - own_s, cpu_s(site.pid)
    if client.index() != index:
        ended_s = site.idle_cpu_s(_QUIET_S)
    return own_s + ended_s - replica_s


def _operations(site: Site, client: Client, ids: _Ids) -> Iterator[tuple[str, Callable[[], object]]]:
    def get(*paths: str) -> None:
        for path in paths:
            address, _, query = path.partition("?")
            client.call("GET", address, params=dict(parse_qsl(query)))

    for command in commands.TIMED:
        index = client.index()
        yield f"`{command}`", partial(_run, site, command.format_map(ids))
        ids["previous"] = str(index)
    for page, paths in requests.PAGES.items():
        yield f"the web UI, {page}", partial(get, *(path.format_map(ids) for path in paths))
    for path in requests.reads():
        yield f"GET {path}", partial(get, path.format_map(ids))
    for route, (path, body) in requests.WRITES.items():
        method = route.partition(" ")[0]
        yield f"{method} {path}", partial(client.call, method, path, body=body)
    for name, call in requests.CLIENT.items():
        yield f"Client.{name}", partial(call, client, ids)


def _run(site: Site, command: str) -> None:
    """Run a command. Raises AssertionError with its output if it fails."""
    output = io.StringIO()
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        status = cli.main(site.arguments(command))
    has_findings = command.startswith(_REPORTING) and "Error: " not in output.getvalue()
    assert status == 0 or has_findings, f"{command}: exit status {status}: {output.getvalue()[-600:]}"
