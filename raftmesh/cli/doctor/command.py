"""The arguments of `raftmesh doctor`, and which checks they choose.

Every address of the context is asked, and the remaining members through one of these. `--config` checks a
settings file and the files that it names, on the machine of a replica, also before its first start.

`doctor service NAME` and `doctor call FROM TO` lead from failing calls to the instance, the cause, the change that
began it and the remedy. `doctor pod POD.NAMESPACE` says why a pod on Kubernetes has no sidecar, or checks its proxy.
`doctor namespace NAME` says what would break if that namespace joined or left the mesh.

Exit status: 1 if there is an error, such as calls that fail; otherwise 0.
"""

import contextlib
import os
import shutil
import sys
import time
from collections.abc import Iterator, Sized
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftmesh.cli.command import command
from raftmesh.cli.common import Connection, connection_options
from raftmesh.cli.doctor import bundle, namespaces, pods, problems, proxies, replicas
from raftmesh.cli.doctor.results import CheckResult, Status, count, print_fitted, report
from raftmesh.cli.errors import CommandError
from raftmesh.cli.kinds import kind_of
from raftmesh.cli.names import complete_names, mesh_option, stored_name
from raftmesh.cli.output import Progress, is_terminal, pluralize, show
from raftmesh.cli.parameters import DURATION, PATH, TABLE, output_option
from raftmesh.client.client import Client
from raftmesh.client.contexts import ControlPlane
from raftmesh.client.errors import with_remedy
from raftmesh_api.zones import GET_ZONE_NAME

if TYPE_CHECKING:
    from cp.runtime.settings.schema import Config

PROXIES = {"dataplane": "Dataplane", "zoneingress": "ZoneIngress", "zoneegress": "ZoneEgress"}
OF_SERVICES = ("service", "call")
PARTS = ("replicas", *OF_SERVICES, *PROXIES, "pod", "namespace")
RETRY_S = 0.5
# A frozen replica accepts connections, so it gets only this share of --api-timeout for a first, trivial request.
PROBE_SHARE = 1 / 6
PROBE_S_MIN = 10.0


def _complete_proxy(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    part = ctx.params.get("part") or ""
    if part == "namespace":
        return []
    kind = "meshservice" if part in OF_SERVICES else "dataplane" if part == "pod" else part
    return complete_names(kind)(ctx, param, incomplete)


@command()
@click.argument(
    "part",
    type=click.Choice(PARTS),
    required=False,
    help="check only this (default: replicas and meshes)",
)
@click.argument(
    "name",
    default="",
    shell_complete=_complete_proxy,
    help="the name of the service, proxy, pod or namespace; for a call, of the caller",
)
@click.argument(
    "to", default="", shell_complete=_complete_proxy, help="for a call: the service that is called"
)
@mesh_option("", "only this mesh (default: all; for a service, call or dataplane: default)")
@click.option("-c", "--config", type=PATH, help="also check this settings file of a replica")
@click.option(
    "--during",
    "during_s",
    type=DURATION,
    default="0s",
    help="first wait this long, so that the calls that you make meanwhile are reported, e.g. 10s",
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
    to: str,
    mesh: str,
    config: Path | None,
    during_s: float,
    wait_s: float,
    bundle_file: str,
    quiet: bool,
    output: str,
    connection: Connection,
) -> int:
    """Find what is wrong with the cluster, a service, a call or a proxy, and what to do."""
    _check_arguments(part, name, to, mesh, config)
    if bundle_file in PARTS:
        raise CommandError(f"--bundle: would write the file {bundle_file!r}; put the flag last")
    connection = bundle.impatient(connection) if bundle_file else connection
    deadline = time.monotonic() + during_s + wait_s
    with Progress() as progress:
        progress.show(f"checking {name or 'the cluster'}")
        time.sleep(during_s)
        while True:
            results = (
                _check_named(connection, part, name, to, mesh)
                if part and name
                else _check_cluster(connection, part, mesh, config, waits=wait_s > 0)
            )
            if not count(results, "error") or time.monotonic() >= deadline:
                break
            progress.show(
                f"{pluralize(count(results, 'error'), 'error')}; retrying for {deadline - time.monotonic():.0f} s"
            )
            time.sleep(RETRY_S)
    shown = [result for result in results if not quiet or result.status != "ok"]
    if output in ("table", "wide") and is_terminal(sys.stdout):
        print_fitted(shown, shutil.get_terminal_size().columns, folds_ok=output == "table" and not name)
    else:
        show(output, [result._asdict() for result in shown], report(shown))
    if bundle_file:
        proxy = (PROXIES[part], name) if part in PROXIES else None
        print(bundle.write_bundle(bundle_file, connection, results, mesh, proxy), file=sys.stderr)
    return 1 if count(results, "error") else 0


def _check_arguments(part: str | None, name: str, to: str, mesh: str, config: Path | None) -> None:
    is_named = part not in (None, "replicas")
    if part == "call" and not to:
        raise CommandError("NAME and TO: are required, as in `raftmesh doctor call web backend`")
    if part == "pod" and not name:
        raise CommandError("NAME: is required, as in `raftmesh doctor pod web-0.shop`")
    if part == "namespace" and not name:
        raise CommandError("NAME: is required, as in `raftmesh doctor namespace shop`")
    if is_named and not name:
        raise CommandError(
            f"NAME: is required; `raftmesh get {'services' if part == 'service' else part}` lists the names"
        )
    if is_named and config:
        raise CommandError(f"--config: is the settings file of a replica; use it without a {part}")
    if not is_named and name:
        raise CommandError("NAME: is for one service or proxy, as in `raftmesh doctor service NAME`")
    if to and part != "call":
        raise CommandError("TO: is for a call, as in `raftmesh doctor call web backend`")
    if mesh and part not in (None, "dataplane", *OF_SERVICES):
        raise CommandError(f"--mesh: does not apply to {part}; omit it")


def _check_named(connection: Connection, part: str, name: str, to: str, mesh: str) -> list[CheckResult]:
    client, mesh = connection.client(), (mesh or "default") if part in ("dataplane", *OF_SERVICES) else ""
    try:
        client.find_replica(_probe_s(connection))
        if part == "pod":
            return pods.of_pod(client, name)
        if part == "namespace":
            return namespaces.of_namespace(client, name)
        if part in OF_SERVICES:
            return problems.of_service(client, mesh, to or name, caller=name if to else "")
        return proxies.of_proxy(
            client, PROXIES[part], mesh, stored_name(client, kind_of(PROXIES[part]), mesh, name)
        )
    except CommandError as error:
        return [_unanswered(name, "replicas", error)]


def _check_cluster(
    connection: Connection, part: str | None, mesh: str, config: Path | None, *, waits: bool
) -> list[CheckResult]:
    control_plane, results = connection.control_plane(), list[CheckResult]()
    may_be_stopped = bool(config and not connection.cp_addresses)
    if config:
        own_address, results = _check_file(config)
        if own_address and may_be_stopped:
            control_plane = ControlPlane(addresses=(own_address,))
    answered: dict[Client, replicas.Replica] = {}
    clients = [
        connection.client(control_plane=replace(control_plane, addresses=(address,)))
        for address in control_plane.addresses
    ]
    for client in chain(clients, () if config else _fallback(connection, answered)):
        (address,) = client.addresses
        try:
            client.find_replica(_probe_s(connection))
            answered[client] = replicas.examine(client)
            results += answered[client].results
        except CommandError as error:
            results.append(_unanswered(address, "replicas", error, "warning" if may_be_stopped else "error"))
    if answered and config and own_address:
        results += _check_zone_name(config, next(iter(answered)))
    if answered and not may_be_stopped:
        # A script that waits is about to stop the next replica, so one that is still starting must hold it up.
        others, of_others = replicas.examine_others(answered, must_serve=waits)
        results += of_others
        results += replicas.compare([*answered.values(), *others])
    newest = max(answered, key=lambda responder: answered[responder].status.applied_index, default=None)
    if newest and not may_be_stopped:
        results += replicas.check_proxy_releases(newest, answered[newest])
    if newest and part is None:
        try:
            listed = problems.of_meshes(newest, mesh)
            # A replica also reports a disconnected zone, for `doctor replicas`.
            codes = {row.name for row in listed}
            results = [row for row in results if row.name not in codes] + listed
            results += pods.of_cluster(newest, mesh)
        except CommandError as error:
            results.append(_unanswered(mesh or "meshes", "proxies", error))
    # All replicas report the same about the members of their cluster.
    return list(dict.fromkeys(results))


def _fallback(connection: Connection, answered: Sized) -> Iterator[Client]:
    """Yield a client for a discovered replica if no configured address has responded."""
    client = connection.client()
    if not answered and client.known_addresses != client.addresses:
        # The configured addresses have just failed.
        for _ in client.addresses:
            client.prefer_next_replica()
        with contextlib.suppress(CommandError):
            client.find_replica(_probe_s(connection))
            if client.preferred_address not in client.addresses:
                client.pin_replica()
                yield client


def _probe_s(connection: Connection) -> float:
    return min(connection.timeout_s, max(connection.timeout_s * PROBE_SHARE, PROBE_S_MIN))


def _unanswered(where: str, name: str, error: CommandError, status: Status = "error") -> CheckResult:
    message = with_remedy(error)
    if error.status in (401, 403) and "local token" not in message:
        message += "; run this on a replica's host, or with the token of an administrator"
    return CheckResult(where, name, status, message)


def _check_zone_name(path: Path, client: Client) -> list[CheckResult]:
    """Return an error if a valid settings file contradicts the name of the running cluster."""
    from cp.runtime.settings.federation import name_conflict
    from cp.runtime.settings.loader import load

    try:
        zone = client.request(GET_ZONE_NAME)
    except CommandError:
        return []  # Global has no zone name
    conflict = name_conflict(load(path, os.environ).config, zone.name, is_given=zone.is_given)
    return [CheckResult(str(path), "settings", "error", conflict)] if conflict else []


def _check_file(path: Path) -> tuple[str, list[CheckResult]]:
    """Check a settings file, and return its API URL ("" if the file is invalid) and the results.

    As for `raftmesh cp run`, the environment takes precedence. Imports are deferred, because they load most of the
    server.
    """
    from cp.runtime.settings.loader import load
    from mesh.formats.settings import SettingsError

    try:
        loaded = load(path, os.environ)
    except SettingsError as error:
        return "", [CheckResult(str(path), "settings", "error", problem) for problem in error.problems]
    results = [CheckResult(str(path), "settings", "warning", warning) for warning in loaded.warnings]
    results += _check_host(path, loaded.config)
    http = loaded.config.api_server.http
    host = "localhost" if http.interface in ("", "auto", "0.0.0.0", "::") else http.interface
    return f"http://[{host}]:{http.port}" if ":" in host else f"http://{host}:{http.port}", results


def _check_host(path: Path, config: Config) -> list[CheckResult]:
    """Return the checks of the certificates, the disk and the access that valid settings describe."""
    from mesh.view import View
    from observe.diagnosis.inputs import Host
    from observe.diagnosis.runner import analyze_host, to_check

    checks = map(to_check, analyze_host(Host(config, View.empty())))
    return [CheckResult(str(path), check.name, check.status, check.message) for check in checks]
