"""`raftmesh mesh status|skip-proxies|migrate-identity|rotate-ca|trust-zones` (docs/security/identity.md)."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from mesh.documents.codec import decode
from mesh.kinds.mesh import EXTERNAL_TYPES
from mesh.kinds.security.meshidentity import MESH_IDENTITY
from mesh.kinds.security.rollout import RECORD, Issuer, Rollout, rollout_of
from mesh.kinds.security.secrets import SECRET
from mesh.limits import CERTIFICATES_BYTES_MAX
from mesh.proxies.coverage import allows_plain_text, gap_of
from mesh.proxies.identity import is_ready
from mesh.redaction import redact_resource
from mesh.wording import some_of
from raftmesh.cli.command import group
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity import beginnings, kubernetes
from raftmesh.cli.identity.blockers import renamings
from raftmesh.cli.identity.driver import TITLES, Driver, refuse_if_blocked, title_of
from raftmesh.cli.identity.init import init
from raftmesh.cli.identity.steps import (
    Document,
    MeshState,
    abort_step,
    document_of,
    operations,
    shared_trusts,
    undone,
)
from raftmesh.cli.identity.waiting import failure_message, held_proxies, wait_reasons
from raftmesh.cli.names import complete_names, mesh_option
from raftmesh.cli.output import confirm_write, narration, render, show
from raftmesh.cli.parameters import (
    DURATION,
    FILE,
    PATH,
    exclusive,
    flag,
    output_option,
    pass_flags,
    yes_option,
)
from raftmesh.cli.resources.documents import decode_document, read
from raftmesh.cli.resources.update_defaults import update_defaults
from raftmesh.client.client import Client

SHOWN_MAX = 50


@group("mesh")
def mesh_group() -> None:
    """Manage the identities, CAs and default policies of a mesh."""


mesh_group.add_command(init)
mesh_group.add_command(update_defaults)


@dataclass(frozen=True)
class StepFlags:
    """How a rollout proceeds."""

    abort: bool = flag("--abort", is_flag=True, help="return to the old issuer, in safe steps")
    until: str | None = flag(
        "--until", type=click.Choice(("trust", "issue")), help="pause when all proxies have applied this step"
    )
    ignore_offline: bool = flag(
        "--ignore-offline", is_flag=True, help="do not wait for proxies that are not connected"
    )
    force: bool = flag(
        "--force",
        is_flag=True,
        help="do not wait for any proxy, e.g. if the CA has expired; requests may fail",
    )
    wait_s: float = flag(
        "--timeout", type=DURATION, default="5m", help="how long to wait for one step (default: 5m)"
    )
    yes: bool = flag("--yes", is_flag=True, help="do not ask for confirmation")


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
    help="move from this MeshIdentity to the one of -f",
)
@click.option("--keep-mtls", is_flag=True, help="leave Mesh.mtls enabled, e.g. for a ZoneEgress")
@pass_flags(StepFlags)
@mesh_option()
@output_option()
@connection_options
def migrate(
    file: str,
    back: bool,
    source: str,
    keep_mtls: bool,
    flags: StepFlags,
    mesh: str,
    output: str,
    connection: Connection,
) -> None:
    """Move all proxies from Mesh.mtls to a MeshIdentity, or back."""
    exclusive({"--back": back, "--from": source, "--keep-mtls": keep_mtls})

    def begin(state: MeshState) -> Rollout | None:
        if back and file:
            raise CommandError("--back and --file are mutually exclusive")
        if back:
            return beginnings.to_mesh_ca(state)
        identity = _identity_in(file, mesh) if file else None
        if not source:
            return beginnings.to_identity(state, identity, keep_mtls=keep_mtls)
        if identity is None:
            raise CommandError("--file: required with --from")
        return beginnings.between_identities(state, source, identity)

    with narration(output):
        outcome = _run(connection, mesh, flags, beginnings.BACK if back else beginnings.MIGRATE, begin)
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
    "--cert-file", type=PATH, help="its certificate with all issuers, PEM; of an external one, its roots"
)
@click.option("--key-file", type=PATH, help="its private key, PEM")
@click.option("--authority", default="", metavar="NAME", help="an entry of the setting externalAuthorities")
@click.option(
    "--current-cert-file", type=PATH, help="the old certificate, if the control plane reads it from a file"
)
@pass_flags(StepFlags)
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
    flags: StepFlags,
    mesh: str,
    output: str,
    connection: Connection,
) -> None:
    """Replace a CA without interrupting traffic."""

    def begin(state: MeshState) -> Rollout:
        certificate, key, current = map(_pem, (cert_file, key_file, current_cert_file))
        replacement = beginnings.Replacement(ca_type or "", certificate, key, authority, current)
        return beginnings.rotation(state, identity, replacement, time.time())

    with narration(output):
        outcome = _run(connection, mesh, flags, beginnings.ROTATE, begin)
    show(output, {"mesh": mesh, "outcome": outcome})


def _run(
    connection: Connection,
    mesh: str,
    flags: StepFlags,
    command: str,
    begin: Callable[[MeshState], Rollout | None],
) -> str:
    """Begin, continue or abort a rollout; returns "unchanged", "paused" or "done".

    Raises CommandError if it is refused, or a step takes too long.
    """
    driver = Driver(connection.client(), mesh, wait_s=flags.wait_s)
    rollout = _first_step(flags, driver, command, begin)
    if rollout is None:
        return "unchanged"
    while rollout is not None:
        print(title_of(rollout), flush=True)
        state = driver.wait(
            rollout,
            flags.wait_s,
            "all" if flags.force else "offline" if flags.ignore_offline else "none",
        )
        if flags.until and rollout.steps.index(rollout.step) >= rollout.steps.index(flags.until):
            print(f"paused; `raftmesh mesh {command} --mesh {mesh}` continues, and --abort rolls back")
            return "paused"
        applied, rollout = rollout, driver.write_next(state, rollout)
        if rollout is None:
            print(
                f"done: certificates come from {_issuers(applied.new)}", *_to_keep(state, applied), sep="\n"
            )
    return "done"


def _first_step(
    flags: StepFlags, driver: Driver, command: str, begin: Callable[[MeshState], Rollout | None]
) -> Rollout | None:
    """The written step to wait for; None if there is nothing to do, or it is not confirmed."""
    state = driver.read()
    running = rollout_of(state.view, state.mesh)
    if running is not None:
        if running.command != command:
            raise CommandError(
                f"`raftmesh mesh {running.command}` is under way; finish it, or run it with --abort"
            )
        _check_place(driver, state, running)
        step = abort_step(running) if flags.abort and not running.aborted else running
        print(f"continuing the recorded rollout: from {_issuers(step.old)} to {_issuers(step.new)}")
        if not confirm_write(flags.yes):
            return None
        if step is running and kubernetes.is_ahead(state, running):
            return driver.write_next(state, running)
        return running if step is running and not undone(state, step) else driver.write(state, step)
    rollout = None if flags.abort else begin(state)
    if rollout is None:
        print(f"nothing to do in mesh {state.mesh!r}")
        return None
    _check_place(driver, state, rollout)
    kubernetes.refuse_owned_secrets(state, rollout.old.secrets)
    print(*_plan_lines(state, rollout), sep="\n")
    if not flags.force and (names := held_proxies(state, rollout)):
        raise CommandError(
            f"{some_of(names)}: held after a restore, and would be sent no step; "
            "run `raftmesh cluster confirm` in their zone first"
        )
    refuse_if_blocked(state, rollout)
    driver.write(state, rollout, dry_run=True)
    return driver.write(state, rollout) if confirm_write(flags.yes) else None


def _check_place(driver: Driver, state: MeshState, rollout: Rollout) -> None:
    """A zone only sees its own proxies, so it may only replace an identity that no other zone knows."""
    old = [MESH_IDENTITY.get(state.view, state.mesh, each["name"]) for each in rollout.old.identities]
    domains = {each.status.trust_domain for each in old if each is not None and each.status is not None}
    trusts = [each for each in state.all("MeshTrust") if each.spec.trust_domain in domains]
    concerned = [SECRET.get(state.view, state.mesh, RECORD), *old, *trusts]
    is_shared = any(each is not None and each.origin == "global" for each in concerned)
    if (is_shared or rollout.old.backend or rollout.new.backend) and driver.is_federated():
        raise CommandError(
            "this is a zone, and proxies of other zones must follow each step; run the command on Global"
        )


def _plan_lines(state: MeshState, rollout: Rollout) -> Iterator[str]:
    target = f"a new CA in {_issuers(rollout.new)}" if rollout.roots else _issuers(rollout.new)
    yield f"mesh {state.mesh!r}: from {_issuers(rollout.old)} to {target}"
    yield from _limited(
        [f"    {', '.join(old)} -> {', '.join(new)}" for old, new, _ in renamings(state, rollout)]
    )
    yield from (f"{number}. {TITLES[step]}" for number, step in enumerate(rollout.steps, 1))
    if rollout.new.backend and not rollout.old.backend and not rollout.aborted:
        yield "The backend gets the mode STRICT, whatever it had before: only a MeshTLS allows plaintext."
    if not rollout.roots:
        yield "Inbound listeners are replaced: TCP connections that last longer than the drain time are closed."


def _issuers(side: Issuer) -> str:
    names = [f'MeshIdentity "{each["name"]}"' for each in side.identities]
    if side.backend is not None:
        names.append(f'the {side.backend["type"]} backend "{side.backend["name"]}" of Mesh.mtls')
    return " and ".join(names) or "the existing MeshIdentities"


def _to_keep(state: MeshState, rollout: Rollout) -> Iterator[str]:
    """The changed documents, for whoever applies them from files."""
    changed = [state.resource] if rollout.old.backend != rollout.new.backend else []
    changed += map(decode, rollout.new.identities)
    changed = [each for each in changed if not kubernetes.is_owned(state, each)]
    if changed and not rollout.aborted:
        gone = "".join(f'remove MeshIdentity "{each["name"]}", and ' for each in rollout.old.identities)
        yield f"If you apply this mesh from files, {gone}use these:"
        yield from ("---\n" + render(document_of(redact_resource(each)), "yaml").rstrip() for each in changed)


@mesh_group.command()
@mesh_option()
@output_option(wide="text")
@connection_options
def status(mesh: str, output: str, connection: Connection) -> None:
    """Show the issuers of certificates, proxies without identity, and a running rollout."""
    client = connection.client()
    document = _status_document(Driver(client, mesh).read(("MeshTLS",)))
    document["awaitedBySwitch"] = {}
    with contextlib.suppress(CommandError):  # earlier releases do not tell
        document["awaitedBySwitch"] = _awaited_by_switch(client, mesh)
    show(output, document, *_status_lines(document), *_awaited_lines(document["awaitedBySwitch"]))


@mesh_group.command()
@mesh_option()
@yes_option
@output_option()
@connection_options
def skip_proxies(mesh: str, yes: bool, output: str, connection: Connection) -> int:
    """Continue a switch of mTLS without the proxies that it waits for."""
    client = connection.client()
    if not (proxies := _awaited_by_switch(client, mesh)):
        show(output, {"skipped": []}, "no mTLS rollout is waiting for a proxy")
        return 0
    with narration(output):
        print(*_awaited_lines(proxies), sep="\n")
        print("If they are running, their requests fail until they get the new configuration.")
        if not confirm_write(yes):
            return 1
    path = f"/cluster/mtls-steps/{quote(mesh, safe='')}/skip"
    skipped = client.call("POST", path, body={"proxies": list(proxies)}).body["skipped"]
    show(output, {"skipped": skipped}, f"proxies that this rollout no longer waits for: {len(skipped)}")
    return 0


def _awaited_by_switch(client: Client, mesh: str) -> dict[str, str]:
    """Return the proxies that a switch of mTLS waits for, each with the reason."""
    return dict(client.call("GET", f"/cluster/mtls-steps/{quote(mesh, safe='')}").body["awaited"])


def _awaited_lines(proxies: Mapping[str, str]) -> list[str]:
    return _limited([f"the mTLS rollout is waiting for {name}: {why}" for name, why in proxies.items()])


def _status_document(state: MeshState) -> dict[str, Any]:
    backend = state.resource.spec.enabled_ca
    unknown = "see its status in each zone" if state.on_global else "not checked yet"
    online = (each.spec.mtls for each in state.all("DataplaneInsight") if each.spec.is_online)
    gaps = ((each, gap_of(state.view, each, on_global=state.on_global)) for each in state.all("Dataplane"))
    rollout = rollout_of(state.view, state.mesh)
    sees_all = (
        state.on_global or state.resource.origin != "global"
    )  # a zone does not know what Global waits for
    return {
        "mesh": state.mesh,
        "mtls": backend and {"type": backend.type, "name": backend.name, "mode": backend.mode},
        "permissive": allows_plain_text(state.view, state.mesh),
        "identities": [
            {
                "name": each.display_name,
                "status": "ready" if is_ready(each) else failure_message(each) or unknown,
            }
            for each in state.all("MeshIdentity")
        ],
        "trusts": [
            {"name": each.display_name, "trustDomain": each.spec.trust_domain}
            for each in state.all("MeshTrust")
        ],
        "proxiesByIssuer": dict(sorted(Counter(each.issued_backend for each in online if each).items())),
        "withoutIdentity": [{"name": each.display_name, "reason": gap.reason} for each, gap in gaps if gap],
        "rollout": rollout
        and {
            "command": rollout.command,
            "step": rollout.step,
            "title": title_of(rollout),
            "waiting": list(wait_reasons(state, rollout)) if sees_all else None,
        },
    }


def _status_lines(document: Mapping[str, Any]) -> Iterator[str]:
    backend, rollout = document["mtls"], document["rollout"]
    yield 'Mesh.mtls: {type} backend "{name}", {mode}'.format_map(backend) if backend else "Mesh.mtls: off"
    if document["permissive"]:
        yield "MeshTLS: Permissive; plaintext is also accepted"
    yield from map('MeshIdentity "{name}": {status}'.format_map, document["identities"])
    yield from map('MeshTrust "{name}": {trustDomain}'.format_map, document["trusts"])
    for issuer, count in document["proxiesByIssuer"].items():
        yield f"connected proxies with a certificate of {issuer}: {count}"
    yield from _limited(
        list(map("without identity: {name}: {reason}".format_map, document["withoutIdentity"]))
    )
    if rollout:
        yield f"`raftmesh mesh {rollout['command']}` is under way: {rollout['title']}"
        if rollout["waiting"] is not None:
            waits = [f"    waiting: {each}" for each in rollout["waiting"]]
            yield from waits or ["    the step is applied; run the command to continue"]


@mesh_group.command()
@mesh_option()
@yes_option
@output_option()
@connection_options
def trust_zones(mesh: str, yes: bool, output: str, connection: Connection) -> None:
    """On Global: make all zones trust each other's CAs."""
    driver = Driver(connection.client(), mesh)
    state = driver.read(())
    if not state.on_global:
        raise CommandError("this is a zone; run the command on Global")
    identities = (each for each in state.all("MeshIdentity") if each.origin != "zone")
    writes = [each for identity in identities for each in operations(state, shared_trusts(state, identity))]
    trusts = [each["resource"] for each in writes]
    with narration(output):
        for trust in trusts:
            print(f'MeshTrust "{trust["name"]}": all zones trust {trust["spec"]["trustDomain"]}')
        if not trusts:
            print("nothing to do: all CAs that zones have reported are trusted")
        is_confirmed = bool(trusts) and confirm_write(yes)
    if is_confirmed:
        driver.client.call("POST", "/transactions", body={"operations": writes})
    show(output, {"written": [trust["name"] for trust in trusts] if is_confirmed else []})


def _limited(lines: list[str]) -> list[str]:
    more = len(lines) - SHOWN_MAX
    return lines[:SHOWN_MAX] + ([f"    and {more} more"] if more > 0 else [])


def _identity_in(source: str, mesh: str) -> Document:
    documents = read([source], {})
    resources = [decode_document(position, {"mesh": mesh, **each}) for position, each in enumerate(documents)]
    if [(each.kind, each.mesh) for each in resources] != [("MeshIdentity", mesh)]:
        raise CommandError(
            f"--file {source}: must have one document, a MeshIdentity of mesh {mesh!r} (see --mesh)"
        )
    return document_of(resources[0])


def _pem(path: Path | None) -> bytes:
    if path is None:
        return b""
    try:
        with path.open("rb") as file:
            data = file.read(CERTIFICATES_BYTES_MAX + 1)
    except OSError as error:
        raise CommandError(f"{path}: cannot read: {error.strerror}") from None
    if not 0 < len(data) <= CERTIFICATES_BYTES_MAX:
        raise CommandError(f"{path}: must be PEM of at most {CERTIFICATES_BYTES_MAX} bytes")
    return data
