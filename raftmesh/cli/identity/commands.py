"""`raftmesh mesh status|skip-proxies|migrate-identity|rotate-ca|trust-zones` (docs/concepts/identity.md)."""

from collections.abc import Iterator, Mapping
from pathlib import Path

import click

from mesh.kinds.mesh import EXTERNAL_TYPES
from mesh.limits import CERTIFICATES_BYTES_MAX
from raftmesh.cli.command import group
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity.following import instruction, resume_hint, step_titles
from raftmesh.cli.identity.rollout import StartFlags, limited, rollout_group, start_or_continue
from raftmesh.cli.names import complete_names, mesh_option
from raftmesh.cli.output import confirm_write, narration, show
from raftmesh.cli.parameters import (
    FILE,
    PATH,
    exclusive,
    output_option,
    pass_flags,
    yes_option,
)
from raftmesh.cli.resources.documents import decode_document, read
from raftmesh_api import rollouts as api
from raftmesh_api.endpoint import Document
from raftmesh_api.rollouts import IdentityStatus, NewCA, RolloutStatus, StartRollout
from raftmesh_api.transport.user_files import read_pem


@group("mesh")
def mesh_group() -> None:
    """Create a mesh, and manage its identities, CAs and default policies."""


mesh_group.add_lazy_command("init", "identity.init:init")
mesh_group.add_lazy_command("allow", "identity.allow:allow")
mesh_group.add_lazy_command("tls", "identity.tls:tls")
mesh_group.add_lazy_command("update-defaults", "resources.update_defaults:update_defaults")
mesh_group.add_command(rollout_group)


@mesh_group.command("migrate-identity")
@click.option(
    "-f", "--file", type=FILE, default="", help="the MeshIdentity (default: one with a generated CA)"
)
@click.option("--back", is_flag=True, help="move from all MeshIdentities to Mesh.mtls")
@click.option(
    "--from",
    "source",
    default="",
    metavar="NAME",
    shell_complete=complete_names("meshidentity"),
    help="move from this MeshIdentity to the one of -f; without -f, to a copy that names pods by their accounts",
)
@click.option("--keep-mtls", is_flag=True, help="leave Mesh.mtls enabled, e.g. for a ZoneEgress")
@pass_flags(StartFlags)
@mesh_option()
@output_option()
@connection_options
def migrate(
    file: str,
    back: bool,
    source: str,
    keep_mtls: bool,
    flags: StartFlags,
    mesh: str,
    output: str,
    connection: Connection,
) -> None:
    """Move all proxies from Mesh.mtls to a MeshIdentity, or back."""
    # It loads all kinds, which the other commands of this module do not need.
    from raftmesh.cli.identity.accounts import migrate_to_accounts

    exclusive({"--back": back, "--from": source, "--keep-mtls": keep_mtls})
    exclusive({"--back": back, "--file": file})
    request = StartRollout(
        "MigrateToMeshCA" if back else "MigrateToIdentity",
        from_identity=source,
        to_identity=_identity_in(file, mesh) if file else None,
        keep_mtls=keep_mtls,
    )
    client = connection.client()
    with narration(output):
        is_to_accounts = source and not file and not flags.abort
        outcome = (migrate_to_accounts if is_to_accounts else start_or_continue)(client, mesh, request, flags)
    show(output, {"mesh": mesh, "outcome": outcome})


@mesh_group.command("rotate-ca")
@click.option(
    "--identity",
    default="",
    metavar="NAME",
    shell_complete=complete_names("meshidentity"),
    help="the owner of the CA (default: Mesh.mtls, or the only MeshIdentity)",
)
@click.option(
    "--type",
    "ca_type",
    type=click.Choice(("builtin", "provided", *EXTERNAL_TYPES)),
    help="the type of the new CA",
)
@click.option(
    "--cert-file",
    type=PATH,
    help="the new CA's certificate chain (PEM); for an external CA, its root certificates",
)
@click.option("--key-file", type=PATH, help="the new CA's private key (PEM)")
@click.option("--authority", default="", metavar="NAME", help="an entry of the setting externalAuthorities")
@click.option(
    "--current-cert-file", type=PATH, help="the old certificate, if the control plane reads it from a file"
)
@click.option(
    "--drain",
    is_flag=True,
    help="drain open connections even with Mesh.mtls, e.g. after the CA's key has leaked",
)
@pass_flags(StartFlags)
@mesh_option()
@output_option()
@connection_options
def rotate(
    identity: str,
    ca_type: str | None,
    cert_file: Path | None,
    key_file: Path | None,
    authority: str,
    current_cert_file: Path | None,
    drain: bool,
    flags: StartFlags,
    mesh: str,
    output: str,
    connection: Connection,
) -> None:
    """Replace a CA without interrupting traffic."""
    ca = NewCA(ca_type or "", _pem(cert_file), _pem(key_file), authority, _pem(current_cert_file))
    request = StartRollout("RotateCA", identity, ca, drain=drain)
    with narration(output):
        outcome = start_or_continue(connection.client(), mesh, request, flags)
    show(output, {"mesh": mesh, "outcome": outcome})


@mesh_group.command()
@mesh_option()
@output_option(wide="text")
@connection_options
def status(mesh: str, output: str, connection: Connection) -> None:
    """Show the issuers of certificates, proxies without identity, and a running rollout."""
    identities = connection.client().request(api.GET_IDENTITY_STATUS, mesh=mesh)
    show(output, identities, *_status_lines(identities))


@mesh_group.command()
@mesh_option()
@yes_option
@output_option()
@connection_options
def skip_proxies(mesh: str, yes: bool, output: str, connection: Connection) -> int:
    """Continue an mTLS or CA rollout without the proxies that it waits for."""
    client = connection.client()
    identities = client.request(api.GET_IDENTITY_STATUS, mesh=mesh)
    # No proxy acknowledges the step of a rollout during a switch, so the switch comes first.
    rollout = None if identities.awaited_by_switch else identities.rollout
    proxies = (
        {proxy.id: proxy.reason for proxy in rollout.awaited_proxies}
        if rollout
        else identities.awaited_by_switch
    )
    if not proxies:
        show(output, {"skipped": []}, "no mTLS rollout is waiting for a proxy")
        return 0
    with narration(output):
        print(*_awaited_lines(proxies), sep="\n")
        print("If they are running, their requests fail until they get the new configuration.")
        if not confirm_write(yes):
            return 1
    if rollout:
        skipped = client.skip_proxies(rollout, proxies)
    else:
        skipped = client.request(api.SKIP_MTLS_PROXIES, api.SkipProxies(tuple(proxies)), mesh=mesh).skipped
    show(output, {"skipped": list(skipped)}, f"proxies that this rollout no longer waits for: {len(skipped)}")
    return 0


def _awaited_lines(proxies: Mapping[str, str]) -> list[str]:
    return limited([f"the mTLS rollout is waiting for {name}: {why}" for name, why in proxies.items()])


def _status_lines(status: IdentityStatus) -> Iterator[str]:
    states = {"": "off", "unknown": "unknown"}
    yield f"mTLS: {states.get(status.issuer, 'on')}"
    if backend := status.mtls:
        yield f'Mesh.mtls: {backend.type} backend "{backend.name}", {backend.mode}'
    if status.permissive:
        yield "MeshTLS: Permissive; plaintext is also accepted"
    elif status.permissive_policies:
        names = ", ".join(status.permissive_policies)
        yield f"MeshTLS: Permissive for some ports ({names}), which are not protected; see `raftmesh mesh tls`"
    for identity in status.identities:
        where = f" in zone {identity.zone}" if identity.zone else ""
        yield f'MeshIdentity "{identity.name}"{where}: {identity.status}'
    for trust in status.trusts:
        yield f'MeshTrust "{trust.name}": {trust.trust_domain}'
    for issuer, count in status.proxies_by_issuer.items():
        yield f"connected proxies with a certificate of {issuer}: {count}"
    yield from limited(
        [f"without identity: {proxy.name}: {proxy.reason}" for proxy in status.without_identity]
    )
    yield from _awaited_lines(status.awaited_by_switch)
    if status.rollout:
        yield from _rollout_lines(status.rollout)


def _rollout_lines(rollout: RolloutStatus) -> Iterator[str]:
    yield f"a rollout {rollout.summary} is under way: {step_titles(rollout)[-1]}"
    if rollout.run_by_global:
        yield "    Global runs it; run this command there to see what it waits for"
    elif not rollout.is_running:
        yield f"    {rollout.state.lower()}: {rollout.message}"
        yield f"    {resume_hint(rollout)}"
    elif rollout.state == "Stalled":
        yield f"    stalled: no progress since {rollout.updated}"
    yield from (f"    waiting: {reason}" for reason in rollout.waiting)
    if rollout.kubernetes:
        yield instruction(rollout.kubernetes)


@mesh_group.command()
@mesh_option()
@yes_option
@output_option()
@connection_options
def trust_zones(mesh: str, yes: bool, output: str, connection: Connection) -> None:
    """On Global: make all zones trust each other's CAs."""
    client = connection.client()
    trusts = client.request(api.GET_MISSING_TRUSTS, mesh=mesh).items
    with narration(output):
        for trust in trusts:
            print(f'MeshTrust "{trust["name"]}": all zones trust {trust["spec"]["trustDomain"]}')
        if not trusts:
            print("nothing to do: all CAs that zones have reported are trusted")
        is_confirmed = bool(trusts) and confirm_write(yes)
    if is_confirmed:
        client.apply(*trusts)
    show(output, {"written": [trust["name"] for trust in trusts] if is_confirmed else []})


def _identity_in(source: str, mesh: str) -> Document:
    documents = read([source], None)
    resources = [
        decode_document(position, {"mesh": mesh, **document}) for position, document in enumerate(documents)
    ]
    if [(resource.kind, resource.mesh) for resource in resources] != [("MeshIdentity", mesh)]:
        raise CommandError(
            f"--file {source}: must have one document, a MeshIdentity of mesh {mesh!r} (see --mesh)"
        )
    return dict(documents[0])


def _pem(path: Path | None) -> str:
    return read_pem(path, str(path), CommandError, CERTIFICATES_BYTES_MAX) if path else ""
