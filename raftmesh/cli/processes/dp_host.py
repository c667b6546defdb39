"""`raftmesh dp install`, `uninstall` and `wait`: a proxy as a service of this host.

What each command needs is imported when it runs, because the proxy's unit runs `dp wait` at each start.
"""

import asyncio
import contextlib
import json
import os
import sys
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from dp.errors import BadInput, BootstrapRefused, RunnerError
from dp.http.client import Address, Failed, request
from dp.instance.checks.declaration import without_commands
from dp.options import Options, ca_in_file, check_addresses, token_in_file
from mesh.errors import Invalid
from mesh.formats.durations import format_s
from mesh.proxies.types import SIDECAR
from raftmesh.cli.command import command
from raftmesh.cli.errors import CommandError, HarmfulWrite
from raftmesh.cli.output import Progress, show
from raftmesh.cli.parameters import FILE, exclusive, flag, output_option, pass_flags
from raftmesh.cli.processes.dp_access import read_join_token
from raftmesh.cli.processes.dp_checks import CheckFlags, checks_field
from raftmesh.cli.processes.dp_dataplane import (
    EGRESS_PORT,
    PORT_SYNTAX,
    PROTOCOL_HELP,
    egress_dataplane,
    name_on_host,
    parse_labels,
    parse_ports,
    protocol_warnings,
)
from raftmesh.cli.processes.dp_flags import SECONDS
from raftmesh.cli.processes.dp_reconcile import DATAPLANE_PATH, READINESS_PORT, SETTINGS_PATH, require_root
from raftmesh_api.transport.join_token import unverified_claims

if TYPE_CHECKING:
    from dp.envoy.bootstrap import Bootstrap
    from dp.host.service import Installation

PAUSE_MIN_S = 0.01
_AFTER_FAILED_HANDOVER = (
    "Correct that and restart the proxy again, or go back to the former version and settings. To replace Envoy "
    "anyway, stop the proxy and start it"
)
_ADDRESSES_HIDDEN = (
    "warning: the service sees all clients as 127.0.0.6, which misleads clustered software such as NATS and Redis; "
    "choose with --preserve-client-address or --no-preserve-client-address"
)
ANSWER_S = 5.0
# Discovery for Prometheus, proxies, diagnostics, the API (HTTP and HTTPS), other replicas, zones.
CONTROL_PLANE_PORTS = (5676, 5678, 5680, 5681, 5682, 5683, 5685)


@dataclass(frozen=True)
class InstallFlags(CheckFlags):
    """The flags of `raftmesh dp install`."""

    proxy_type: str = flag(
        "--proxy-type",
        type=click.Choice((SIDECAR, "egress")),
        default=SIDECAR,
        help="egress: instead of the proxy of SERVICE, install an egress at port 10002",
    )
    ports: Sequence[str] = flag(
        "--port",
        multiple=True,
        metavar=PORT_SYNTAX,
        help="a port on which the service listens, such as 8080 or etcd-peer=2380/tcp; can be repeated, or "
        "omitted on a host that only calls",
    )
    protocol: str = flag("--protocol", default="", help=PROTOCOL_HELP)
    cp_addresses: Sequence[str] = flag(
        "--cp-address",
        multiple=True,
        metavar="URL",
        help="the URL of a replica's data-plane port, usually 5678; "
        "can be repeated (default: from the join token)",
    )
    token_file: str = flag(
        "--token-file",
        type=FILE,
        default="",
        help="a token for this proxy (raftmesh generate dataplane-token)",
    )
    join_token: str = flag(
        "--join-token",
        default="",
        envvar=["RAFTMESH_DATAPLANE_JOIN_TOKEN"],
        metavar="TOKEN",
        help="instead, a join token for its service, which also names the control plane (raftmesh generate join-token)",
    )
    join_token_file: str = flag(
        "--join-token-file",
        type=FILE,
        default="",
        help="a file with the join token; prefer it, since other users can see arguments",
    )
    ca_cert_file: str = flag("--ca-cert-file", type=FILE, default="", help="CA of the control planes (PEM)")
    mesh: str = flag("-m", "--mesh", default="default", help="the name of the mesh")
    name: str = flag("--name", default="", help="name of the proxy (default: as installed, or SERVICE-HOST)")
    labels: Sequence[str] = flag(
        "--label",
        multiple=True,
        metavar="K=V",
        help="a label by which policies select the proxy, such as app=web; the token must contain it",
    )
    address: str = flag(
        "--address", default="", help="this host's address for other proxies (default: detected)"
    )
    exclude_inbound_ports: str = flag(
        "--exclude-inbound-ports",
        default="",
        help="inbound ports to exclude in addition to 22, such as 9100,9182",
    )
    exclude_outbound_ports: str = flag(
        "--exclude-outbound-ports", default="", help="outbound ports to exclude, such as 5432"
    )
    direct_access: Sequence[str] = flag(
        "--direct-access",
        multiple=True,
        metavar="SERVICE",
        help="another service whose instances this host calls by their addresses; can be repeated",
    )
    no_peer_access: bool = flag(
        "--no-peer-access",
        is_flag=True,
        help="this host does not call instances of its own service by their addresses",
    )
    preserve_client_address: bool | None = flag(
        "--preserve-client-address/--no-preserve-client-address",
        default=None,
        help="let the service see the client's address, not 127.0.0.6 (default: as installed, or on since Linux 5.17)",
    )
    no_cache: bool = flag("--no-cache", is_flag=True, help="keep no configuration or certificate on disk")
    yes: bool = flag("-y", "--yes", is_flag=True, help="install even if that locks out current callers")


@command()
@click.argument("service", required=False, help="the name of the service in the mesh")
@pass_flags(InstallFlags)
@output_option()
def install(service: str | None, flags: InstallFlags, output: str) -> None:
    """Install a proxy for a service of this host (systemd)."""
    from dp.host.checks import check_control_plane, check_own_address, check_owned_by_root, check_program
    from dp.host.service import (
        check_other,
        check_packages,
        create_user,
        remove,
        start,
        systemctl_path,
        write_files,
    )
    from dp.transparent_proxy.installation import DEFAULT_USER, user_id
    from dp.transparent_proxy.ssh import ssh_ports, with_open_ssh

    tokens = {
        "--token-file": flags.token_file,
        "--join-token-file": flags.join_token_file,
        "--join-token": flags.join_token,
    }
    exclusive(tokens, required=True)
    service = _service_to_install(service, flags)
    require_root()
    systemctl_path()
    check_packages()
    # The file may have been deleted after the first installation.
    if os.path.exists(flags.join_token_file) or (flags.join_token_file and not flags.cp_addresses):
        flags = replace(
            flags, join_token=token_in_file(flags.join_token_file, "--join-token-file", may_be_pipe=True)
        )
    installation = installation_from(service, flags)
    # If systemd listens for an SSH daemon, no process shows its port after a boot.
    ports = ssh_ports(os.environ.get("SSH_CONNECTION", ""))
    installation = replace(installation, redirection=with_open_ssh(installation.redirection, ports))
    _warn_of_defaults(service, flags, installation)
    check_own_address(installation.dataplane["networking"]["address"])
    _check_listeners(service, flags, installation)
    check_owned_by_root(installation.program)
    is_there = check_other(installation)
    installation = replace(
        installation, token=token_to_install(installation, flags.join_token_file, flags.join_token)
    )
    _check_callers(service, flags, installation, check_control_plane(options_of(installation)))
    create_user()
    check_program(installation.program, user_id(DEFAULT_USER))
    write_files(installation)
    try:
        start(_wait_until_redirected, is_first=not is_there)
    except BaseException:
        if not is_there:
            remove(keeps_enrollment=True)
        raise
    if failure := _wait_until_ready(Address(port=READINESS_PORT), "/ready", ANSWER_S):
        raise CommandError(f"{failure}. {_AFTER_FAILED_HANDOVER}")
    show(
        output,
        without_commands(installation.dataplane)[0],
        f"{installation.dataplane['name']} is in the mesh. See it with `systemctl status raftmesh-dp`, remove it with "
        f"`{installation.program} dp uninstall`",
    )


def _service_to_install(service: str | None, flags: InstallFlags) -> str:
    """Return the name after which the proxy is called. Raises BadInput if a flag would have no effect."""
    if flags.proxy_type == SIDECAR:
        if not service:
            raise BadInput("SERVICE: is required, as in `raftmesh dp install backend --port 8080`")
        return service
    if service or flags.ports or flags.labels or flags.direct_access:
        raise BadInput("SERVICE, --port, --label and --direct-access: do not apply to an egress; omit them")
    checks_field(flags, has_ports=False)
    return flags.proxy_type


def _warn_of_defaults(service: str, flags: InstallFlags, installation: Installation) -> None:
    for warning in protocol_warnings(parse_ports(service, flags.ports, flags.protocol)):
        print(f"warning: {warning}", file=sys.stderr)
    is_preserved = installation.redirection.redirect.inbound.preserve_client_address
    if flags.preserve_client_address is None and not is_preserved:
        print(_ADDRESSES_HIDDEN, file=sys.stderr)


def _check_listeners(service: str, flags: InstallFlags, installation: Installation) -> None:
    """Raise BadInput if the proxy could not protect a port, or could not reach its running application."""
    from dp.host.survey import check_reachable, check_redirected
    from dp.linux.sockets import list_sockets

    check_redirected(installation.redirection)
    app_ports = [port.app_port for port in parse_ports(service, flags.ports, flags.protocol)]
    with contextlib.suppress(OSError):  # `_check_callers` reports it
        check_reachable(list_sockets(), installation.dataplane["networking"]["address"], app_ports)


def _check_callers(
    service: str, flags: InstallFlags, installation: Installation, bootstrap: Bootstrap
) -> None:
    """Print the effect on each listening port. Raises HarmfulWrite if current callers would fail, unless --yes."""
    from dp.host.service import installed_networking, installed_ports
    from dp.host.survey import DeclaredPort, Finding, find_callers, find_interrupted, findings, probe_protocol

    applications = (bootstrap.networking or {}).get("applications", ())
    modes = {entry["inboundPort"]: entry.get("permissive") for entry in applications}
    ports = parse_ports(service, flags.ports, flags.protocol)
    # Repeating an installation changes nothing for the callers of the ports that stay declared.
    unaffected = set(installed_ports()) & {port.app_port for port in ports}
    unaffected.update(installation.redirection.redirect.inbound.exclude_ports)
    ports = [port for port in ports if port.app_port not in unaffected]
    declared = [DeclaredPort(port.service, port.port, port.app_port, modes.get(port.port)) for port in ports]
    try:
        callers = find_callers(unaffected)
        proxied = None
        if (installed := installed_networking()) is not None:
            outbound_port = installation.redirection.redirect.outbound.port
            proxied = find_interrupted(
                installed, installation.dataplane["networking"], outbound_port, installation.drain_time_s
            )
    except OSError as error:
        found = [
            Finding(f"this host's callers are unknown, because its sockets cannot be listed: {error}", True)
        ]
    else:
        found = [*findings(declared, callers, flags.mesh), *filter(None, [proxied])]
        address = installation.dataplane["networking"]["address"]
        for port in ports:
            if port.app_port not in callers:
                continue
            if warnings := protocol_warnings([port]):
                found.append(Finding(warnings[0], True))
            elif mismatch := probe_protocol(address, port.app_port, port.protocol):
                found.append(mismatch)
    harmful = [finding.text for finding in found if finding.locks_out and not flags.yes]
    for finding in found:
        if finding.text not in harmful:
            print(finding.text, file=sys.stderr)
    if harmful:
        raise HarmfulWrite("\n".join([*harmful, "Nothing was installed. If these calls may fail, add --yes"]))


def _wait_until_redirected(pid: int) -> None:
    """Wait for the proxy beyond its unit's startup wait, then verify the redirection. Raises CannotInstall."""
    from dp.host.reconciler import Reconciler
    from dp.host.service import START_S
    from dp.host.units import BOOT_S
    from dp.transparent_proxy.programs import CannotInstall

    runner = Address(port=READINESS_PORT)
    try:
        _wait_until_ready(runner, "/ready", START_S - BOOT_S, pid=pid)
    except CommandError as error:
        raise CannotInstall(str(error)) from None
    Reconciler(Path(SETTINGS_PATH), Path(DATAPLANE_PATH), runner).verify()


def installation_from(service: str, flags: InstallFlags) -> Installation:
    """Build the installation from the flags: Dataplane, credentials and redirection settings. Raises BadInput."""
    from dp.host.checks import is_loopback, own_address, route_to, routes_to
    from dp.host.desired import inbound_ports
    from dp.host.service import Installation, preserves_addresses_by_default
    from dp.transparent_proxy.settings import merge_settings

    join_token = read_join_token(
        flags.join_token, "--join-token-file" if flags.join_token_file else "--join-token"
    )
    if join_token is not None:
        _check_services(join_token.credential, service, flags)
    addresses = check_addresses(flags.cp_addresses or (join_token.addresses if join_token else ()))
    ca_cert = join_token.ca_cert.encode() if join_token else None
    if flags.ca_cert_file:
        ca_cert = ca_in_file(flags.ca_cert_file)
    token = token_in_file(flags.token_file, "--token-file", may_be_pipe=True) if flags.token_file else ""
    routes = [route_to(address) for address in addresses] if flags.cp_addresses else routes_to(addresses)
    address = flags.address or own_address(addresses)
    if is_loopback(address):
        raise BadInput(
            f"--address: specify this host's address for other proxies, as {address} only works on this host"
        )
    dataplane = _dataplane(service, address, flags)
    served_ports = (EGRESS_PORT,) if flags.proxy_type == "egress" else ()
    # A control plane on this host must be reached when the proxy is not there yet.
    own = CONTROL_PLANE_PORTS if any(route.is_here for route in routes) else ()
    is_preserved = flags.preserve_client_address
    if is_preserved is None:
        is_preserved = preserves_addresses_by_default()
    redirect = {
        "dns": {"enabled": True, "tcp": True},
        "inbound": {
            "excludePorts": _ports(flags.exclude_inbound_ports, (*own, *served_ports)),
            "protectPorts": inbound_ports(dataplane["networking"]),
            "preserveClientAddress": is_preserved,
        },
        "outbound": {"excludePorts": _ports(flags.exclude_outbound_ports, own)},
    }
    return Installation(
        program=str(Path(sys.argv[0]).absolute()),
        cp_addresses=addresses,
        dataplane=dataplane,
        token=token,
        ca_cert=ca_cert,
        redirection=merge_settings([{"redirect": redirect}]),
        has_cache=not flags.no_cache,
        discovers_replicas=not flags.cp_addresses,
        follows_address=not flags.address,
    )


def _dataplane(service: str, address: str, flags: InstallFlags) -> dict[str, Any]:
    """Return the Dataplane to install. Raises BadInput."""
    from dp.host.service import installed_name
    from mesh.documents.codec import decode, to_document

    name = flags.name or installed_name(service) or name_on_host(service)
    if flags.proxy_type == "egress":
        document = egress_dataplane(flags.mesh, name, address)
        # The host's own programs must not call the mesh with the identity of the egress.
        document["networking"]["transparentProxying"] = {"reachableBackends": {"refs": []}}
    else:
        # Without an inbound, this label gives the proxy its identity.
        identity = {} if flags.ports else {"kuma.io/workload": service}
        document = {
            "type": "Dataplane",
            "mesh": flags.mesh,
            "name": name,
            "labels": parse_labels(flags.labels) | identity,
            "networking": _networking(service, address, flags),
        }
    try:
        return to_document(decode(document))
    except Invalid as invalid:
        raise BadInput("; ".join(f"{error.field}: {error.reason}" for error in invalid.errors)) from None


def _check_services(credential: str, service: str, flags: InstallFlags) -> None:
    """Raise BadInput, with the command for a fitting join token, if this one is for other services."""

    try:
        admitted = unverified_claims(credential)["Join"]["claims"]["Tags"]["kuma.io/service"]
    except KeyError, TypeError:
        return
    ports = parse_ports(service, flags.ports, flags.protocol)
    checks = checks_field(flags, has_ports=bool(ports)).get("checks", ())
    roles = [check["name"] for check in checks if "name" in check]
    services = dict.fromkeys([service, *(port.service for port in ports), *roles])
    if missing := [name for name in services if name not in admitted]:
        options = [f"--service {name}" for name in services] + [f"--label {label}" for label in flags.labels]
        if flags.mesh != "default":
            options.append(f"--mesh {flags.mesh}")
        raise BadInput(
            f"the join token is not for the service {missing[0]}; create one with "
            f"`raftmesh generate join-token {' '.join(options)}`"
        )


def _networking(service: str, address: str, flags: InstallFlags) -> dict[str, Any]:
    """Return the `networking` of the Dataplane. Raises BadInput."""
    ports = parse_ports(service, flags.ports, flags.protocol)
    inbounds = [port.inbound() for port in ports]
    networking: dict[str, Any] = {"address": address, "inbound": inbounds}
    networking |= checks_field(flags, has_ports=bool(ports))
    called_by_address = set(flags.direct_access)
    if not flags.no_peer_access:
        called_by_address.update(port.service for port in ports)
    if called_by_address:
        networking["transparentProxying"] = {"directAccessServices": sorted(called_by_address)}
    return networking


def _ports(given: str, others: Iterable[int]) -> str:
    return ",".join([*filter(None, [given]), *map(str, others)])


def options_of(installation: Installation) -> Options:
    """Return runner options with which to check whether the control plane accepts this proxy."""
    dataplane, _ = without_commands(installation.dataplane)
    return Options(
        cp_addresses=tuple(installation.cp_addresses),
        name=dataplane["name"],
        mesh=dataplane["mesh"],
        resource=dataplane,
        ca_cert=installation.ca_cert,
        token=installation.token,
        redirection=installation.redirection,
        bootstrap_timeout_s=ANSWER_S,
    )


def token_to_install(installation: Installation, join_token_file: str, join_token: str = "") -> str:
    """Return the dataplane token to install: the given one, or one obtained with a join token. Raises RunnerError.

    If the running proxy has renewed that token, the renewed one is returned. The same command can thus be repeated even
    after the original has expired.
    """
    from dp.credentials.credential import Credential
    from dp.credentials.state import Place, StateFile, file_name
    from dp.host.service import ENROLLMENT, WORK_DIR, create_directory

    options = replace(options_of(installation), work_dir=installation.path(WORK_DIR))
    token, renewed = installation.token, options.current_token()
    if join_token_file or join_token:
        create_directory(installation)
        path = installation.path(ENROLLMENT) / file_name(options)
        path.parent.mkdir(mode=0o700, exist_ok=True)
        file = StateFile([Place(path)])
        options = replace(options, join_token_file=join_token_file, join_token=join_token, token=renewed)
        is_first_attempt = not path.exists()
        try:
            token = asyncio.run(Credential(options, file).exchange())
        except BadInput, BootstrapRefused:
            # The file only matters if the join token may have been used. A mistake must leave nothing behind.
            if is_first_attempt:
                path.unlink(missing_ok=True)
                for directory in path.parents[:3]:
                    with contextlib.suppress(OSError):  # it has other files
                        directory.rmdir()
            raise
    token_id = unverified_claims(token).get("jti")
    return renewed if token_id and token_id == unverified_claims(renewed).get("jti") else token


@command()
@click.option(
    "-y",
    "--yes",
    is_flag=True,
    help="remove the proxy even if calls would fail, or no control plane responds",
)
@click.option(
    "--deregister",
    is_flag=True,
    help="only send a deferred deregistration from standard input; a unit runs this after a forced removal",
)
@output_option()
def uninstall(yes: bool, deregister: bool, output: str) -> None:
    """Remove what `raftmesh dp install` has installed."""
    from dp.host import deregistration
    from dp.host.leaving import leave_mesh, leaving_obstacle
    from dp.host.service import remove

    if deregister:
        asyncio.run(deregistration.deregister(json.load(sys.stdin)))
        return
    require_root()
    if not yes and (obstacle := leaving_obstacle()):
        raise HarmfulWrite(f"{obstacle}\nNothing was removed. If these calls may fail, add --yes")
    try:
        leave_mesh(str(Path(sys.argv[0]).absolute()))
    except (RunnerError, OSError) as error:
        # A host must be able to leave although its proxy or the control plane is broken.
        print(f"warning: calls may fail while the proxy is removed: {error}", file=sys.stderr)
    is_removed = bool(remove())
    show(output, {"removed": is_removed}, "the proxy was removed" if is_removed else "there is no proxy")


def _local(url: str) -> tuple[Address, str]:
    """The address and the path of a URL on this host. Raises BadInput."""
    host, _, rest = url.removeprefix("http://").partition(":")
    port, _, path = rest.partition("/")
    if host not in ("localhost", "127.0.0.1", "[::1]") or not port.isdecimal():
        raise BadInput(f"--url {url}: must be http://localhost:PORT/PATH")
    return Address(port=int(port)), f"/{path}"


@command()
@click.option(
    "--url",
    default=f"http://localhost:{READINESS_PORT}/ready",
    show_default=True,
    help="the URL of the proxy's readiness endpoint",
)
@click.option(
    "--timeout", "timeout_s", type=SECONDS, default="180s", show_default=True, help="how long to wait"
)
@click.option(
    "--check-frequency",
    "pause_s",
    type=SECONDS,
    default="200ms",
    show_default=True,
    help="the interval between checks",
)
@click.option(
    "--request-timeout",
    "request_s",
    type=SECONDS,
    default="1s",
    show_default=True,
    help="the timeout for each check",
)
@click.option("--unix-socket", type=FILE, default="", help="ask this socket for /ready instead of --url")
@click.option("--pid", default=0, help="stop waiting if this process has exited")
@click.option(
    "--upgraded",
    is_flag=True,
    help="fail if the old Envoy is still serving because a restart could not replace it",
)
def wait(
    url: str, timeout_s: float, pause_s: float, request_s: float, unix_socket: str, pid: int, upgraded: bool
) -> None:
    """Wait until the proxy of this host is ready."""
    address, path = (Address(path=unix_socket), "/ready") if unix_socket else _local(url)
    failure = _wait_until_ready(address, path, timeout_s, pause_s, request_s, pid)
    if failure and upgraded:
        raise CommandError(f"{failure}. {_AFTER_FAILED_HANDOVER}")
    if failure:
        # Not an error by default: the proxy is ready, and a supervisor would stop the Envoy that serves.
        print(f"warning: {failure}", file=sys.stderr)


def _wait_until_ready(
    address: Address, path: str, timeout_s: float, pause_s: float = 0.2, request_s: float = 1.0, pid: int = 0
) -> str:
    """Wait for the proxy and its handover. Returns why the old Envoy was not replaced, or "". Raises CommandError."""
    from dp.readiness_endpoint import HANDOVER_HEADER, PENDING

    deadline, reason = time.monotonic() + timeout_s, ""
    with Progress() as progress:
        while time.monotonic() < deadline:
            if pid and not Path(f"/proc/{pid}").exists():
                raise CommandError(f"the proxy, process {pid}, has exited; see its log")
            try:
                response = request(address, "GET", path, timeout_s=request_s or timeout_s)
                handover = response.headers.get(HANDOVER_HEADER, "")
                if response.status != 200:
                    reason = response.text.strip()
                elif handover == PENDING:
                    reason = "the new Envoy has not taken over yet"
                else:
                    return handover
            except Failed as error:
                reason = str(error)
            progress.show(f"waiting for the proxy: {reason}")
            time.sleep(max(pause_s, PAUSE_MIN_S))
    raise CommandError(f"the proxy is not ready after {format_s(timeout_s)}: {reason}; see its log")
