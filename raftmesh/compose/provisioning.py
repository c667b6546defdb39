"""The overlay's two jobs, which create all secrets inside volumes. They run whenever their containers start.

python -m raftmesh.compose.provisioning certificates HOST...    before the replicas start
python -m raftmesh.compose.provisioning setup PODS              beside the first replica, with its local token
"""

import contextlib
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
import yaml

from raftmesh.client.client import Client, connect
from raftmesh.client.errors import Error
from raftmesh.compose.layout import DATA_DIR, DONE_FILE, REPLICA_UID, REPLICAS, SIDECAR_UID, VOLUMES_DIR, Pod
from raftmesh.compose.resources import dataplane, services_and_permissions
from raftmesh_base.private_files import write_private
from raftstore.net.certificates import CA_CERT, create_ca, issue

WAIT_S = 120.0
SYNC_ATTEMPTS = 5
POLL_S = 0.2


def create_certificates(host_names: Sequence[str]) -> None:
    """Create the cluster's CA, and give each replica only its own key. Existing certificates are renewed.

    Args:
        host_names: The name by which the sidecars call each replica.
    """
    ca_dir = DATA_DIR / "ca"
    if not (ca_dir / CA_CERT).exists():
        create_ca(ca_dir)
    # The log records the members. `init` checks this, too, but the overlay may come from another machine.
    former_count = sum((ca_dir / f"{replica}.pem").exists() for replica in REPLICAS)
    if (VOLUMES_DIR / REPLICAS[0] / "log").exists() and former_count != len(host_names):
        sys.exit(
            f"Error: the mesh was created with --replicas {former_count}; run `raftmesh compose init` again"
        )
    for replica, host_name in zip(REPLICAS, host_names, strict=False):
        issue(ca_dir, replica, [replica, host_name])
        for name in (CA_CERT, f"{replica}.key", f"{replica}.pem"):
            _hand_over(VOLUMES_DIR / replica / "tls" / name, (ca_dir / name).read_bytes(), REPLICA_UID)
        os.chown(VOLUMES_DIR / replica, REPLICA_UID, REPLICA_UID)


def set_up_mesh(pods: Sequence[Pod]) -> None:
    """Write the services and permissions, and give each sidecar a token."""
    client = connect()
    _wait_for("a leader", client.index)
    domains = _wait_for("the mesh's identity", lambda: _trust_domains(client))
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "mesh.yaml").write_text(yaml.safe_dump_all(services_and_permissions(pods, domains)))
        _sync(folder)
    for pod in pods:
        _issue_token(client, pod)


def _trust_domains(client: Client) -> list[str]:
    statuses = [identity.get("status", {}) for identity in client.list("MeshIdentity")]
    return sorted({status["trustDomain"] for status in statuses if status.get("trustDomain")})


def _issue_token(client: Client, pod: Pod) -> None:
    # A token is bound to the name, labels and tags. The addresses are not known yet, and do not count.
    request = {"dataplane": dataplane(pod, dict.fromkeys(pod.networks, "192.0.2.1")), "validFor": "720h"}
    token = str(client.call("POST", "/tokens/dataplane", body=request).body)
    volume = VOLUMES_DIR / pod.name
    _hand_over(volume / CA_CERT, (DATA_DIR / "tls" / CA_CERT).read_bytes(), SIDECAR_UID)
    _hand_over(volume / "token", token.encode(), SIDECAR_UID)


def _hand_over(path: Path, content: bytes, uid: int) -> None:
    path.parent.mkdir(exist_ok=True)
    write_private(path, content)
    os.chown(path, uid, uid)
    os.chown(path.parent, uid, uid)


def _sync(folder: str) -> None:
    command = ["raftmesh", "sync", folder, "--name", "compose", "--yes", "--allow-mass-deletion"]
    # A sync is refused if a MeshService changes meanwhile, as its status does while proxies come and go.
    for _ in range(SYNC_ATTEMPTS):
        status = subprocess.call(command)
        if not status:
            return
    sys.exit(status)


def _wait_for[T](subject: str, read: Callable[[], T]) -> T:
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        # `docker compose restart` does not wait until the replicas are ready.
        with contextlib.suppress(Error):
            if value := read():
                return value
        time.sleep(POLL_S)
    sys.exit(f"Error: {subject} is missing after {WAIT_S:g} s; see `docker compose logs {REPLICAS[0]}`")


if __name__ == "__main__":
    if sys.argv[1] == "certificates":
        create_certificates(sys.argv[2:])
    else:
        set_up_mesh(msgspec.json.decode(sys.argv[2], type=list[Pod]))
    DONE_FILE.touch()
    # `docker compose up --exit-code-from` stops everything as soon as any container exits.
    os.execvp("sleep", ["sleep", "infinity"])
