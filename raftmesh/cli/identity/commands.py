"""`raftmesh mesh status|skip-proxies|migrate-identity|rotate-ca|trust-zones` (docs/identity.md)."""

from __future__ import annotations

import argparse
import contextlib
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import quote

from cp.write.lost_identities import some_of
from mesh.documents.codec import decode
from mesh.formats.durations import parse_s
from mesh.kinds.mesh import EXTERNAL_TYPES
from mesh.kinds.security.transition import RECORD, Side, Transition, transition_of
from mesh.limits import CERTIFICATES_BYTES_MAX
from mesh.proxies.coverage import allows_plain_text, gap_of
from mesh.proxies.identity import is_ready
from mesh.redaction import redacted
from raftmesh.cli.common import add_connection_flags, client_of, guarded, render
from raftmesh.cli.errors import CommandError
from raftmesh.cli.identity import beginnings
from raftmesh.cli.identity.driver import TITLES, Driver, refuse_obstacles, title_of
from raftmesh.cli.identity.obstacles import renamings
from raftmesh.cli.identity.steps import (
    Document,
    MeshState,
    aborted,
    document_of,
    operations,
    shared_trusts,
    undone,
)
from raftmesh.cli.identity.waiting import awaited, fault_of, held
from raftmesh.cli.resources.documents import decode_document, read
from raftmesh.cli.resources.rollback import add_confirmation_flag, confirmed

SHOWN_MAX = 50


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser(
        "mesh", help="identities of a mesh: status, migration, rotation of authorities"
    )
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")

    def action(name: str, handler: Callable[[argparse.Namespace], int], text: str) -> argparse.ArgumentParser:
        made = actions.add_parser(name, help=text)
        made.add_argument("-m", "--mesh", default="default", help="the mesh (default: default)")
        add_connection_flags(made)
        made.set_defaults(handler=guarded(handler))
        return made

    action(
        "status",
        status,
        "show the issuers of certificates, proxies without identity, and a running transition",
    )
    add_confirmation_flag(
        action(
            "skip-proxies", skip_proxies, "go on with a switch of mTLS without the proxies that it waits for"
        )
    )
    migration = action(
        "migrate-identity", migrate, "move all proxies from Mesh.mtls to a MeshIdentity, or back"
    )
    migration.add_argument(
        "-f", "--file", default="", help="the MeshIdentity (default: one with a generated authority)"
    )
    add = migration.add_mutually_exclusive_group().add_argument
    add("--back", action="store_true", help="move from all MeshIdentities to Mesh.mtls")
    add(
        "--from",
        dest="source",
        default="",
        metavar="NAME",
        help="move from this MeshIdentity to the one of -f",
    )
    add("--keep-mtls", action="store_true", help="leave Mesh.mtls enabled, e.g. for a ZoneEgress")
    rotating = action("rotate-ca", rotate, "replace a certificate authority while traffic goes on")
    add = rotating.add_argument
    add(
        "--identity",
        default="",
        metavar="NAME",
        help="whose authority (default: Mesh.mtls, or the only MeshIdentity)",
    )
    add("--type", default="", choices=("builtin", "provided", *EXTERNAL_TYPES), help="of the new authority")
    add("--cert-file", type=Path, help="its certificate with all issuers, PEM; of an external one, its roots")
    add("--key-file", type=Path, help="its private key, PEM")
    add("--authority", default="", metavar="NAME", help="an entry of the setting externalAuthorities")
    add(
        "--current-cert-file",
        type=Path,
        help="the old certificate, if the control plane reads it from a file",
    )
    _add_step_flags(migration)
    _add_step_flags(rotating)
    add_confirmation_flag(
        action("trust-zones", trust_zones, "on Global: make all zones trust each other's authorities")
    )


def _add_step_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--abort", action="store_true", help="return to the old issuer, in safe steps")
    add(
        "--until",
        default="",
        choices=("trust", "issue"),
        help="pause when all proxies have applied this step",
    )
    add("--ignore-offline", action="store_true", help="do not wait for proxies that are not connected")
    add(
        "--force",
        action="store_true",
        help="wait for no proxy, e.g. if the authority has expired; requests fail",
    )
    add("--timeout", default="5m", help="how long to wait for one step (default: 5m)")
    add_confirmation_flag(parser)


def migrate(args: argparse.Namespace) -> int:
    def begin(state: MeshState) -> Transition | None:
        if args.back and args.file:
            raise CommandError("--back and --file exclude each other")
        if args.back:
            return beginnings.to_mesh_ca(state)
        identity = _identity_in(args.file, args.mesh) if args.file else None
        if not args.source:
            return beginnings.to_identity(state, identity, keep_mtls=args.keep_mtls)
        if identity is None:
            raise CommandError("--file: required with --from")
        return beginnings.between_identities(state, args.source, identity)

    return _run(args, beginnings.BACK if args.back else beginnings.MIGRATE, begin)


def rotate(args: argparse.Namespace) -> int:
    def begin(state: MeshState) -> Transition:
        certificate, key, current = map(_pem, (args.cert_file, args.key_file, args.current_cert_file))
        replacement = beginnings.Replacement(args.type, certificate, key, args.authority, current)
        return beginnings.rotation(state, args.identity, replacement, time.time())

    return _run(args, beginnings.ROTATE, begin)


def _run(args: argparse.Namespace, command: str, begin: Callable[[MeshState], Transition | None]) -> int:
    """Begin, continue or abort a transition. Exit status 1 if it is refused, or a step takes too long."""
    try:
        timeout_s = parse_s(args.timeout)
    except ValueError as error:
        raise CommandError(f"--timeout: {error}") from None
    driver = Driver(client_of(args), args.mesh)
    transition = _first_step(args, driver, command, begin)
    while transition is not None:
        print(title_of(transition), flush=True)
        state = driver.wait(
            transition, timeout_s, "all" if args.force else "offline" if args.ignore_offline else "none"
        )
        if args.until and transition.steps.index(transition.step) >= transition.steps.index(args.until):
            print(f"paused; `raftmesh mesh {command} --mesh {args.mesh}` continues, and --abort returns")
            break
        applied, transition = transition, driver.write_next(state, transition)
        if transition is None:
            print(
                f"done: certificates come from {_issuers(applied.new)}", *_to_keep(state, applied), sep="\n"
            )
    return 0


def _first_step(
    args: argparse.Namespace, driver: Driver, command: str, begin: Callable[[MeshState], Transition | None]
) -> Transition | None:
    """The written step to wait for; None if there is nothing to do, or it is not confirmed."""
    state = driver.read()
    running = transition_of(state.view, state.mesh)
    if running is not None:
        if running.command != command:
            raise CommandError(
                f"`raftmesh mesh {running.command}` is under way; finish it, or run it with --abort"
            )
        _check_place(driver, state, running)
        step = aborted(running) if args.abort and not running.aborted else running
        print(f"continuing the recorded transition: from {_issuers(step.old)} to {_issuers(step.new)}")
        if not confirmed(args):
            return None
        return running if step is running and not undone(state, step) else driver.write(state, step)
    transition = None if args.abort else begin(state)
    if transition is None:
        print(f"nothing to do in mesh {args.mesh!r}")
        return None
    _check_place(driver, state, transition)
    print(*_plan_lines(state, transition), sep="\n")
    if not args.force and (names := held(state, transition)):
        raise CommandError(
            f"{some_of(names)}: held after a restore, and would be sent no step; "
            "run `raftmesh cluster confirm` in their zone first"
        )
    refuse_obstacles(state, transition)
    driver.write(state, transition, dry_run=True)
    return driver.write(state, transition) if confirmed(args) else None


def _check_place(driver: Driver, state: MeshState, transition: Transition) -> None:
    """A zone only sees its own proxies, so it may only replace an identity that no other zone knows."""
    old = [state.view.get("MeshIdentity", state.mesh, each["name"]) for each in transition.old.identities]
    domains = {each.status.trust_domain for each in old if each is not None and each.status is not None}
    trusts = [each for each in state.all("MeshTrust") if each.spec.trust_domain in domains]
    concerned = [state.view.get("Secret", state.mesh, RECORD), *old, *trusts]
    is_shared = any(each is not None and each.origin == "global" for each in concerned)
    if (is_shared or transition.old.backend or transition.new.backend) and driver.is_federated():
        raise CommandError(
            "this is a zone, and proxies of other zones must follow each step; run the command on Global"
        )


def _plan_lines(state: MeshState, transition: Transition) -> Iterator[str]:
    target = (
        f"a new authority in {_issuers(transition.new)}" if transition.roots else _issuers(transition.new)
    )
    yield f"mesh {state.mesh!r}: from {_issuers(transition.old)} to {target}"
    yield from _limited(
        [f"    {', '.join(old)} -> {', '.join(new)}" for old, new, _ in renamings(state, transition)]
    )
    yield from (f"{number}. {TITLES[step]}" for number, step in enumerate(transition.steps, 1))
    if transition.new.backend and not transition.old.backend and not transition.aborted:
        yield "The backend gets the mode STRICT, whatever it had before: only a MeshTLS allows plain text."
    if not transition.roots:
        yield "Inbound listeners are replaced: TCP connections that last longer than the drain time are closed."


def _issuers(side: Side) -> str:
    names = [f'MeshIdentity "{each["name"]}"' for each in side.identities]
    if side.backend is not None:
        names.append(f'the {side.backend["type"]} backend "{side.backend["name"]}" of Mesh.mtls')
    return " and ".join(names) or "the existing MeshIdentities"


def _to_keep(state: MeshState, transition: Transition) -> Iterator[str]:
    """The changed documents, for whoever applies them from files."""
    changed = [state.resource] if transition.old.backend != transition.new.backend else []
    changed += map(decode, transition.new.identities)
    if changed and not transition.aborted:
        gone = "".join(f'remove MeshIdentity "{each["name"]}", and ' for each in transition.old.identities)
        yield f"If you apply this mesh from files, {gone}use these:"
        yield from ("---\n" + render(document_of(redacted(each)), "yaml").rstrip() for each in changed)


def status(args: argparse.Namespace) -> int:
    print(*_status_lines(Driver(client_of(args), args.mesh).read(("MeshTLS",))), sep="\n")
    with contextlib.suppress(CommandError):  # earlier releases do not tell
        _show_awaited(args)
    return 0


def skip_proxies(args: argparse.Namespace) -> int:
    names = _show_awaited(args)
    if not names:
        print("no switch of mTLS waits for a proxy")
        return 0
    print("If they are running, their requests fail until they get the new configuration.")
    if not confirmed(args):
        return 1
    path = f"/cluster/mtls-steps/{quote(args.mesh, safe='')}/skip"
    skipped = client_of(args).call("POST", path, body={"proxies": names}).body["skipped"]
    print(f"proxies that this switch no longer waits for: {len(skipped)}")
    return 0


def _show_awaited(args: argparse.Namespace) -> list[str]:
    """Print the proxies that a switch of mTLS waits for. Returns their names."""
    found = client_of(args).call("GET", f"/cluster/mtls-steps/{quote(args.mesh, safe='')}").body["awaited"]
    for line in _limited([f"the switch of mTLS waits for {name}: {why}" for name, why in found.items()]):
        print(line)
    return list(found)


def _status_lines(state: MeshState) -> Iterator[str]:
    backend = state.resource.spec.enabled_ca
    yield (
        f'Mesh.mtls: {backend.type} backend "{backend.name}", {backend.mode}' if backend else "Mesh.mtls: off"
    )
    if allows_plain_text(state.view, state.mesh):
        yield "MeshTLS: Permissive; plain text is accepted, too"
    for identity in state.all("MeshIdentity"):
        unknown = "each zone has its status" if state.on_global else "not checked yet"
        verdict = "ready" if is_ready(identity) else fault_of(identity) or unknown
        yield f'MeshIdentity "{identity.display_name}": {verdict}'
    yield from (
        f'MeshTrust "{each.display_name}": {each.spec.trust_domain}' for each in state.all("MeshTrust")
    )
    online = (each.spec.mtls for each in state.all("DataplaneInsight") if each.spec.is_online)
    for issuer, count in sorted(Counter(each.issued_backend for each in online if each).items()):
        yield f"connected proxies with a certificate of {issuer}: {count}"
    gaps = ((each, gap_of(state.view, each, on_global=state.on_global)) for each in state.all("Dataplane"))
    yield from _limited([f"without identity: {each.display_name}: {gap.reason}" for each, gap in gaps if gap])
    if (transition := transition_of(state.view, state.mesh)) is not None:
        yield f"`raftmesh mesh {transition.command}` is under way: {title_of(transition)}"
        if state.on_global or state.resource.origin != "global":  # a zone does not know what Global waits for
            waits = [f"    waiting: {each}" for each in awaited(state, transition)]
            yield from waits or ["    the step is applied; run the command to continue"]


def trust_zones(args: argparse.Namespace) -> int:
    driver = Driver(client_of(args), args.mesh)
    state = driver.read(())
    if not state.on_global:
        raise CommandError("this is a zone; run the command on Global")
    identities = (each for each in state.all("MeshIdentity") if each.origin != "zone")
    found = [each for identity in identities for each in operations(state, shared_trusts(state, identity))]
    for trust in (each["resource"] for each in found):
        print(f'MeshTrust "{trust["name"]}": all zones trust {trust["spec"]["trustDomain"]}')
    if not found:
        print("nothing to do: all authorities that zones have reported are trusted")
    elif confirmed(args):
        driver.client.call("POST", "/transactions", body={"operations": found})
    return 0


def _limited(lines: list[str]) -> list[str]:
    more = len(lines) - SHOWN_MAX
    return lines[:SHOWN_MAX] + ([f"    and {more} more"] if more > 0 else [])


def _identity_in(source: str, mesh: str) -> Document:
    documents = read([source], {})
    found = [decode_document(position, {"mesh": mesh, **each}) for position, each in enumerate(documents)]
    if [(each.kind, each.mesh) for each in found] != [("MeshIdentity", mesh)]:
        raise CommandError(
            f"--file {source}: must have one document, a MeshIdentity of mesh {mesh!r} (see --mesh)"
        )
    return document_of(found[0])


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
