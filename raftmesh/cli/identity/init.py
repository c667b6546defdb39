"""`raftmesh mesh init`: begin a mesh with mTLS whose CA keys stay in their zones (ADR 166)."""

from __future__ import annotations

from typing import Any

from raftmesh.api.transactions import Put
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import mesh_option
from raftmesh.cli.output import show
from raftmesh.cli.parameters import output_option, reason_option
from raftmesh.client.client import Client
from raftmesh.client.errors import NotFound

_IDENTITY_SPEC = {
    "selector": {"dataplane": {"matchLabels": {}}},
    # The default path needs the label kuma.io/workload, which many Dataplanes lack.
    "spiffeID": {"path": "/service/{{ .Service }}"},
    "provider": {
        "type": "Bundled",
        "bundled": {"autogenerate": {"enabled": True}, "insecureAllowSelfSigned": True},
    },
}


@command("init")
@mesh_option()
@reason_option
@output_option()
@connection_options
def init(mesh: str, reason: str, output: str, connection: Connection) -> None:
    """Create a mesh with mTLS, or add mTLS to one without proxies.

    Each zone generates its own CA, whose key stays there. Calls are denied until a MeshTrafficPermission allows them.
    """
    client = connection.client()
    client.index()  # the replica must not be behind
    documents: list[dict[str, Any]] = []
    try:
        stored = client.get("Mesh", mesh).document
    except NotFound:
        documents.append({"type": "Mesh", "name": mesh, "meshServices": {"mode": "Exclusive"}})
    else:
        if client.list("MeshIdentity", mesh=mesh):
            show(output, {"written": False}, f'nothing to do: mesh "{mesh}" has a MeshIdentity')
            return
        _require_unused(client, stored)
    documents.append({"type": "MeshIdentity", "mesh": mesh, "name": "main", "spec": _IDENTITY_SPEC})
    creations = [Put(document, if_version=0) for document in documents]
    client.transact(creations, reason=reason or "initialization of the mesh")
    message = (
        f'mesh "{mesh}" has mTLS; its services are spiffe://{mesh}.ZONE.mesh.local/service/NAME\n'
        "Calls are denied until a MeshTrafficPermission allows them.\n"
        f"With several zones, run `raftmesh mesh trust-zones --mesh {mesh}` on Global."
    )
    show(output, {"written": True}, message)


def _require_unused(client: Client, mesh: dict[str, Any]) -> None:
    """Raise CommandError if a new identity could interrupt the traffic of an existing mesh."""
    name = mesh["name"]
    migrate = f"run `raftmesh mesh migrate-identity --mesh {name}`"
    if mesh.get("mtls", {}).get("enabledBackend"):
        raise CommandError(f'mesh "{name}" has Mesh.mtls; to replace it, {migrate}')
    if client.list("Dataplane", mesh=name):
        raise CommandError(
            f'mesh "{name}" has proxies, whose calls would fail; '
            f"enable mTLS in steps (docs/howto/switch-mtls-on.md), then {migrate}"
        )
