"""`raftmesh zone join GLOBAL`: connect a running zone with a global control plane, without a restart.

Both sides are compared first, and nothing is written without a confirmation. Each step looks at the present state, so
an interrupted command is continued by running it again:

1. Global issues a token for the zone, and the zone checks that it reaches Global, which admits it.
2. What the zone's proxies need, and Global lacks, is copied there: meshes with their authorities and signing keys.
3. The zone records the link. Its replicas follow at once.
4. The command waits until both sides are connected.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from cp.zones.joining import KINDS_TO_COPY, Comparison, compare, faults_of_global
from mesh.formats.durations import parse_s
from mesh.registry import KINDS
from mesh.signing_secrets import TOKEN_KEY
from raftmesh.cli.client import Client
from raftmesh.cli.common import add_connection_flags, client_of, guarded, render, served_kinds
from raftmesh.cli.contexts import ContextFile, ControlPlane, address_of, default_path
from raftmesh.cli.errors import CommandError
from raftmesh.cli.resources.export import read
from raftmesh.cli.resources.rollback import add_confirmation_flag, confirmed

TOKEN_VALID_FOR = "87600h"
CERTIFICATE_BYTES_MAX = 1 << 20
POLL_S = 0.5
Document = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Sides:
    """The two control planes, and how they name themselves. cluster: the id of Global. kds: Global's settings for
    the connections of zones. version: of Kuma, on Global."""

    zone: Client
    global_: Client
    name: str
    cluster: str
    is_kuma: bool
    kds: Mapping[str, Any]
    version: str


def register(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `join` and `leave`."""
    parser = actions.add_parser("join", help="connect this running zone with a global control plane")
    add = parser.add_argument
    add("global_", metavar="GLOBAL", help="URL of Global's API, or the name of a context")
    add(
        "--address",
        action="append",
        default=[],
        metavar="URL",
        help="where zones connect, e.g. grpcs://global:5685",
    )
    add(
        "--ca-cert-file",
        type=Path,
        help="the CA that verifies Global at that address, and at a URL in GLOBAL",
    )
    add("--skip-verify", action="store_true", help="do not verify that certificate (tests only)")
    add("--token-file", type=Path, help="the zone's token (default: Global issues one)")
    add(
        "--prefer",
        choices=("zone", "global"),
        default="",
        help="whose resource counts where both have another one",
    )
    add("--timeout", default="1m", help="how long to wait for the connection (default: 1m)")
    add("-o", "--output", choices=("table", "yaml", "json"), default="table", help="the format of the output")
    add_confirmation_flag(parser)
    add_connection_flags(parser, ca_flag="--cp-ca-cert-file")
    parser.set_defaults(handler=guarded(join))
    parser = actions.add_parser("leave", help="disconnect this zone from Global; it keeps all its resources")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(leave))


def leave(args: argparse.Namespace) -> int:
    client_of(args).call("DELETE", "/global-link")
    print("the zone is on its own, and has kept its resources")
    return 0


def join(args: argparse.Namespace) -> int:
    """Exit status 1 if something must be decided first, or the zone does not connect in time."""
    timeout_s = _seconds(args.timeout)
    sides, link = _sides(args), client_of(args).call("GET", "/global-link").body
    copied = 0
    if link["by"] == "join" and link.get("cluster") == sides.cluster:
        _say(args, f"{sides.name} has joined already")
    elif link["by"]:
        remedy = "multizone.zone.globalAddress" if link["by"] == "settings" else "`raftmesh zone leave`"
        raise CommandError(f"{sides.name} is a zone of {', '.join(link['addresses'])}; see {remedy}")
    else:
        made = _compared(args, sides)
        if not confirmed(args):
            return 0
        copied = _connect(args, sides, made)
    _wait(sides, timeout_s)
    if args.output == "table":
        print(f"{sides.name} is connected; see `raftmesh zone status`")
    else:
        document = {"zone": sides.name, "cluster": sides.cluster, "copied": copied, "connected": True}
        sys.stdout.write(render(document, args.output))
    return 0


# --- before anything is written --------------------------------------------------------------


def _sides(args: argparse.Namespace) -> Sides:
    """Both control planes. Raises CommandError if the second one cannot be Global of the first."""
    zone, global_ = client_of(args), Client(_control_plane(args), timeout_s=_seconds(args.api_timeout))
    name = str(zone.call("GET", "/global-link").body["zone"])
    try:
        index, config = global_.call("GET", "/").body, global_.call("GET", "/config").body
    except CommandError as error:
        if error.status not in (401, 403):
            raise
        remedy = "set RAFTMESH_GLOBAL_TOKEN to a token of an administrator of Global"
        raise CommandError(f"{args.global_}: {error}; {remedy}") from None
    if not isinstance(index, dict) or not isinstance(config, dict):
        raise CommandError(f"{args.global_}: not the API of a control plane")
    overview = global_.call("GET", f"/zones+insights/{name}", missing_ok=True)
    joined = zone.call("GET", "/global-link").body.get("cluster") == index.get("clusterId")
    insight = None if overview.status == 404 or joined else overview.body
    if faults := faults_of_global(index, config, name, insight):
        raise CommandError("\n* ".join([f"{name} cannot join {args.global_}:", *faults]))
    kds = config["multizone"]["global"]["kds"]
    return Sides(
        zone,
        global_,
        name,
        str(index.get("clusterId", "")),
        "raftmesh" not in index,
        kds,
        str(index["version"]),
    )


def _control_plane(args: argparse.Namespace) -> ControlPlane:
    """Global's API. With a URL, the token is in RAFTMESH_GLOBAL_TOKEN."""
    if "://" in args.global_:
        token = os.environ.get("RAFTMESH_GLOBAL_TOKEN", "")
        ca_file = str(args.ca_cert_file or "")
        return ControlPlane("global", (address_of(args.global_),), ca_file, args.skip_verify, token=token)
    contexts = ContextFile(Path(args.config_file) if args.config_file else default_path())
    try:
        return contexts.current(args.global_)
    except CommandError:
        raise CommandError(
            f"GLOBAL: {args.global_!r} is neither a URL, such as https://global:5682, nor a context in {contexts.path}"
        ) from None


def _compared(args: argparse.Namespace, sides: Sides) -> Comparison:
    """Print what joining changes. Raises CommandError if the operator has to decide something first."""
    served = {each["name"] for each in served_kinds(sides.global_.call("GET", "/_resources").body) or ()}
    kinds = [KINDS[name] for name in KINDS_TO_COPY if name in served]
    made = compare(read(sides.zone, kinds), read(sides.global_, kinds), sides.version)
    for line in _lines(made):
        _say(args, line)
    if made.differing and not args.prefer:
        raise CommandError(
            "both sides have other resources of these names; repeat with --prefer global to keep those of Global, "
            "or with --prefer zone to replace them there, for all its zones"
        )
    return made


def _lines(made: Comparison) -> Iterator[str]:
    for each in made.missing:
        yield f"copied to Global: {_named(each['type'], each.get('mesh', ''), each['name'])}"
    for differing in made.differing:
        yield f"differs on Global: {_named(*differing[:3])}: {differing.effect}"
    if any(each["name"].startswith(TOKEN_KEY) for each in made.missing):
        yield "tokens of this zone become valid in all zones; rotate their signing keys on Global afterwards"
    if not made.missing and not made.differing:
        yield "Global has everything that the proxies of this zone need"


def _named(kind: str, mesh: str, name: str) -> str:
    return f"{kind} {mesh}/{name}" if mesh else f"{kind} {name}"


# --- the steps -------------------------------------------------------------------------------


def _connect(args: argparse.Namespace, sides: Sides, made: Comparison) -> int:
    """Returns the number of resources that were copied to Global."""
    body = {
        "addresses": args.address or list(_addresses(sides)),
        "ca": _content(args.ca_cert_file, "--ca-cert-file") if args.ca_cert_file else "",
        "skipVerify": args.skip_verify,
        "token": _token(args, sides),
        "cluster": sides.cluster,
    }
    sides.zone.call("POST", "/global-link/check", body=body)
    _say(args, f"{sides.name} reaches Global at {', '.join(body['addresses'])}, and is admitted")
    documents = [*made.missing, *(made.replacing if args.prefer == "zone" else ())]
    _copy(sides, documents)
    _say(args, f"{len(documents)} resources were copied to Global")
    if not sides.is_kuma:  # an earlier release has no such path, and needs no confirmation
        sides.global_.call("PUT", f"/zone-links/{sides.name}/takeover", body={}, missing_ok=True)
    sides.zone.call("PUT", "/global-link", body=body)
    return len(documents)


def _copy(sides: Sides, documents: Sequence[Any]) -> None:
    """Write documents to Global, in one transaction if it has them: a Mesh then never exists without its keys."""
    if documents and not sides.is_kuma:
        operations = [{"op": "put", "resource": each} for each in documents]
        sides.global_.call("POST", "/transactions", body={"operations": operations})
        return
    for each in documents:
        kind = KINDS[each["type"]]
        base = f"/meshes/{each['mesh']}" if kind.scope == "mesh" else ""
        sides.global_.call("PUT", f"{base}/{kind.path}/{each['name']}", body=each)


def _token(args: argparse.Namespace, sides: Sides) -> str:
    if args.token_file:
        return _content(args.token_file, "--token-file").strip()
    body = {"zone": sides.name, "scope": ["cp"], "validFor": TOKEN_VALID_FOR}
    return str(sides.global_.call("POST", "/tokens/zone", body=body).body)


def _addresses(sides: Sides) -> Iterator[str]:
    """Where zones connect, by the settings of Global and the addresses of its API."""
    scheme = "grpcs" if sides.kds.get("tlsEnabled", True) else "grpc"
    for address in sides.global_.addresses:
        host = urlsplit(address).hostname or ""
        yield f"{scheme}://{f'[{host}]' if ':' in host else host}:{sides.kds['grpcPort']}"


def _wait(sides: Sides, timeout_s: float) -> None:
    """Wait until the zone is connected. Raises CommandError with the reason if it is not in time."""
    deadline, reason = time.monotonic() + timeout_s, "no attempt was made yet"
    while time.monotonic() < deadline:
        answer = sides.zone.call("GET", f"/zone-links/{sides.name}", missing_ok=True)
        if answer.status == 200:
            if answer.body["connected"]:
                return
            reason = answer.body["lastError"] or reason
        time.sleep(POLL_S)
    raise CommandError(f"{sides.name} has joined, but is not connected after {timeout_s:g} s: {reason}")


def _content(path: Path, flag: str) -> str:
    try:
        with path.open() as file:
            return file.read(CERTIFICATE_BYTES_MAX)
    except (OSError, ValueError) as error:
        raise CommandError(f"{flag} {path}: cannot read: {error}") from None


def _seconds(text: str) -> float:
    try:
        return parse_s(text)
    except ValueError as error:
        raise CommandError(f"--timeout: {error}") from None


def _say(args: argparse.Namespace, line: str) -> None:
    """Progress: on standard error if the output is to be parsed."""
    print(line, file=sys.stdout if args.output == "table" else sys.stderr)
