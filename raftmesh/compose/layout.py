"""The names and paths that the overlay shares with the code in its containers."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

PREFIX = "raftmesh-"
REPLICAS = ("raftmesh-1", "raftmesh-2", "raftmesh-3")
MESH_NETWORK = "raftmesh-mesh"
PEER_NETWORK = "raftmesh-peers"
ROLE_LABEL = "io.raftmesh.role"

REPLICA_UID = 5678
# This user's traffic is not redirected. The usual 5678 would not do, because application images use it, too.
SIDECAR_UID = 56780
ADMIN_PORT = 15000
READINESS_PORT = 15002
SIDECAR_PORTS = frozenset({ADMIN_PORT, 15001, READINESS_PORT, 15006, 15053})

DATA_DIR = Path("/var/lib/raftmesh")
# Here the jobs mount the volumes that they fill, each under its owner's name.
VOLUMES_DIR = Path("/volumes")


class Pod(Struct, frozen=True, omit_defaults=True):
    """One instance of a service: a network namespace that its containers share with a sidecar.

    Attributes:
        name: The name of its Dataplane.
        service: The name of its MeshService.
        ports: The protocol of each TCP port that other services call.
        host_names: The names by which it finds its own address.
        plaintext_ports: The ports that containers without a sidecar may call.
        calls_outsiders: Whether it may call containers without a sidecar.
        is_scaled: Whether the service has further instances.
    """

    name: str
    service: str
    ports: dict[int, str] = {}
    host_names: list[str] = []
    plaintext_ports: list[int] = []
    calls_outsiders: bool = False
    is_scaled: bool = False

    @property
    def mesh_alias(self) -> str:
        """The name under which Docker resolves the pod's address in the mesh network."""
        return f"{self.name}.{MESH_NETWORK}"


class MeshLayout(Struct, frozen=True):
    """The input of the setup job. `callers` lists the services that may call each service."""

    pods: list[Pod]
    callers: dict[str, list[str]]


def peer_alias(replica: str) -> str:
    """Return the name by which the other replicas reach a replica, which exists only in their own network."""
    return f"{replica}-raft"
