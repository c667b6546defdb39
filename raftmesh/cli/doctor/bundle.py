"""`raftmesh doctor --bundle`: an archive for a bug report, without secrets (docs/observability/troubleshooting.md).

It is made of ordinary requests, so it has only what its user may read. A request that fails is listed in missing.txt,
and the others go on: a bundle is needed most when the control plane is not well.
"""

import io
import json
import platform
import re
import tarfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from mesh.proxies.types import TYPE_OF_KIND
from mesh.registry import KINDS
from mesh.scrubbing import Scrubber
from raftmesh.cli.common import Connection
from raftmesh.cli.doctor.results import CheckResult
from raftmesh.cli.errors import CommandError
from raftmesh.client.client import Client, items_in_all_meshes, path_of
from raftmesh.client.errors import Unreachable
from raftmesh_api.version import version
from raftmesh_base.private_files import private_file, remove_unfinished

DEFAULT_NAME = "raftmesh-bundle-TIME.tar.gz"
# The timeouts for one request and for the whole bundle.
REQUEST_S, TOTAL_S = 10.0, 180.0
PROXIES_MAX = 5
HISTORY_EVENTS = 1_000
_OF_REPLICA = {
    "version.json": "/",
    "ready.json": "/ready",
    "cluster.json": "/cluster",
    "checks.json": "/cluster/checks",
    "settings.json": "/config",
    "streams.json": "/xds/streams",
    "metrics.txt": "/metrics",
}
_OF_MESHES = {"problems.json": "/problems", "topology.json": "/topology", "traffic.json": "/traffic"}
_OF_CLUSTER = {"zone-links.json": "/zone-links", "held.json": "/confirmations", "guards.json": "/guards"}
_OF_PROXY = {"config-dump.json": "xds", "stats.txt": "stats", "clusters.txt": "clusters"}

type Proxy = tuple[str, str, str]
"""The kind, mesh and name of a proxy."""


def impatient(connection: Connection) -> Connection:
    """Return a connection that does not wait long for a replica that hangs."""
    return replace(connection, timeout_s=min(connection.timeout_s or REQUEST_S, REQUEST_S))


def write_bundle(
    file: str,
    connection: Connection,
    results: Sequence[CheckResult],
    mesh: str,
    proxy: tuple[str, str] | None,
) -> str:
    """Write the archive, and return a message for the user. Raises CommandError if the file cannot be written.

    Args:
        mesh: Limits the resources and proxies; "" for all.
        proxy: The kind and name of a proxy to include, instead of those that have problems.
    """
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    path = Path(file.replace("TIME", stamp) if file == DEFAULT_NAME else file)
    remove_unfinished(path)
    try:
        with private_file(path) as opened, tarfile.open(fileobj=opened, mode="w:gz") as archive:
            collector = _Collector(connection)
            collector.add("doctor.json", [result._asdict() for result in results])
            collector.collect(mesh, proxy)
            for name, content in collector.contents():
                member = tarfile.TarInfo(f"raftmesh-bundle/{name}")
                member.size, member.mtime = len(content), int(time.time())
                archive.addfile(member, io.BytesIO(content))
    except OSError as error:
        raise CommandError(f"--bundle: cannot write {path}: {error.strerror or error}") from None
    missing = (
        f"; missing.txt lists what could not be read ({len(collector.missing)})" if collector.missing else ""
    )
    return (
        f"Wrote {path}{missing}. It has no secrets, but contains names and addresses: "
        "review it before you share it."
    )


class _Collector:
    """A collector of the bundle's files, which requests them from the API and redacts them.

    Attributes:
        missing: A line for each file that could not be read.
    """

    def __init__(self, connection: Connection) -> None:
        self.missing: list[str] = []
        self._connection = connection
        self._control_plane = control_plane = connection.control_plane()
        self._scrubber = Scrubber((control_plane.token, *control_plane.headers.values()))
        self._files: dict[str, Any] = {}
        self._deadline = time.monotonic() + TOTAL_S

    def add(self, name: str, content: Any) -> None:
        self._files[name] = self._scrubber.hide(content)

    def collect(self, mesh: str, proxy: tuple[str, str] | None) -> None:
        """Collect each replica's own state, and the cluster-wide data from the most up-to-date replica."""
        about = {"version": version(), "python": platform.python_version(), "system": platform.platform()}
        self.add("client.json", about | {"addresses": list(self._control_plane.addresses)})
        addresses = self._control_plane.addresses
        indexes = {address: self._replica(f"replicas/{n}", address) for n, address in enumerate(addresses, 1)}
        responding = {address: index for address, index in indexes.items() if index is not None}
        if not responding:
            self.missing.append("all else: no replica responds")
            return
        client = self._client(*sorted(responding, key=lambda address: -responding[address]))
        knows_secrets = self._resources(client, mesh)
        of_mesh = {"mesh": mesh} if mesh else {}
        self._get(
            client, "history.json", "/history", of_mesh | {"size": str(HISTORY_EVENTS)}, _without_contents
        )
        for name, path in (_OF_MESHES | _OF_CLUSTER).items():
            self._get(client, name, path, of_mesh if name in _OF_MESHES else {})
        if not knows_secrets:
            self.missing.append(
                "proxies: "
                "omitted, because secrets cannot be redacted from config dumps unless all policies are readable"
            )
            return
        for kind, in_mesh, name in self._proxies(proxy):
            folder = "proxies/" + re.sub(r"[^\w.-]", "_", f"{kind}-{in_mesh}-{name}")
            for file, aspect in _OF_PROXY.items():
                if not self._get(
                    client, f"{folder}/{file}", f"{path_of(KINDS[kind], in_mesh, name)}/{aspect}"
                ):
                    break

    def contents(self) -> Iterator[tuple[str, bytes]]:
        """Yield the name and the bytes of each file."""
        if self.missing:
            self.add("missing.txt", "".join(f"{line}\n" for line in self.missing))
        scrub = self._scrubber.scrubber()
        for name, content in self._files.items():
            shown = scrub(content)
            text = shown if isinstance(shown, str) else json.dumps(shown, indent=1) + "\n"
            yield name, text.encode(errors="replace")

    def _client(self, *addresses: str) -> Client:
        return self._connection.client(control_plane=replace(self._control_plane, addresses=addresses))

    def _replica(self, folder: str, address: str) -> int | None:
        """Add the files of one replica. Returns its log index; None if it serves nothing."""
        client = self._client(address)
        for name, path in _OF_REPLICA.items():
            if not self._get(client, f"{folder}/{name}", path) and path == "/":
                return None
        status = self._files.get(f"{folder}/cluster.json")
        return int(status.get("appliedIndex") or 0) if isinstance(status, dict) else 0

    def _resources(self, client: Client, mesh: str) -> bool:
        """Add all resources except Secrets, which are never requested. Returns whether all could be read."""
        is_complete = True
        for kind in (
            candidate for candidate in KINDS.values() if candidate.path and not candidate.admin_only
        ):
            name = f"resources/{kind.path}.json"
            try:
                self._check_time()
                documents = [self._scrubber.hide_resource(item) for item in items_in_all_meshes(client, kind)]
            except CommandError as error:
                self.missing.append(f"{name}: {error}")
                is_complete &= error.status == 404 or not (kind.is_policy or kind.scope == "mesh")
                if isinstance(error, Unreachable):
                    return False
                continue
            if documents := [item for item in documents if not mesh or item.get("mesh", mesh) in (mesh, "")]:
                self._files[name] = documents
        return is_complete

    def _proxies(self, chosen: tuple[str, str] | None) -> list[Proxy]:
        """Select the proxies to dump: the requested one, or else connected proxies, those with problems first."""
        rows = _items(self._files.get("topology.json"), "proxies")
        known = {(row["type"], row["mesh"], row["name"]): row["status"] for row in rows}
        if chosen is not None:  # at Global, a name has a suffix
            same_kind = [key for key in known if key[0] == chosen[0]]
            found = [key for key in same_kind if key[2] == chosen[1]]
            return (found or [key for key in same_kind if key[2].startswith(f"{chosen[1]}-")])[:PROXIES_MAX]
        named: list[Proxy] = []
        for problem in _items(self._files.get("problems.json"), "items"):
            mesh = problem.get("mesh", "")
            named += [(problem["type"], mesh, problem["name"])] if problem.get("type") in TYPE_OF_KIND else []
            named += [("Dataplane", mesh, instance) for instance in problem.get("instances", ())]
        connected = (key for key in (*named, *known) if known.get(key, "offline") != "offline")
        return list(dict.fromkeys(connected))[:PROXIES_MAX]

    def _get(
        self,
        client: Client,
        name: str,
        path: str,
        params: Mapping[str, str] | None = None,
        reduce: Callable[[Any], Any] = lambda body: body,
    ) -> bool:
        """Add the response to a request as a file. Returns whether there was one."""
        try:
            self._check_time()
            body = client.call("GET", path, params=params).body
            if name.endswith(".json") and isinstance(body, str):  # secret fields could not be found
                raise CommandError("the response is not valid JSON")
        except CommandError as error:
            self.missing.append(f"{name}: {error}")
            return False
        self.add(name, reduce(body))
        return True

    def _check_time(self) -> None:
        if time.monotonic() > self._deadline:
            raise Unreachable(f"not requested, because the bundle has taken {TOTAL_S:g} s")


def _items(body: Any, field: str) -> list[dict[str, Any]]:
    return list(body.get(field) or ()) if isinstance(body, dict) else []


def _without_contents(history: Any) -> list[dict[str, Any]]:
    """Return the history events without their resource bodies.

    Old versions may contain secrets that the scrubber cannot learn from the current resources.
    """
    return [
        {name: value for name, value in event.items() if name != "resource"}
        for event in _items(history, "items")
    ]
