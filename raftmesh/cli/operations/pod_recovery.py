"""`raftmesh cluster recover` in the pod of a replica, which goes on running.

The replica carries the recovery out (kube/replicas/lifecycle.py). This command asks for it, and confirms the changes
that are then withheld from proxies: pods have come and gone without a quorum, so almost every proxy has some.
"""

import asyncio
import os
import sys
import time
from dataclasses import replace
from pathlib import Path

from cp.limits import RECONNECT_S
from cp.runtime.settings.loader import load
from cp.runtime.settings.ports import Unusable
from cp.runtime.settings.schema import Config
from kube.api.client import Api, ApiFailure
from kube.replicas.formation import Holds
from kube.replicas.pod import Pod
from mesh.formats.settings import SettingsError
from raftmesh.cli.common import Connection
from raftmesh.cli.errors import CommandError
from raftmesh.cli.output import show, warn
from raftmesh.client.client import Client
from raftmesh_api.cluster import GET_CLUSTER

SETTINGS = Path("/etc/raftmesh/settings/settings.yaml")
"""Where the chart mounts the settings of a replica."""
TIMEOUT_S = 300.0
POLL_S = 1.0
_WARNING = (
    "the cluster continues from this replica, and all others discard their data. Kubernetes resources "
    "are read again, but other writes that this replica had not received are lost, also in running proxies"
)


def recover_in_pod(connection: Connection, output: str, *, is_confirmed: bool) -> None:
    """Make this pod's replica the only voter, and return when no proxy is held. Raises CommandError."""
    if not SETTINGS.exists():
        raise CommandError("--data-dir: is required, except in the pod of a replica")
    try:
        config = load(SETTINGS, os.environ).config
        asyncio.run(_request(config, is_confirmed=is_confirmed))
    except (ApiFailure, SettingsError, Unusable) as error:
        raise CommandError(f"cannot ask for the recovery: {error}; nothing has changed, so retry") from error
    warn(_WARNING)
    _follow(connection)
    name = config.raft.node_id
    show(
        output,
        {"nodeId": name},
        f"the cluster continues from {name}; the other replicas join when their pods start",
    )


async def _request(config: Config, *, is_confirmed: bool) -> None:
    pod = Pod(config, Api.connect(config.runtime.kubernetes.kubeconfig))
    try:
        record = await pod.read()
        if ready := await pod.ready(record.with_data()):
            raise CommandError(
                f"there is nothing to recover: the cluster still has a quorum, according to {', '.join(ready)}"
            )
        if record.replicas.get(pod.name) is not Holds.MEMBER:
            raise CommandError(f"{pod.name} has no data of the cluster; run this in the pod of the survivor")
        if not is_confirmed:
            raise CommandError(f"{_WARNING}; to continue, add --unsafe-new-cluster")
        await pod.write(replace(record, recover_from=pod.name))
    finally:
        await pod.api.close()


def _follow(connection: Connection) -> None:
    """Wait for the quorum, then confirm held changes until all proxies have had time to return, and none is held."""
    deadline = time.monotonic() + TIMEOUT_S
    reconnected_at: float | None = None
    confirmed: set[str] = set()
    reason = "the replica has no quorum; see its log"
    while time.monotonic() < deadline:
        time.sleep(POLL_S)
        try:
            # Each attempt has a new client, because the restart changes the local token.
            client = connection.client()
            if not client.request(GET_CLUSTER).has_quorum:
                continue
            if reconnected_at is None:
                print("the replica has a quorum; waiting for the proxies to reconnect", file=sys.stderr)
                reconnected_at = time.monotonic() + RECONNECT_S
            if time.monotonic() >= reconnected_at and not _confirm_held(client, confirmed):
                return
            reason = "some proxies are still held; see `raftmesh confirm --list`"
        except CommandError as error:
            reason = str(error)
    raise CommandError(f"the recovery has not finished: {reason}")


def _confirm_held(client: Client, confirmed: set[str]) -> bool:
    """Confirm and print the held changes whose digests are not in `confirmed` yet. Returns whether any is held."""
    held = client.held_changes("proxies")
    new = [change for change in held if change.digest and change.digest not in confirmed]
    if new:
        client.confirm(*new)
    for change in new:
        confirmed.add(change.digest)
        print(f"confirmed for {', '.join(change.proxies)}:", *change.diff, sep="\n  ", file=sys.stderr)
    return bool(held)
