"""The arguments of `raftmesh doctor`, and which checks they choose.

Every address of the context is asked, so name all replicas in `--cp-address` or in the context. `--config` checks a
settings file and the files that it names, on the machine of a replica, also before its first start.

Exit status: 1 if there is an error, otherwise 0.
"""

from __future__ import annotations

import argparse
import os
import time
from dataclasses import replace
from pathlib import Path

from mesh.formats.durations import parse_s
from raftmesh.cli.common import (
    OUTPUTS,
    add_connection_flags,
    client_of,
    control_plane_of,
    guarded,
    kind_of,
    render,
)
from raftmesh.cli.contexts import ControlPlane
from raftmesh.cli.doctor import patterns, proxies, replicas
from raftmesh.cli.doctor.findings import Finding, Status, count, report
from raftmesh.cli.errors import CommandError, Unreachable
from raftmesh.cli.names import stored_name

PROXIES = {"dataplane": "Dataplane", "zoneingress": "ZoneIngress", "zoneegress": "ZoneEgress"}
RETRY_S = 0.5


def register(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `doctor`."""
    parser = commands.add_parser(
        "doctor", help="find what is wrong with the cluster or a proxy, and what to do"
    )
    add = parser.add_argument
    add(
        "part",
        nargs="?",
        choices=("replicas", *PROXIES),
        help="check only this (default: replicas and meshes)",
    )
    add("name", nargs="?", metavar="NAME", help="the name of the proxy")
    add("-m", "--mesh", default="", help="only this mesh (default: all; for a dataplane: default)")
    add("-c", "--config", type=Path, help="also check this settings file of a replica")
    add("--during", default="0s", help="of a proxy, count only the failures of the next time, e.g. 10s")
    add("--wait", default="0s", help="repeat until there is no error, for at most this time, e.g. 2m")
    add("-q", "--quiet", action="store_true", help="leave out what is ok")
    add("-o", "--output", choices=OUTPUTS, default="table", help="the format of the output")
    add_connection_flags(parser)
    parser.set_defaults(handler=guarded(handle))


def handle(args: argparse.Namespace) -> int:
    """Print the findings of the last attempt."""
    during_s, deadline = _seconds("--during", args.during), time.monotonic() + _seconds("--wait", args.wait)
    _check_arguments(args, during_s)
    while True:
        found = _of_proxy(args, during_s) if args.part in PROXIES else _of_cluster(args)
        if not count(found, "error") or time.monotonic() >= deadline:
            break
        time.sleep(RETRY_S)
    shown = [each for each in found if not args.quiet or each.status != "ok"]
    is_table = args.output == "table"
    print(report(shown) if is_table else render([each._asdict() for each in shown], args.output), end="")
    return 1 if count(found, "error") else 0


def _seconds(flag: str, text: str) -> float:
    try:
        seconds = parse_s(text)
    except ValueError as error:
        raise CommandError(f"{flag}: {error}") from None
    if seconds < 0:
        raise CommandError(f"{flag}: must not be negative")
    return seconds


def _check_arguments(args: argparse.Namespace, during_s: float) -> None:
    if args.part in PROXIES and not args.name:
        raise CommandError(f"NAME: is required; `raftmesh get {args.part}` lists the names")
    if args.part in PROXIES and args.config:
        raise CommandError("--config: is the settings file of a replica; use it without a proxy")
    if args.part not in PROXIES and (args.name or during_s):
        raise CommandError("NAME and --during: are for one proxy, as in `raftmesh doctor dataplane NAME`")
    if args.mesh and args.part not in (None, "dataplane"):
        raise CommandError(f"--mesh: does not apply to {args.part}; leave it out")


def _of_proxy(args: argparse.Namespace, during_s: float) -> list[Finding]:
    client, mesh = client_of(args), (args.mesh or "default") if args.part == "dataplane" else ""
    try:
        name = stored_name(client, kind_of(PROXIES[args.part]), mesh, args.name)
        return proxies.of_proxy(client, PROXIES[args.part], mesh, name, during_s)
    except CommandError as error:
        return [_unanswered(args.name, "replicas", error)]


def _of_cluster(args: argparse.Namespace) -> list[Finding]:
    control_plane, found = control_plane_of(args), list[Finding]()
    may_be_stopped = bool(args.config and not args.cp_address)
    if args.config:
        own_address, found = _of_file(args.config)
        if own_address and may_be_stopped:
            control_plane = ControlPlane(addresses=(own_address,))
    answered = {}
    for address in control_plane.addresses:
        client = client_of(args, control_plane=replace(control_plane, addresses=(address,)))
        try:
            answered[client] = replicas.examine(client)
            found += answered[client].findings
        except CommandError as error:
            found.append(_unanswered(address, "replicas", error, "warning" if may_be_stopped else "error"))
    if answered and not may_be_stopped:
        found += replicas.compare(list(answered.values()))
    if answered and args.part is None:
        newest = max(answered, key=lambda each: answered[each].status["appliedIndex"])
        try:
            found += proxies.of_meshes(newest, args.mesh)
            found += patterns.of_policies(newest, args.mesh)
        except CommandError as error:
            found.append(_unanswered(args.mesh or "meshes", "proxies", error))
    return found


def _unanswered(where: str, name: str, error: CommandError, status: Status = "error") -> Finding:
    remedy = ""
    if isinstance(error, Unreachable):
        remedy = "; start the replica, or correct its address in the context"
    elif error.status in (401, 403) and "local token" not in str(error):
        remedy = "; run this on the machine of a replica, or with the token of an administrator"
    return Finding(where, name, status, f"{error}{remedy}")


def _of_file(path: Path) -> tuple[str, list[Finding]]:
    """The URL of the API in a settings file ("" if it is invalid), and its checks. As for `raftmesh cp run`, the
    environment takes precedence. Imports are late, because they load most of the server."""
    from cp.api.administration.checks import checks_of_settings
    from cp.runtime.settings.loader import ConfigError, load
    from mesh.view import View

    try:
        loaded = load(path, os.environ)
    except ConfigError as error:
        return "", [Finding(str(path), "settings", "error", each) for each in error.problems]
    found = [Finding(str(path), "settings", "warning", each) for each in loaded.warnings]
    found += (
        Finding(str(path), each.name, each.status, each.message)
        for each in checks_of_settings(loaded.config, View.empty())
    )
    http = loaded.config.api_server.http
    host = "localhost" if http.interface in ("", "0.0.0.0", "::") else http.interface
    return f"http://[{host}]:{http.port}" if ":" in host else f"http://{host}:{http.port}", found
