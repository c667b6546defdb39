"""Machines with the Dataplane and the redirection that `raftmesh dp install` would give them, but without systemd."""

from __future__ import annotations

from typing import Any

from chaos.harness.machines import Machine
from chaos.waiting import eventually
from raftmesh.cli.processes.dp_host import InstallFlags, installation_from
from tests.applications.call import PATIENCE_S
from tests.applications.deployment import Deployment
from tests.applications.model import Path
from tests.support.cli.arguments import parse_flags

INSTALLED = frozenset({Path.TRANSPARENT, Path.ON_DEMAND})
"""The paths on which such machines can be added."""


async def install_host(
    deployment: Deployment, name: str, arguments: str, *, default_route: bool = True, **inbound_fields: Any
) -> Machine:
    """Return a new machine with a ready proxy; on the direct path, without one.

    Args:
        arguments: The service and the flags for `dp install`.
        inbound_fields: More fields for all its inbounds.
    """
    if deployment.path is Path.DIRECT:
        return await deployment.add_machine(name)
    proxy = await deployment.add_proxy(name, deployment.cluster)
    service, *options = arguments.split()
    options += [f"--address={proxy.address}", "--cp-address=https://127.0.0.1:5678"]
    flags = parse_flags(InstallFlags, "dp", "install", service, *options)
    installation = installation_from(service, flags)
    is_preserved = installation.redirection.redirect.inbound.preserve_client_address
    networking = installation.dataplane["networking"]
    networking["transparentProxying"]["loading"] = "OnDemand" if deployment.path is Path.ON_DEMAND else "All"
    for inbound in networking["inbound"]:
        inbound.update(inbound_fields)
    await proxy.redirect(default_route=default_route, preserve_client_address=is_preserved)
    await deployment.start_proxy(proxy, deployment.cluster, networking)
    return proxy


def hostname(deployment: Deployment, service: str, machine: Machine) -> str:
    """Return the name of a service in the mesh; on the direct path, the address of its machine."""
    return machine.address if deployment.path is Path.DIRECT else f"{service}.svc.mesh.local"


async def until_prints(machine: Machine, text: str, *command: str) -> str:
    """Repeat a command until its output contains a text, and return that output. Raises RigFailed."""

    async def output_with_text() -> str:
        output = await machine.run("timeout", "20", *command, check=False)
        return output.strip() if text in output else ""

    return await eventually(
        output_with_text, f"`{' '.join(command)}` prints {text!r}", PATIENCE_S, poll_s=0.5
    )
