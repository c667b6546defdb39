"""`raftmesh mesh allow`: write the permission for a service of another zone."""

from __future__ import annotations

from typing import Any

import click

from mesh.documents.codec import decode
from mesh.kinds.policy_checks import DEPRECATED_SUBSET
from mesh.proxies.callers import UnknownService, caller_ids, server_target
from mesh.resource import ORIGIN
from mesh.view import View
from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import mesh_option
from raftmesh.cli.parameters import output_option, reason_option
from raftmesh.cli.resources.writing.confirmation import check_write
from raftmesh.cli.resources.writing.safeguards import Safeguards, safeguard_options
from raftmesh.client.client import Client
from raftmesh_api.transactions import Put
from raftmesh_api.zones import GET_GLOBAL_LINK


@command("allow")
@click.argument("caller", metavar="SERVICE@ZONE", help="the calling service and its zone")
@click.option("--to", "server", metavar="SERVICE", help="the called service (default: all)")
@mesh_option()
@safeguard_options
@reason_option
@output_option()
@connection_options
def allow(
    caller: str,
    server: str | None,
    mesh: str,
    safeguards: Safeguards,
    reason: str,
    output: str,
    connection: Connection,
) -> int:
    """Allow the calls of a service of another zone.

    It writes a MeshTrafficPermission with that service's SPIFFE ID. In a zone, it applies to the services of that zone;
    on Global, to those of all zones.
    """
    service, _, zone = caller.partition("@")
    if not service or not zone:
        raise click.UsageError("SERVICE@ZONE: must name both, such as web@east")
    # An unset shell variable must not open all services.
    if server == "":
        raise click.UsageError("--to: must name a service; omit it to allow the calls to all services")
    client = connection.client()
    mode = client.call("GET", "/config").body["mode"]
    view = _view_of(client, mesh)
    try:
        ids = caller_ids(view, mesh, service, zone)
        matches = [{"spiffeID": {"type": "Exact", "value": spiffe_id}} for spiffe_id in ids]
        spec: dict[str, Any] = {"rules": [{"default": {"allow": matches}}]}
        if server:
            own_zone = "" if mode == "global" else client.request(GET_GLOBAL_LINK).zone
            spec["targetRef"] = server_target(view, mesh, server, own_zone)
    except UnknownService as error:
        raise CommandError(str(error)) from None
    name = f"{service}-of-{zone}" + (f"-to-{server}" if server else "")
    document = {
        "type": "MeshTrafficPermission",
        "mesh": mesh,
        "name": name,
        "labels": {ORIGIN: mode},
        "spec": spec,
    }
    operations = [Put(document)]
    # Only a MeshSubset can select a service by its tags, so the advice to use labels cannot be followed.
    planned = check_write(client, operations, {}, yes=safeguards.yes, expected=[DEPRECATED_SUBSET])
    written = safeguards.transact(client, operations, planned, reason or f"allow {caller}")
    summary = f'MeshTrafficPermission "{name}" lets {", ".join(ids)} call {server or "all services"}'
    return safeguards.report(client, written.guard, output, document, [summary])


def _view_of(client: Client, mesh: str) -> View:
    client.index()  # the replica must not be behind
    kinds = ("MeshIdentity", "MeshTrust", "MeshService")
    return View.of(decode(document) for kind in kinds for document in client.list(kind, mesh=mesh))
