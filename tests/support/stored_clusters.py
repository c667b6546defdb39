"""The deployment that tests/fixtures/make_clusters.py records, and that tests start again from its files.

    single              a standalone replica, with the proxies web-1 and backend-1
    global              one replica
    east-1 to east-3    a zone, with the proxies web-2 and backend-2

Each machine has the same address in every run, and sees its own files at HOME, so that settings and certificates fit.
"""

import contextlib
import tarfile
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from chaos.commands import run
from chaos.harness.api_client import ApiClient
from chaos.harness.clusters import POLL_S, PROXY_PORT, START_S, Cluster, Replica
from chaos.harness.machines import Machine
from chaos.harness.mesh import MeshHarness
from chaos.harness.namespaces import Network
from chaos.harness.proxies import FIRST_OUTBOUND_PORT, Proxy
from chaos.harness.traffic import request
from chaos.waiting import eventually
from cp.pki.encryption.inventory import OWN_KINDS
from cp.pki.encryption.keyring import KEYRING, DataKeys, read_keyring
from cp.runtime.settings.schema import Encryption
from mesh.documents.codec import decode_value
from mesh.resource import ResourceKey
from mesh.view import View
from raftmesh.demo.launcher import replica_command
from raftmesh_api.transport.responses import ApiResponse
from raftstore.build import OLDEST_VERSION
from raftstore.state.membership_record import OWN_KIND
from raftstore.state.records import State
from tests.support.paths import FIXTURES

RECORDINGS = FIXTURES / "clusters"
HOME = "/srv"
CONFIG, DATA, BACKUP = f"{HOME}/config.yaml", f"{HOME}/data", f"{HOME}/backup"
VERSIONS = range(1, OLDEST_VERSION + 1)
"""The cluster versions of all releases."""
MANIFEST = "manifest.json"
SECRET = b"the password of the database"
_SUBNET = "10.77.251"


class Manifest(msgspec.Struct):
    """What the operator and the proxies knew when the deployment stopped.

    Attributes:
        tokens: By the name of a cluster, its administrator's token. By the name of a proxy, its own.
        revoked: By the name of a cluster, a revoked user token and a revoked token for its backend.
        dataplanes: By the name of a proxy.
        rollouts: By the name of a cluster, the arguments of the command whose rollout has not finished.
    """

    stopped_s: float = 0.0
    tokens: dict[str, str] = {}
    revoked: dict[str, tuple[str, str]] = {}
    dataplanes: dict[str, dict[str, Any]] = {}
    rollouts: dict[str, list[str]] = {}


class StoredReplica(Replica):
    """A replica that runs with the files in `home`, as they are."""

    token = ""

    @property
    def home(self) -> Path:
        return self.private(HOME)

    @property
    def data_dir(self) -> Path:
        return self.home / "data"

    async def start(self, *flags: str, wait: bool = True) -> None:
        await self.launch(*replica_command(Path(CONFIG), *flags, program=()))
        if wait:
            await self.ready()

    async def ask(
        self, method: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None
    ) -> ApiResponse | None:
        authorization = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        return await super().ask(method, path, body, {**authorization, **(headers or {})})

    async def raftmesh(self, *arguments: str, check: bool = True) -> str:
        """Run a command on this machine, where it needs no token. Raises CommandFailed, if `check`."""
        return (await run(*self.command(*arguments), check=check, timeout_s=START_S)).strip()


class StoredCluster(Cluster):
    """A cluster of such replicas."""

    replicas: list[StoredReplica]  # type: ignore[assignment]

    def __init__(self, name: str, replicas: Sequence[StoredReplica]) -> None:
        self.name, self.replicas, self.issuer = name, list(replicas), self

    @property
    def running(self) -> StoredReplica:
        return next(replica for replica in self.replicas if replica.process.running)

    @property
    def ca_path(self) -> Path:  # type: ignore[override]
        """The file that its clients trust: the operator's CA, the cluster's own, or a single replica's certificate."""
        paths = ("tls/ca.pem", "data/cluster/ca.pem", "data/tls/server.pem")
        return next(file for path in paths if (file := self.replicas[0].home / path).exists())

    def log_in(self, token: str) -> None:
        for replica in self.replicas:
            replica.token = token

    async def raftmesh(self, *arguments: str, check: bool = True, at: Replica | None = None) -> str:
        return await self.running.raftmesh(*arguments, check=check)


class Deployment:
    """The machines, on which nothing runs yet."""

    def __init__(
        self, harness: MeshHarness, replicas: Sequence[StoredReplica], proxies: Sequence[Proxy]
    ) -> None:
        self.harness, self.replicas = harness, replicas
        self.machines: list[Machine] = [*replicas, *proxies]
        self.single = StoredCluster("single", replicas[:1])
        self.global_ = StoredCluster("global", replicas[1:2])
        self.east = StoredCluster("east", replicas[2:])
        self.east.issuer = self.global_
        self.clusters = (self.single, self.global_, self.east)
        # The caller and the backend of each cluster.
        self.proxies = {self.single: proxies[:2], self.east: proxies[2:]}

    async def start_proxies(self, cluster: StoredCluster, manifest: Manifest) -> None:
        """Start the two proxies of a cluster, and wait until one calls the other. Raises RigFailed."""
        for proxy in self.proxies[cluster]:
            proxy.document, proxy.token = manifest.dataplanes[proxy.name], manifest.tokens[proxy.name]
            proxy.options = [f"--cp-address=https://{each.host}:{PROXY_PORT}" for each in cluster.replicas]
            proxy.options += [f"--ca-cert-file={cluster.ca_path}", "--concurrency=1", "--drain-time=1s"]
            await proxy.start(wait=False)
        await self.until_calls_succeed(cluster)

    async def until_calls_succeed(self, cluster: StoredCluster) -> None:
        """Raises RigFailed."""
        web, backend = self.proxies[cluster]

        async def is_served() -> bool:
            if not await web.is_ready() or not await backend.is_ready():
                return False
            return (await request(web, FIRST_OUTBOUND_PORT)).served_by == backend.name

        await eventually(is_served, f"{web.name} calls {backend.name}", poll_s=POLL_S)


@contextlib.asynccontextmanager
async def deployment(directory: Path) -> AsyncIterator[Deployment]:
    """Create the machines in a private network. Only for isolated processes."""
    async with Network(0, _SUBNET) as network, ApiClient(timeout_s=30.0) as client:
        harness = MeshHarness(directory, network)
        try:
            names = ("single", "global", "east-1", "east-2", "east-3")
            replicas = [await harness.machine(StoredReplica, name) for name in names]
            names = ("web-1", "backend-1", "web-2", "backend-2")  # type: ignore[assignment]
            made = Deployment(harness, replicas, [await harness.machine(Proxy, name) for name in names])
            for machine in made.machines:
                machine.private(HOME).mkdir()
                machine.hostname = machine.name
                machine.environ |= {
                    "HOME": HOME,
                    "TMPDIR": HOME,
                    "XDG_STATE_HOME": f"{HOME}/state",
                    "RAFTMESH_RAFT_DATA_DIR": DATA,
                }
            for replica in replicas:
                replica.client, replica.settings = client, {}
            yield made
        finally:
            await harness.close()


def extract(version: int, directory: Path) -> Manifest:
    """Unpack the recording of a cluster version. Each replica gets a folder with the files of its HOME."""
    with tarfile.open(RECORDINGS / f"v{version}.tar.xz") as archive:
        archive.extractall(directory, filter="data")
    return msgspec.json.decode((directory / MANIFEST).read_bytes(), type=Manifest)


async def view_of(state: State, home: Path) -> View:
    """Decrypt a state with the key file of a replica, and decode all its resources."""
    keys, keyring = DataKeys(Encryption(key_file=str(home / "keys"))), state.get(KEYRING)
    assert keyring is not None
    await keys.unlock(read_keyring(keyring.value))
    resources = [
        decode_value(ResourceKey(*record.key), keys.plain(record.key, record.value), record.version, 0, 0)
        for record in state.scan()
        if record.key.kind not in (OWN_KIND, *OWN_KINDS)
    ]
    return View.of(resources, state.index)
