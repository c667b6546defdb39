"""The arguments of `raftmesh doctor`, and which checks they choose.

Every address of the context is asked, so name all replicas in `--cp-address` or in the context. `--config` checks a
settings file and the files that it names, on the machine of a replica, also before its first start.

Exit status: 1 if there is an error, otherwise 0.
"""

from __future__ import annotations

import os
import shutil
import sys
import time
from dataclasses import replace
from pathlib import Path

import click

from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.doctor import bundle, patterns, proxies, replicas
from raftmesh.cli.doctor.results import CheckResult, Status, count, print_fitted, report
from raftmesh.cli.errors import CommandError
from raftmesh.cli.names import complete_names, mesh_option, stored_name
from raftmesh.cli.output import Progress, is_terminal, pluralize, show
from raftmesh.cli.parameters import DURATION, PATH, TABLE, output_option
from raftmesh.client.client import kind_of
from raftmesh.client.contexts import ControlPlane
from raftmesh.client.errors import Unreachable

PROXIES = {"dataplane": "Dataplane", "zoneingress": "ZoneIngress", "zoneegress": "ZoneEgress"}
RETRY_S = 0.5


def _complete_proxy(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    return complete_names(ctx.params.get("part") or "")(ctx, param, incomplete)


@command()
@click.argument(
    "part",
    type=click.Choice(("replicas", *PROXIES)),
    required=False,
    help="check only this (default: replicas and meshes)",
)
@click.argument("name", default="", shell_complete=_complete_proxy, help="the name of the proxy")
@mesh_option("", "only this mesh (default: all; for a dataplane: default)")
@click.option("-c", "--config", type=PATH, help="also check this settings file of a replica")
@click.option(
    "--during",
    "during_s",
    type=DURATION,
    default="0s",
    help="for a proxy: count only the failures during this period, e.g. 10s",
)
@click.option(
    "--wait",
    "wait_s",
    type=DURATION,
    default="0s",
    help="repeat until there is no error, for at most this time, e.g. 2m",
)
@click.option(
    "--bundle",
    "bundle_file",
    is_flag=False,
    flag_value=bundle.DEFAULT_NAME,
    default="",
    metavar="[FILE]",
    help="also write an archive for a bug report, without secrets",
)
@click.option("-q", "--quiet", is_flag=True, help="omit checks that pass")
@output_option((*TABLE, "wide"), "wide: on a terminal, also show the messages of checks that pass")
@connection_options
def doctor(
    part: str | None,
    name: str,
    mesh: str,
    config: Path | None,
    during_s: float,
    wait_s: float,
    bundle_file: str,
    quiet: bool,
    output: str,
    connection: Connection,
) -> int:
    """Find what is wrong with the cluster or a proxy, and what to do."""
    _check_arguments(part, name, mesh, config, during_s)
    if bundle_file in ("replicas", "service", "call", *PROXIES):
        raise CommandError(f"--bundle: would write the file {bundle_file!r}; put the flag last")
    connection = bundle.impatient(connection) if bundle_file else connection
    deadline = time.monotonic() + wait_s
    with Progress() as progress:
        progress.show(f"checking {name or 'the cluster'}")
        while True:
            results = (
                _of_proxy(connection, part, name, mesh, during_s)
                if part and part in PROXIES
                else _of_cluster(connection, part, mesh, config)
            )
            if not count(results, "error") or time.monotonic() >= deadline:
                break
            progress.show(
                f"{pluralize(count(results, 'error'), 'error')}; retrying for {deadline - time.monotonic():.0f} s"
            )
            time.sleep(RETRY_S)
    shown = [each for each in results if not quiet or each.status != "ok"]
    if output in ("table", "wide") and is_terminal(sys.stdout):
        print_fitted(shown, shutil.get_terminal_size().columns, folds_ok=output == "table" and not name)
    else:
        show(output, [each._asdict() for each in shown], report(shown))
    if bundle_file:
        proxy = (PROXIES[part], name) if part in PROXIES else None
        print(bundle.write_bundle(bundle_file, connection, results, mesh, proxy), file=sys.stderr)
    return 1 if count(results, "error") else 0


def _check_arguments(part: str | None, name: str, mesh: str, config: Path | None, during_s: float) -> None:
    if part in PROXIES and not name:
        raise CommandError(f"NAME: is required; `raftmesh get {part}` lists the names")
    if part in PROXIES and config:
        raise CommandError("--config: is the settings file of a replica; use it without a proxy")
    if part not in PROXIES and (name or during_s):
        raise CommandError("NAME and --during: are for one proxy, as in `raftmesh doctor dataplane NAME`")
    if mesh and part not in (None, "dataplane"):
        raise CommandError(f"--mesh: does not apply to {part}; omit it")


def _of_proxy(connection: Connection, part: str, name: str, mesh: str, during_s: float) -> list[CheckResult]:
    client, mesh = connection.client(), (mesh or "default") if part == "dataplane" else ""
    try:
        stored = stored_name(client, kind_of(PROXIES[part]), mesh, name)
        return proxies.of_proxy(client, PROXIES[part], mesh, stored, during_s)
    except CommandError as error:
        return [_unanswered(name, "replicas", error)]


def _of_cluster(
    connection: Connection, part: str | None, mesh: str, config: Path | None
) -> list[CheckResult]:
    control_plane, results = connection.control_plane(), list[CheckResult]()
    may_be_stopped = bool(config and not connection.cp_addresses)
    if config:
        own_address, results = _of_file(config)
        if own_address and may_be_stopped:
            control_plane = ControlPlane(addresses=(own_address,))
    answered = {}
    for address in control_plane.addresses:
        client = connection.client(control_plane=replace(control_plane, addresses=(address,)))
        try:
            answered[client] = replicas.examine(client)
            results += answered[client].results
        except CommandError as error:
            results.append(_unanswered(address, "replicas", error, "warning" if may_be_stopped else "error"))
    if answered and not may_be_stopped:
        results += replicas.compare(list(answered.values()))
    if answered and part is None:
        newest = max(answered, key=lambda each: answered[each].status.applied_index)
        try:
            results += proxies.of_meshes(newest, mesh)
            results += patterns.of_policies(newest, mesh)
        except CommandError as error:
            results.append(_unanswered(mesh or "meshes", "proxies", error))
    return results


def _unanswered(where: str, name: str, error: CommandError, status: Status = "error") -> CheckResult:
    remedy = ""
    if isinstance(error, Unreachable):
        remedy = "; start the replica, or correct its address in the context"
    elif error.status in (401, 403) and "local token" not in str(error):
        remedy = "; run this on the machine of a replica, or with the token of an administrator"
    return CheckResult(where, name, status, f"{error}{remedy}")


def _of_file(path: Path) -> tuple[str, list[CheckResult]]:
    """The URL of the API in a settings file ("" if it is invalid), and its checks. As for `raftmesh cp run`, the
    environment takes precedence. Imports are late, because they load most of the server."""
    from cp.api.administration.checks import checks_of_settings
    from cp.runtime.settings.loader import load
    from mesh.formats.settings import SettingsError
    from mesh.view import View

    try:
        loaded = load(path, os.environ)
    except SettingsError as error:
        return "", [CheckResult(str(path), "settings", "error", each) for each in error.problems]
    results = [CheckResult(str(path), "settings", "warning", each) for each in loaded.warnings]
    results += (
        CheckResult(str(path), each.name, each.status, each.message)
        for each in checks_of_settings(loaded.config, View.empty())
    )
    http = loaded.config.api_server.http
    host = "localhost" if http.interface in ("", "0.0.0.0", "::") else http.interface
    return f"http://[{host}]:{http.port}" if ":" in host else f"http://{host}:{http.port}", results
